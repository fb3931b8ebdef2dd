"""Give an append of named files a token, so that the CLI, a job and Python all skip a repeat."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.errors import LakelogError
from lakelog.ingest.identity import expand_glob, identify_files
from lakelog.ingest.inputs.opening import list_paths
from lakelog.log.input_tokens import InputToken, choose_token


def derive_token(context: TopicContext, source: Any, options: Mapping[str, Any]) -> InputToken | None:
    """Return the token for an append of files. Return None for records, and for files that only Spark can read."""
    paths = [path for named in list_paths(source) for path in expand_glob(named)]
    if not paths:
        return None
    try:
        identity = identify_files(paths).in_order(options["file_order"])
    except (LakelogError, OSError):
        # Spark either has access of its own, or reports the problem.
        return None
    context.refresh()
    given = {name: value for name, value in options.items() if value is not None and value is not False}
    return choose_token(context.log, identity, given, now=context.clock())
