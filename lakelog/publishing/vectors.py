"""Deletion vectors in a published table: follow the topic's setting, and say once when they would pay off."""

from __future__ import annotations

from typing import Any

from lakelog.latest.upsert import ADVICE_ROWS_PER_CHANGE
from lakelog.model.config import ALL_VECTORS, PUBLISHED_VECTORS, format_setting
from lakelog.model.hints import command_hint
from lakelog.model.names import TableRef
from lakelog.model.text import format_count, format_size
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.publishing.layout import Layout
from lakelog.publishing.state import TableState
from lakelog.storage.catalog import DELETION_VECTORS, keep_required

# A smaller rewrite costs little beside the fixed cost of a run.
ADVICE_MIN_BYTES = 16 << 20


def plan_properties(log: TopicLog, layout: Layout) -> dict[str, str]:
    """Return the table properties that the setting changes. If it is not set, the table's owner decides."""
    if not log.config.is_set(PUBLISHED_VECTORS):
        return {}
    wanted = keep_required(layout.properties, {DELETION_VECTORS: format_setting(log.config.flag(PUBLISHED_VECTORS))})
    return {} if wanted[DELETION_VECTORS] == format_setting(layout.has_vectors) else wanted


def was_suggested(state: TableState) -> bool:
    """Return whether an earlier publish called for deletion vectors. Each cursor passes that on to the next."""
    return state.cursor is not None and (state.cursor.advised or _describe_waste(state.commit) is not None)


def suggest(log: TopicLog, table: TableRef, before: TableState, commit: Any) -> None:
    """Warn if a publish is the first to rewrite far more than it changed, unless the user has decided."""
    if log.config.is_set(PUBLISHED_VECTORS) or was_suggested(before) or (waste := _describe_waste(commit)) is None:
        return
    names = [name for name in ALL_VECTORS if not log.config.is_set(name)]
    command = command_hint(
        f"configure({dict.fromkeys(names, True)})", "topic configure", log.name, *(f"{name}=true" for name in names)
    )
    warn(f"{log.name}: {waste} If all readers of {table} support them, run {command}. This is not reported again.")


def _describe_waste(commit: Any) -> str | None:
    """Say what deletion vectors would have saved a MERGE, or return None if that is little."""
    metrics = commit["operationMetrics"] or {}
    written = int(metrics.get("numTargetBytesAdded", 0))
    copied = int(metrics.get("numTargetRowsCopied", 0))
    changed = sum(int(metrics.get(f"numTargetRows{kind}", 0)) for kind in ("Inserted", "Updated", "Deleted"))
    if written < ADVICE_MIN_BYTES or copied <= ADVICE_ROWS_PER_CHANGE * changed:
        return None
    return (
        f"the publish rewrote {format_size(written)} to change {format_count(changed, 'row')}. With deletion vectors,"
        f" those rows take about {format_size(written * changed // (changed + copied))}."
    )
