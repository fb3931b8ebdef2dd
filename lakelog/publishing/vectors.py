"""Deletion vectors in a published table.

A table that lakelog creates has them, unless the topic's setting says otherwise. Any other table keeps its protocol
until that setting is given, because its readers may not support them. A publish says once when they would pay off.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.latest.upsert import ADVICE_ROWS_PER_CHANGE
from lakelog.model.config import ALL_VECTORS, PUBLISHED_VECTORS, format_setting
from lakelog.model.hints import command_hint
from lakelog.model.names import TableRef
from lakelog.model.text import format_count, format_size
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn
from lakelog.publishing.layout import ICEBERG_PROPERTIES, Layout, serves_iceberg
from lakelog.storage.catalog import DELETION_VECTORS, keep_required
from lakelog.storage.session import get_conf

if TYPE_CHECKING:
    from lakelog.publishing.state import TableState

# A smaller rewrite costs little beside the fixed cost of a run.
ADVICE_MIN_BYTES = 16 << 20
# Followed by a table property without its prefix, this names the session's default for new tables.
DEFAULTS_PREFIX = "spark.databricks.delta.properties.defaults."


def choose_for_new_table(log: TopicLog) -> dict[str, str]:
    """Return the property for a table that lakelog creates. A session may make all new tables readable as Iceberg."""
    has_vectors = log.config.flag(PUBLISHED_VECTORS)
    if not log.config.is_set(PUBLISHED_VECTORS):
        defaults = {
            name: get_conf(log.spark, DEFAULTS_PREFIX + name.removeprefix("delta.")) or ""
            for name in ICEBERG_PROPERTIES
        }
        has_vectors = not serves_iceberg(defaults)
    return {DELETION_VECTORS: format_setting(has_vectors)}


def plan_properties(log: TopicLog, layout: Layout) -> dict[str, str]:
    """Return the table properties that the setting changes. If it is not set, the table's owner decides."""
    if not log.config.is_set(PUBLISHED_VECTORS):
        return {}
    wanted = keep_required(layout.properties, {DELETION_VECTORS: format_setting(log.config.flag(PUBLISHED_VECTORS))})
    return {} if wanted[DELETION_VECTORS] == format_setting(layout.allows_vectors) else wanted


def was_suggested(state: TableState) -> bool:
    """Return whether an earlier publish called for deletion vectors. Each cursor passes that on to the next."""
    return state.cursor is not None and (state.cursor.advised or _describe_waste(state.commit) is not None)


def suggest(log: TopicLog, table: TableRef, layout: Layout, before: TableState, commit: Any) -> None:
    """Warn if a publish is the first to rewrite far more than it changed, unless the user has decided."""
    if log.config.is_set(PUBLISHED_VECTORS) or layout.allows_vectors or serves_iceberg(layout.properties):
        return
    if was_suggested(before) or (waste := _describe_waste(commit)) is None:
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
