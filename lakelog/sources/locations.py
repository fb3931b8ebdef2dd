"""Tell from a location, as ``init`` takes it, which kind of source it names."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files.delta import is_local_table
from lakelog.model.environment import expand
from lakelog.model.hints import name_option, spell_option
from lakelog.model.names import resolve_folder, to_local_path
from lakelog.sources.configured import COMMON_SETTINGS
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.kafka.source import parse_uri
from lakelog.sources.table.source import TableSource

CATALOG_NAME = re.compile(r"\w[\w-]*(\.\w[\w-]*){1,2}")
TABLE_OPTIONS = TableSource.SETTINGS.keys() - DirectorySource.SETTINGS.keys()


def describe_source(location: str, options: Mapping[str, Any], folder: Path | None) -> dict[str, Any]:
    """Return a source's table for a lakelog.toml in ``folder``, if any. A directory below that stays relative."""
    if (expanded := expand(location, "The source")) != location and not expanded.startswith("kafka:"):
        # The file keeps the reference, and resolves a relative value against its own directory.
        place = expanded if CATALOG_NAME.fullmatch(expanded) else resolve_folder(expanded, folder or "")
        kind = next(iter(describe_source(place, options, None)))
        return {kind: location, **options}
    location = expanded
    if location.startswith("kafka:"):
        source = parse_uri(location)
        return {"kafka": source.topic, "bootstrap_servers": source.bootstrap_servers, **options}
    directory = DirectorySource.parse_location(location, Path.cwd()).directory
    local = to_local_path(directory)
    if local is not None and os.path.isfile(local):
        raise InvalidRequest(
            f"{location} is a file.",
            effect=NOTHING_WRITTEN,
            fix=f"Name its directory, and select files in it with {name_option('pattern')}.",
        )
    if CATALOG_NAME.fullmatch(location) and not os.path.isdir(directory):
        return {TableSource.KIND: location, **options}
    is_table = is_local_table(directory) or not options.keys().isdisjoint(TABLE_OPTIONS)
    if local is not None and folder is not None and Path(local).is_relative_to(folder.resolve()):
        relative = Path(local).relative_to(folder.resolve()).as_posix()
        if relative == "." and "pattern" not in options:
            raise InvalidRequest(
                f"{location} will also hold lakelog.toml.",
                effect=NOTHING_WRITTEN,
                fix=f"Select the files to load, for example with {spell_option('pattern', '*.csv')}, or move them to a"
                " directory of their own.",
            )
        directory = "." if relative == "." else f"./{relative}"
    return {TableSource.KIND if is_table else DirectorySource.KIND: directory, **options}


def correct_kind(source_table: Mapping[str, Any], error: InvalidRequest) -> dict[str, Any] | None:
    """Return a table source for a directory whose listing has found a Delta log, or None for any other error.

    `describe_source` sees only local directories.
    """
    options = dict(source_table)
    location = options.pop(DirectorySource.KIND, None)
    if location and error.details.get("is_delta_table") and options.keys() <= {*COMMON_SETTINGS, *TableSource.SETTINGS}:
        return {TableSource.KIND: location, **options}
    return None
