"""The cleaner's view of the latest table: the offset of each key's latest record, and the state of tombstones."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from lakelog.compaction.bitmaps import WORD, collect_bits, hint_join
from lakelog.compaction.version_retention import is_version_expired
from lakelog.latest.compare import compare
from lakelog.latest.fold import rank_range
from lakelog.latest.soft_deletes import build_is_soft_sql, find_flag
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.metadata.progress import Progress
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, history

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

COLUMNS = ("partition", "offset", "tombstone", "delete_horizon", "remembered")


class Winners(NamedTuple):
    """What a clean needs of the latest table.

    Attributes:
        bitmaps: For each ``partition`` and ``word``, the offsets of the ``latest`` records, and of the expired
            tombstones among them (``due``). Beyond the cleanable ranges, ``latest`` has only the tombstones.
        words: The number of rows in ``bitmaps``.
        tombstone_counts: For each partition, the counts ``expired``, ``stamped`` (given a delete horizon) and
            ``forgotten`` (version dropped), and the ``first`` and ``last`` offset of an expired tombstone, or -1.
    """

    bitmaps: DataFrame
    words: int
    tombstone_counts: dict[int, dict[str, int]]


def read_winners(log: TopicLog, state: Progress) -> DataFrame:
    """Read `COLUMNS` of silver at a version, including the versions of deleted keys but not the control rows."""
    rows = history.read_pinned(log.spark, log.silver, state.version).filter(f"bucket > {CONTROL_BUCKET}")
    return _keep_soft_deletes(log, rows).withColumn("remembered", F.col("control").isNotNull()).select(*COLUMNS)


def estimate_live_keys(state: Progress) -> dict[int, int]:
    """Return each partition's number of live keys, as the merges have counted them. This reads nothing."""
    counts = {index: control["counts"] for index, control in state.controls.items()}
    return {index: counted.get("inserted", 0) - counted.get("deleted", 0) for index, counted in counts.items()}


def build_is_permanent_sql(log: TopicLog, row: str = "") -> str:
    """Build the condition that a tombstone never gets a delete horizon, because the published table shows its row."""
    return "FALSE" if find_flag(log) is None else build_is_soft_sql(row)


def _keep_soft_deletes(log: TopicLog, rows: DataFrame, horizon: str = "delete_horizon") -> DataFrame:
    """Let the cleaner treat permanent tombstones as live rows."""
    if find_flag(log) is None:
        return rows
    return rows.withColumn("tombstone", F.expr(f"tombstone AND NOT ({build_is_soft_sql()} AND {horizon} IS NULL)"))


def simulate_winners(log: TopicLog, state: Progress, ends: Mapping[int, int], at: int) -> DataFrame:
    """Return `read_winners` as of a simulated merge up to ``ends``. Reads as much as that merge, but writes nothing."""
    if dict(ends) == state.next:
        return read_winners(log, state)
    unmerged = rank_range(log, state.next, ends, at)
    changes = compare(log, unmerged, None if state.empty else state.version).changes
    replaced = changes.filter("old_offset IS NOT NULL").select("partition", F.col("old_offset").alias("offset"))
    records = sum(stop - state.next[index] for index, stop in ends.items())
    unchanged = read_winners(log, state).join(hint_join(replaced, records), ["partition", "offset"], "left_anti")
    new = _keep_soft_deletes(log, changes, horizon="NULL").select(
        "partition",
        "offset",
        "tombstone",
        F.lit(None).cast("timestamp").alias("delete_horizon"),
        F.lit(False).alias("remembered"),
    )
    return unchanged.unionAll(new)


def is_expired_tombstone(now: int) -> Column:
    """Return a condition that is true for tombstones that have reached their delete horizon."""
    horizon = F.coalesce(F.unix_millis("delete_horizon") <= F.lit(now), F.lit(False))
    return F.col("tombstone") & ~F.col("remembered") & horizon


def scan_winners(rows: DataFrame, to: Mapping[int, int], partitions: int, *, now: int, forget_ms: int) -> Winners:
    """Read all that a clean needs of the latest table, in one scan.

    Args:
        rows: the result of `read_winners`.
        to: the end of the cleanable range of each selected partition.
        forget_ms: how long the versions of deleted keys are retained. Negative means forever.
    """
    below = F.col("offset") < build_lookup([to.get(index, -1) for index in range(partitions)], F.col("partition"))
    marked = rows.filter(below | F.col("tombstone")).select(
        "partition",
        "offset",
        "remembered",
        is_expired_tombstone(now).alias("expired"),
        (F.expr("tombstone AND NOT remembered AND delete_horizon IS NULL") & below).alias("stamped"),
        (F.col("remembered") & is_version_expired(now, forget_ms)).alias("forgotten"),
    )
    changes = ("expired", "stamped", "forgotten")
    words = marked.groupBy("partition", F.expr(WORD).alias("word")).agg(
        collect_bits("NOT remembered").alias("latest"),
        collect_bits("expired").alias("due"),
        *[F.count_if(name).alias(name) for name in changes],
        F.expr("min(if(expired, offset, NULL)) AS first"),
        F.expr("max(if(expired, offset, NULL)) AS last"),
    )
    words = frames.checkpoint_lazily(words, ordered=False)
    totals = (
        words.groupBy("partition")
        .agg(
            F.expr("count(*) AS words"),
            *[F.sum(name).alias(name) for name in changes],
            F.expr("coalesce(min(first), -1) AS first"),
            F.expr("coalesce(max(last), -1) AS last"),
        )
        .collect()
    )
    return Winners(
        bitmaps=words.select("partition", "word", "latest", "due"),
        words=sum(row["words"] for row in totals),
        tombstone_counts={
            row["partition"]: {name: int(row[name]) for name in (*changes, "first", "last")} for row in totals
        },
    )
