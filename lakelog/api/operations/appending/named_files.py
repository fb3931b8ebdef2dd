"""Give an append of named files a token, so that the CLI, a job and Python all skip a repeat."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.errors import LakelogError
from lakelog.ingest.files.delta import find_last_commit
from lakelog.ingest.identity import InputIdentity, expand_glob, identify_files
from lakelog.ingest.inputs.opening import list_paths
from lakelog.log.input_tokens import InputToken, choose_token
from lakelog.model.mapping import RowMapping
from lakelog.model.names import to_local_path
from lakelog.storage.input_access import can_open_directly

READS_FILE_METADATA = re.compile(r"\b(_metadata|input_file_name)\b", re.IGNORECASE)


def derive_token(
    context: TopicContext, source: Any, file_options: Mapping[str, Any], mapping: RowMapping
) -> InputToken | None:
    """Return the token for an append of files. Return None for records, and for files that only Spark can read."""
    paths = [path for named in list_paths(source) for path in expand_glob(named)]
    # On a cluster, this machine may have other files under the same path.
    if not paths or any(to_local_path(path) and not can_open_directly(context.spark, path) for path in paths):
        return None
    try:
        if len(paths) == 1 and (commit := find_last_commit(paths[0])):
            # A table's files also hold its history, and others may add to them during the append.
            paths = [commit]
        identity = identify_files(paths).in_order(file_options["file_order"])
    except (LakelogError, OSError):
        # Spark either has access of its own, or reports the problem.
        return None
    if not identity.seen:
        return None
    context.refresh()
    return choose_token(context.log, identity, _collect_options(identity, file_options, mapping), now=context.clock())


def _collect_options(identity: InputIdentity, file_options: Mapping[str, Any], mapping: RowMapping) -> dict[str, Any]:
    """Return what decides the rows, besides the names and contents of the files."""
    options = {name: value for name, value in file_options.items() if value is not None and value is not False}
    options |= mapping.arguments()
    # A folder such as day=2026-03-01 can fill a column.
    folders = [re.findall(r"([^/]*=[^/]*)/", place) for place, _, _ in sorted(identity.seen)]
    if any(folders):
        options["folders"] = folders
    if any(map(READS_FILE_METADATA.search, mapping.expressions)):
        options["files"] = sorted(identity.seen)
    return options
