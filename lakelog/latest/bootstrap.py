"""Start a new consumer from one version of the latest table and the log position that follows it exactly."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, OffsetOutOfRange, Refused
from lakelog.latest import merge, views
from lakelog.metadata.progress import Progress, read_progress, read_stored_progress
from lakelog.metadata.tail import LogEnd
from lakelog.model.log_state import CONFIGURE, TRUNCATE
from lakelog.model.ordering import OrderingRule
from lakelog.model.positions import SnapshotPosition, find_usable_snapshots
from lakelog.model.results import Position
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@dataclass(frozen=True)
class Bootstrap:
    """One version of the latest table, and the log position from which to read all later changes.

    Load ``latest`` or ``rows``, then apply the records of ``topic.read(since=position)``: a delete removes its key and
    any other record replaces it. Under offset ordering, apply every record in log order. Under other rules, load
    ``rows`` and apply a record only if its (version, offset) exceeds that of the key's current row or tombstone.

    Attributes:
        version: the version of the latest table.
        position: the position from which to read the log.
        rows: the stored rows, with their ``version`` column and all tombstones. A deleted key whose tombstone has
            expired appears with its retained version, but without value or headers.
        latest: the live rows, as `Topic.latest` returns them.
        snapshot: the snapshot name, if one was requested.
    """

    version: int
    position: Position
    rows: DataFrame
    latest: DataFrame
    snapshot: str | None = None


def bootstrap(
    log: TopicLog, end: LogEnd, merged: Progress, place: SnapshotPosition, rows: Callable[[SnapshotPosition], DataFrame]
) -> Bootstrap:
    """Return the rows and log position of a snapshot or of the current latest table.

    See `Topic.bootstrap` for the errors.

    Args:
        end: the log end, read after ``merged``.
        merged: the current merge progress.
        place: the state to start from.
        rows: reads the silver rows of a state.

    Cost: at most one metadata query besides those of ``rows``. The DataFrames are lazy.
    """
    if end.intent is not None and end.intent.operation not in (CONFIGURE, TRUNCATE):
        raise Conflict(
            f"{log.name}: cannot bootstrap while the operation {end.intent.operation} is pending. Try again later."
            " If it was interrupted, the next write will finish it."
        )
    merge.require_same_log(log, merged, end)
    merge.require_no_gap(log, merged, end)
    _require_usable(log, end, merged, place)
    stored_rows = rows(place)
    position = Position(dict(sorted(place.ends.items())), place.epoch, log.uuid)
    return Bootstrap(place.version or 0, position, stored_rows, views.select_live(stored_rows, log.types), place.name)


def _require_usable(log: TopicLog, end: LogEnd, merged: Progress, place: SnapshotPosition) -> None:
    """Raise `OffsetOutOfRange` unless the log contains all changes after the snapshot."""
    if find_usable_snapshots(end.states(), end.ends(), [place]):
        return
    remedy = "Bootstrap from the current latest table instead."
    if not find_usable_snapshots(end.states(), end.ends(), [describe_progress(merged)]):
        remedy = "A key was erased from unmerged records. Merge, then bootstrap from the latest table."
    raise OffsetOutOfRange(
        f"{log.name}: cannot bootstrap from {place}: the log no longer contains all later changes. {remedy}",
        starts=end.starts(),
        ends=dict(place.ends),
    )


def describe_version(log: TopicLog, version: int) -> SnapshotPosition:
    """Describe a table version as a snapshot, using its control rows.

    Raises:
        NotFound: the version cannot be read.
        Refused: it was built with a different ordering rule (RULE_CHANGED).
    """
    merged = read_stored_progress(log.spark, log.silver, version)
    if not merged.empty:
        require_rule(log, merged.rule, f"version {version} of the latest table")
    return describe_progress(merged, version)


def describe_latest(log: TopicLog, merged: Progress) -> SnapshotPosition:
    """Describe the current latest table as a snapshot.

    Raises:
        Refused: it has rows that were merged under a different ordering rule (RULE_CHANGED).
    """
    if not merged.empty:
        merge.require_rule(log, merged)
    return describe_progress(merged)


def require_rule(log: TopicLog, rule: OrderingRule, description: str) -> None:
    """Raise `Refused` (RULE_CHANGED) if a snapshot's ordering rule differs from the topic's."""
    if rule != log.rule:
        raise Refused(
            f"{log.name}: {description} was built with the ordering rule {rule}, but the topic now uses {log.rule}."
            " Use the current latest table, or a snapshot taken under the current rule.",
            name="RULE_CHANGED",
            expected=str(log.rule),
            actual=str(rule),
        )


def describe_progress(merged: Progress, version: int | None = None) -> SnapshotPosition:
    """Describe the silver state with the given merge progress as a snapshot."""
    return SnapshotPosition(
        max(mark.epoch for mark in merged.marks.values()),
        merged.next,
        version=merged.version if version is None else version,
    )


def read_current_progress(log: TopicLog) -> Progress:
    """Read the merge progress. Call this before reading the log end, so that it is never ahead of that."""
    with tables.translate_errors(log.silver):
        return read_progress(log)
