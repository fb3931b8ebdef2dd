"""Checks that the latest table is intact and was built under the current ordering rule."""

from __future__ import annotations

from lakelog.errors import Damaged
from lakelog.metadata.progress import read_progress
from lakelog.model.hints import rebuild_hint
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache


def require_valid_progress(log: TopicLog) -> None:
    """Check the latest table's merge progress before reading it. Without valid progress its rows are unreliable.

    Raises:
        Damaged: The control rows are missing or duplicated.
    """
    commit_cache.recall(log.spark, log.silver, ("progress", log.uuid), lambda: read_progress(log))


def check_rule_changed(log: TopicLog, name: str) -> dict[str, str]:
    """Return a warning, keyed by setting, if the latest table was built with a different ordering rule."""
    try:
        state = read_progress(log)
    except Damaged:
        return {}
    if state.empty or state.rule == log.rule:
        return {}
    warning = (
        f"The latest table was built with the rule {state.rule}, but the topic now uses {log.rule}. Merges"
        f" will fail until you run {rebuild_hint(name)} once."
    )
    return {"compaction.strategy": warning}
