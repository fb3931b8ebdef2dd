"""Consumer lag: how far each group is behind the log end, in offsets, remaining records and time."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.delta import frames, past, tables
from lakelog.errors import InvalidRequest
from lakelog.log.tail import LogEnd
from lakelog.model import positions
from lakelog.model.positions import DIVERGING, SNAPSHOT, VALID
from lakelog.model.topic_log import TopicLog
from lakelog.reader_results import GroupLag, Lag, Position
from lakelog.readers.positions import Registration
from lakelog.text import format_count

if TYPE_CHECKING:
    from pyspark.sql import Row


def lag(log: TopicLog, end: LogEnd, groups: Sequence[Registration], *, now: int) -> Lag:
    """Compute the lag of every group, largest first.

    Cost: if any group is behind, one Spark job over the offsets and append times after the lowest position.
    """
    behind = {name: (row["records"], row["first"]) for name, row in _behind(log, end, groups).items()}
    return told(log.name, end, groups, behind, versioned=log.rule.versioned, now=now)


def told(
    topic: str,
    end: LogEnd,
    groups: Sequence[Registration],
    behind: Mapping[str, tuple[int, int | None]],
    *,
    versioned: bool,
    now: int,
) -> Lag:
    """Build the result from each lagging group's unread record count and earliest unread append time."""
    lags = [_lag_of(end, group, *behind.get(group.group, (0, None)), now, versioned) for group in groups]
    return Lag(
        topic, end.ends(), end.epoch, sorted(lags, key=lambda entry: (-sum(entry.offsets.values()), entry.group))
    )


def _lag_of(end: LogEnd, group: Registration, records: int, first: int | None, now: int, versioned: bool) -> GroupLag:
    distance = {
        index: max(tail.end - group.position.offsets.get(index, 0), 0) for index, tail in sorted(end.tails.items())
    }
    age = None if first is None else now - first
    return GroupLag(
        group.group,
        group.position,
        distance,
        records,
        age,
        group.committed_ms,
        group.expires_ms,
        not group.holds(now),
        _answer(end, group.position, versioned),
    )


def _answer(end: LogEnd, position: Position, versioned: bool) -> str:
    answers = {
        positions.stands(
            tail.state, tail.end, position.offsets.get(index, 0), position.epoch, versioned=versioned
        ).answer
        for index, tail in end.tails.items()
    }
    return next(answer for answer in (SNAPSHOT, DIVERGING, VALID) if answer in answers)


def unread(end: LogEnd, groups: Sequence[Registration]) -> list[tuple[str, int, int, int]]:
    """Return the unread ranges as (group, partition, start offset, end offset)."""
    return [
        (group.group, index, group.position.offsets.get(index, 0), tail.end)
        for group in groups
        for index, tail in end.tails.items()
        if group.position.offsets.get(index, 0) < tail.end
    ]


def _behind(log: TopicLog, end: LogEnd, groups: Sequence[Registration]) -> dict[str, Row]:
    """Query each group's unread record count and earliest unread append time."""
    from pyspark.sql import functions as F

    ranges = unread(end, groups)
    if not ranges:
        return {}
    if len(ranges) > 100_000:
        raise InvalidRequest(
            f"{log.name}: cannot compute the lag of {format_count(len(groups), 'consumer group')}: the limit is"
            " 100,000 lagging (group, partition) pairs. Unregister the groups that are no longer used."
        )
    spans = frames.small_frame(log.spark, "w_group STRING, w_partition INT, w_low BIGINT, w_high BIGINT", ranges)
    rows = past.pinned(log.spark, log.table, end.version).filter((F.col("segment") >= 0) & F.col("control").isNull())
    rows = rows.filter(
        F.col("partition").isin(sorted({span[1] for span in ranges}))
        & (F.col("offset") >= min(span[2] for span in ranges))
    )
    inside = (
        (F.col("partition") == F.col("w_partition"))
        & (F.col("offset") >= F.col("w_low"))
        & (F.col("offset") < F.col("w_high"))
    )
    joined = rows.select("partition", "offset", F.unix_millis("appended_at").alias("ms")).join(
        F.broadcast(spans), inside
    )
    with tables.door(log.table):
        counted = (
            joined.groupBy("w_group").agg(F.count(F.lit(1)).alias("records"), F.min("ms").alias("first")).collect()
        )
    return {row["w_group"]: row for row in counted}
