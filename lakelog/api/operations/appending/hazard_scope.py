"""Decide whether an append may stop at a hazard, and which input the user accepts by accepting that hazard."""

from __future__ import annotations

import functools
from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.errors import LakelogError
from lakelog.ingest.files.arrow import is_arrow
from lakelog.ingest.identity import expand_glob, identify_files
from lakelog.ingest.inputs.opening import list_paths
from lakelog.log.append import AppendOptions
from lakelog.log.ledger import SourceToken
from lakelog.metadata.tail import read_log_end
from lakelog.model.acceptance import Binding, bind_input, never_stop


def scope_hazards(context: TopicContext, source: Any, options: AppendOptions) -> AbstractContextManager[None]:
    """Return the scope in which an append checks its input. Python records never stop, as in Kafka."""
    token = options.token
    if isinstance(token, SourceToken):
        return bind_input(lambda: token.binding)
    if paths := options.dump or list_paths(source):
        return bind_input(functools.cache(lambda: _bind_files(paths)))
    if options.dump is None and _is_records(source):
        return never_stop()
    # A DataFrame has no identity, so its hazard is accepted only until the next append.
    return bind_input(lambda: Binding(str(sorted(read_log_end(context.log).ends().items())), covers_findings=True))


def _bind_files(paths: Sequence[str]) -> Binding:
    """Identify files by their content or, if only Spark can read them, by their paths."""
    try:
        return Binding(identify_files([path for named in paths for path in expand_glob(named)]).text)
    except (LakelogError, OSError):
        return Binding("\n".join(paths), covers_findings=True)


def _is_records(source: Any) -> bool:
    return isinstance(source, Iterable) and not hasattr(source, "sparkSession") and not is_arrow(source)
