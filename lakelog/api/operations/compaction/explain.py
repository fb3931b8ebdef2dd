"""Explain which records win, under the topic's ordering rule or another one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.compaction import explain
from lakelog.ingest.inputs.keys import parse_key
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.results import Explained, WhatIf
from lakelog.model.topic_log import TopicLog
from lakelog.storage.lost_executors import survives_lost_executors


@survives_lost_executors
def explain_key(context: TopicContext, key: Any, *, config: Mapping[str, Any] | None) -> Explained:
    """Explain a key's current row: which record won, why the others lost, and what the cleaner will do with each."""
    context.refresh()
    other = _override_ordering(context, config)
    state = read_progress(context.log)
    typed_key = parse_key(context.log.spark, key, context.log.types.key)
    return explain.explain(
        other, context.log, read_log_end(context.log, pin=True), state, typed_key, now=context.clock()
    )


@survives_lost_executors
def compare_ordering(context: TopicContext, config: Mapping[str, Any] | None) -> WhatIf:
    """Count the keys whose latest record would differ under other ordering settings. The topic is not changed."""
    context.refresh()
    return explain.compare_rules(_override_ordering(context, config), context.log, read_log_end(context.log, pin=True))


def _override_ordering(context: TopicContext, settings: Mapping[str, Any] | None) -> TopicLog:
    if not settings:
        return context.log
    return explain.override_ordering(context.log, context.settings, settings, context.lake_defaults())
