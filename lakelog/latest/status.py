"""Topic status: the contents of the log and the latest table, and the merge backlog."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.delta import commit_file, frames, tables
from lakelog.delta.commit_file import CommitFile
from lakelog.errors import Damaged
from lakelog.latest import silver
from lakelog.latest.progress import Progress, progress
from lakelog.log import bronze
from lakelog.log.tail import LogEnd, log_end
from lakelog.model.hints import rebuild_hint
from lakelog.model.names import TableRef
from lakelog.model.topic_log import TopicLog
from lakelog.status_results import PartitionStatus, TopicStatus

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


# The commit at which this process last validated each latest table.
_sound: dict[TableRef, CommitFile] = {}


def require_sound(log: TopicLog) -> None:
    """Check the latest table's merge progress before reading it. Without valid progress its rows are unreliable.

    Raises:
        Damaged: The control rows are missing or duplicated.

    Cost: same as `progress`, or two stat calls for an unchanged local table.
    """
    if commit_file.is_current(log.spark, log.silver, _sound.get(log.silver)):
        return
    newest = commit_file.newest(log.spark, log.silver)
    progress(log)
    if newest is not None:
        _sound[log.silver] = newest


def outdated(log: TopicLog, name: str) -> dict[str, str]:
    """Return a warning, keyed by setting, if the latest table was built with a different ordering rule.

    Cost: same as `progress`.
    """
    try:
        state = progress(log)
    except Damaged:
        return {}
    if state.empty or state.rule == log.rule:
        return {}
    warning = (
        f"{name}: the latest table was built with the rule {state.rule}, but the topic now uses {log.rule}. Merges"
        f" will fail until you run {rebuild_hint(name)} once."
    )
    return {"compaction.strategy": warning}


def status(log: TopicLog, name: str, *, known: LogEnd | None, now: int) -> tuple[TopicStatus, int, LogEnd]:
    """Read a topic's status.

    Args:
        log: The topic's log.
        name: The topic name.
        known: A cached log end.
        now: The current time in milliseconds.

    Returns:
        The status, the number of tombstones that have reached their delete horizon, and the pinned log end.

    Cost: `progress`, `log_end` and two small Spark queries, plus a third if there are unmerged records.
    """
    from pyspark.sql import functions as F

    # Read the log end after the progress. Otherwise a concurrent merge could move the progress past it.
    state = progress(log)
    end = log_end(log, known=known, pin=True)
    ends = end.ends()
    with tables.door(log.silver):
        flags = (
            silver.rows(log)
            .groupBy("tombstone")
            .agg(F.count(F.lit(1)).alias("n"), F.count_if(F.unix_millis("delete_horizon") <= now).alias("due"))
            .collect()
        )
        key_counts, due = {row["tombstone"]: row["n"] for row in flags}, sum(row["due"] for row in flags)
        records = bronze.records(log).count()
        age = _oldest_age(log, state.next, ends, now)
    return status_of(log, name, state, end, key_counts, records, age), due, end


def tombstones_due(log: TopicLog, *, now: int) -> int:
    """Count the tombstones that have reached their delete horizon. Cost: one small Spark job."""
    from pyspark.sql import functions as F

    with tables.door(log.silver):
        return silver.rows(log).filter(F.unix_millis("delete_horizon") <= now).count()


def status_of(
    log: TopicLog,
    name: str,
    state: Progress,
    end: LogEnd,
    key_counts: Mapping[bool, int],
    records: int,
    age: int | None,
) -> TopicStatus:
    """Assemble the status. ``key_counts`` is keyed by tombstone flag, and ``age`` is the backlog's age in ms."""
    ends = end.ends()
    partitions = [
        PartitionStatus(
            index,
            tail.state.start,
            tail.end,
            state.next[index],
            tail.active,
            tail.octets if tail.active == tail.segment else 0,
        )
        for index, tail in sorted(end.tails.items())
    ]
    return TopicStatus(
        topic=name,
        rule=str(log.rule),
        records=records,
        keys=sum(key_counts.values()),
        live=key_counts.get(False, 0),
        tombstones=key_counts.get(True, 0),
        unmerged_records=sum(ends[index] - state.next[index] for index in ends),
        unmerged_age_ms=age,
        bronze_version=end.version,
        silver_version=state.version or 0,
        epoch=end.epoch,
        partitions=partitions,
        counts=state.totals(),
        intent=end.intent.operation if end.intent else None,
    )


def _oldest_age(log: TopicLog, start: Mapping[int, int], ends: Mapping[int, int], now: int) -> int | None:
    """Return the age in milliseconds of the oldest unmerged record, or None if there is none."""
    from pyspark.sql import functions as F

    waiting = [(index, start[index]) for index, end in sorted(ends.items()) if end > start[index]]
    if not waiting:
        return None
    rows: DataFrame = tables.read(log.spark, log.table).filter((F.col("segment") >= 0) & F.col("control").isNull())
    rows = rows.filter(
        F.col("partition").isin([index for index, _ in waiting]) & (F.col("offset") >= min(low for _, low in waiting))
    )
    limits = frames.small_frame(log.spark, "w_partition INT, w_low BIGINT", waiting)
    unmerged = (F.col("partition") == F.col("w_partition")) & (F.col("offset") >= F.col("w_low"))
    oldest_ms = (
        rows.join(F.broadcast(limits), unmerged, "left_semi").agg(F.min(F.unix_millis("appended_at"))).collect()[0][0]
    )
    return None if oldest_ms is None else now - int(oldest_ms)
