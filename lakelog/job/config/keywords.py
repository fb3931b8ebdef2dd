"""Translate between the options of ``lakelog init`` and the keywords of `Lake.init`."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.messages.decoding import normalize_decode
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.job.config.init import NONE
from lakelog.job.config.source_options import parse_decode_option
from lakelog.model.config import did_you_mean

# The keywords that become settings of the source, and their types on the command line.
SOURCE_KEYWORDS: dict[str, type] = {
    "pattern": str,
    "recursive": bool,
    "decode": str,
    "where": str,
    **{name: option.kind for name, option in FILE_OPTIONS.items()},
}
KEYWORDS: dict[str, type] = {
    **dict.fromkeys(("key_columns", "order_by", "delete_when", "types"), str),
    **dict.fromkeys(("sync", "replace", "yes", "dry_run", "deletion_vectors"), bool),
    **SOURCE_KEYWORDS,
}


def parse_location(source: object) -> str:
    """Return the text of a source's path or URI. Raises `InvalidRequest` for anything else, such as a DataFrame."""
    if not isinstance(source, (str, os.PathLike)) or source == "":
        raise InvalidRequest(
            f"source is {source!r:.60}.",
            effect=NOTHING_WRITTEN,
            fix="Name a directory or kafka://HOST:PORT/TOPIC. To load a DataFrame, use create_topic() and append().",
        )
    return os.fsdecode(source)


def parse_source_keywords(keywords: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a source for the keywords that were given. Raises `InvalidRequest` for an unknown one."""
    settings: dict[str, Any] = {}
    for name, value in keywords.items():
        if name not in SOURCE_KEYWORDS:
            raise InvalidRequest(
                f"init has no argument {name}.{did_you_mean(name, KEYWORDS)}",
                effect=NOTHING_WRITTEN,
                fix=f"Use one of {', '.join(KEYWORDS)}.",
            )
        if value is not None and value is not False:
            settings[name] = list(value) if isinstance(value, tuple) else value
    if isinstance(decode := settings.get("decode"), str):
        settings["decode"] = parse_decode_option(decode, Path.cwd())
    elif decode is not None:
        settings["decode"] = normalize_decode(decode, "decode", Path.cwd())
    return settings


def join_names(keyword: str, names: object) -> str | None:
    """Return columns as an option would name them. An empty list declines the proposal."""
    if names is None or isinstance(names, str):
        return names
    if not isinstance(names, Sequence) or not all(isinstance(name, str) for name in names):
        raise InvalidRequest(
            f"{keyword} is {names!r}.", effect=NOTHING_WRITTEN, fix="Give a column's name, or a list of names."
        )
    return ",".join(names) or NONE


def check_types(**keywords: object) -> None:
    """Raise `InvalidRequest` for a keyword of the wrong type, such as a notebook widget's text "false" for a flag."""
    for name, value in keywords.items():
        if value is not None and not isinstance(value, KEYWORDS[name]):
            expected = "True or False" if KEYWORDS[name] is bool else "a string"
            raise InvalidRequest(f"{name} is {value!r}.", effect=NOTHING_WRITTEN, fix=f"Give {expected}.")
