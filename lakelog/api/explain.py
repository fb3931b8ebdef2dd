"""Explain which records win, under the topic's ordering rule or another one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.api.context import TopicContext
from lakelog.cleaning import explain
from lakelog.cleaning_results import Explained, WhatIf
from lakelog.inputs.keys import named
from lakelog.latest.progress import progress
from lakelog.log.tail import log_end
from lakelog.model.topic_log import TopicLog


def explain_key(context: TopicContext, key: Any, *, config: Mapping[str, Any] | None) -> Explained:
    """Explain a key's current row: which record won, why the others lost, and what the cleaner will do with each."""
    context.refresh()
    other = _override_ordering(context, config)
    state = progress(context.log)
    typed_key = named(context.log.spark, key, context.log.types.key)
    return explain.explain(other, context.log, log_end(context.log, pin=True), state, typed_key, now=context.clock())


def compare_ordering(context: TopicContext, config: Mapping[str, Any]) -> WhatIf:
    """Count the keys whose latest record would differ under other ordering settings. The topic is not changed."""
    context.refresh()
    return explain.what_if(_override_ordering(context, config), context.log, log_end(context.log, pin=True))


def _override_ordering(context: TopicContext, settings: Mapping[str, Any] | None) -> TopicLog:
    if not settings:
        return context.log
    return explain.under(context.log, context.settings, settings, context.lake_defaults())
