"""The cleaner's view of the latest table: the offset of each key's latest record, and the state of tombstones."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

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
    unchanged = read_winners(log, state).join(replaced, ["partition", "offset"], "left_anti")
    new = _keep_soft_deletes(log, changes, horizon="NULL").select(
        "partition",
        "offset",
        "tombstone",
        F.lit(None).cast("timestamp").alias("delete_horizon"),
        F.lit(False).alias("remembered"),
    )
    return frames.checkpoint_lazily(unchanged.unionAll(new), ordered=False)


def is_expired_tombstone(now: int) -> Column:
    """Return a condition that is true for tombstones that have reached their delete horizon."""
    horizon = F.coalesce(F.unix_millis("delete_horizon") <= F.lit(now), F.lit(False))
    return F.col("tombstone") & ~F.col("remembered") & horizon


def count_tombstone_changes(
    rows: DataFrame, to: Mapping[int, int], partitions: int, *, now: int, forget_ms: int
) -> dict[int, dict[str, int]]:
    """Count the changes that a clean will make to silver's tombstones.

    Args:
        rows: the result of `read_winners`.
        to: the end of the cleanable range of each selected partition.
        forget_ms: how long the versions of deleted keys are retained. Negative means forever.

    Returns:
        For each partition, the counts ``expired``, ``stamped`` (given a delete horizon) and ``forgotten`` (version
        dropped), and the ``first`` and ``last`` offset of an expired tombstone, or -1.
    """
    below = build_lookup([to.get(index, -1) for index in range(partitions)], F.col("partition"))
    expires = is_expired_tombstone(now)
    stamp = F.col("tombstone") & ~F.col("remembered") & F.col("delete_horizon").isNull() & (F.col("offset") < below)
    forget = F.col("remembered") & is_version_expired(now, forget_ms)
    counts = (
        rows.filter("tombstone")
        .groupBy("partition")
        .agg(
            F.count_if(expires).alias("expired"),
            F.count_if(stamp).alias("stamped"),
            F.count_if(forget).alias("forgotten"),
            F.coalesce(F.min(F.when(expires, F.col("offset"))), F.lit(-1)).alias("first"),
            F.coalesce(F.max(F.when(expires, F.col("offset"))), F.lit(-1)).alias("last"),
        )
        .collect()
    )
    return {
        row["partition"]: {name: int(row[name]) for name in ("expired", "stamped", "forgotten", "first", "last")}
        for row in counts
    }
