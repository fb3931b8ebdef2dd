"""Find the keys for which a requeued record would overwrite a newer one, just because it gets a higher offset.

With the ``offset`` strategy, offsets always decide. With other strategies they decide between records with equal or
missing versions, and between a barrier (see `model.ordering`) and any other record.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.latest import silver
from lakelog.latest.lookup import collect_keys
from lakelog.log import bronze
from lakelog.metadata import extent
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd
from lakelog.model import derived
from lakelog.model.names import format_json_key
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import history, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# The maximum number of keys to report.
MAX_REPORTED_KEYS = 10_000


def find_conflicting_keys(log: TopicLog, corrected: DataFrame, end: LogEnd) -> list[str]:
    """Return the keys that have a newer record that would lose to a requeued one.

    A record is newer if it follows the position that the quarantined record had, or would have had:

    - If a restore removed it, every record of a later epoch is newer. After a revert, so are those that followed it.
    - If a gate excluded it and the rest of its batch is in the log, it belongs after the batch's preceding records.
      Otherwise, everything in a later epoch or after the log end at that time is newer.
    - If a fix moved it to another partition, its entire batch is newer. If that batch is not in the log, or the
      position is unknown, the entire log is.

    Args:
        corrected: Quarantine rows with ``old_partition``, as produced by `requeue.Correction`.

    Cost: one small Spark job for the batches, and one scan of the keys' ranges in the latest table and the unmerged
    log. With barriers, it covers the merged log too.
    """
    requeued = _locate_records(log, corrected)
    existing = collect_keys(log, requeued).scan(_read_existing(log, end))
    conflicts = requeued.join(_summarize_keys(log, existing), ["partition", "key"]).filter(
        F.coalesce(_would_overwrite(log), F.lit(False))
    )
    with tables.translate_errors(log.silver):
        rows = (
            conflicts.select(F.to_json(F.struct("key")).alias("key"))
            .distinct()
            .orderBy("key")
            .limit(MAX_REPORTED_KEYS)
            .collect()
        )
    return [format_json_key(row["key"]) for row in rows]


def _locate_records(log: TopicLog, corrected: DataFrame) -> DataFrame:
    """Select each record's key, version and original position. ``start`` is the offset it would have had."""
    batches = [
        row["batch"] for row in corrected.filter(F.col("batch").isNotNull()).select("batch").distinct().collect()
    ]
    starts = extent.read_batch_starts(log, batches)
    text = "\u0001".join(f"{batch}/{partition}\u0002{start}" for (batch, partition), start in starts.items())
    start = F.lit(None).cast("bigint")
    if starts:
        start = F.element_at(
            F.str_to_map(F.lit(text), F.lit("\u0001"), F.lit("\u0002")), F.concat_ws("/", "batch", "partition")
        ).cast("bigint")
    moved = F.col("partition") != F.col("old_partition")
    index_in_batch = F.when(moved, F.lit(0)).otherwise(F.coalesce("position", F.lit(0)))
    version = log.rule.version().cast(log.rule.version_type(log.types.value))
    return corrected.select(
        "partition",
        "key",
        (start + index_in_batch).alias("start"),
        moved.alias("moved"),
        F.coalesce("log_end", F.when(F.col("offset").isNull(), 0)).alias("log_end"),
        F.col("epoch").alias("old_epoch"),
        version.alias("own_version"),
        log.rule.is_barrier(version).alias("own_barrier"),
        # Such an update takes the version of whichever record is the latest by then.
        (derived.read_partial().isNotNull() & (F.expr(derived.HAS_DERIVED_VERSION) | version.isNull())).alias(
            "inherits"
        ),
    )


def _read_existing(log: TopicLog, end: LogEnd) -> DataFrame:
    """Select the key, position, version and barrier flag of the records in the latest table and the log."""
    version_type = log.rule.version_type(log.types.value)

    def project(rows: DataFrame, version: Column) -> DataFrame:
        barrier = log.rule.is_barrier(version)
        return rows.select(
            "partition", "key", "offset", "epoch", version.cast(version_type).alias("version"), barrier.alias("barrier")
        )

    state = read_progress(log)
    ends = end.ends()
    stored = silver.drop_control_rows(log, history.read_pinned(log.spark, log.silver, state.version))
    existing = project(
        stored, F.col("version") if state.rule == log.rule and log.rule.versioned else log.rule.version()
    )
    # The latest table keeps neither superseded barriers nor records that lost before a barrier, so read the full log.
    starts = end.starts() if log.rule.barriers else state.next
    if any(stop > starts[partition] for partition, stop in ends.items()):
        existing = existing.unionAll(project(bronze.read_range(log, starts, ends, end.version), log.rule.version()))
    return existing


def _summarize_keys(log: TopicLog, existing: DataFrame) -> DataFrame:
    """Compute each key's ``last`` record, last barrier (``wall``), and ``best`` record from that barrier on."""
    from pyspark.sql import Window

    position = F.struct("offset", "epoch")
    if log.rule.barriers:
        last_barrier = F.max(F.when(F.col("barrier"), F.col("offset"))).over(Window.partitionBy("partition", "key"))
        existing = existing.withColumn("wall", last_barrier).filter(
            F.col("wall").isNull() | (F.col("offset") >= F.col("wall"))
        )
    rank = F.struct(log.rule.rank().alias("rank"), "version", "offset", "epoch")
    return existing.groupBy("partition", "key").agg(
        F.max(position).alias("last"),
        F.max(F.when(F.col("barrier"), position)).alias("wall"),
        F.max(rank).alias("best"),
    )


def _would_overwrite(log: TopicLog) -> Column:
    """Test whether a requeued record would beat a newer record of its key."""

    def is_newer(column: str) -> Column:
        offset = F.col(f"{column}.offset")
        epoch = F.col(f"{column}.epoch")
        after_log_end = F.col("log_end").isNotNull() & (offset >= F.col("log_end"))
        fallback = F.when(F.col("moved"), F.lit(True)).otherwise((epoch > F.col("old_epoch")) | after_log_end)
        return F.when(F.col("start").isNotNull(), offset >= F.col("start")).otherwise(fallback)

    if log.rule.follows_arrival(log.config):
        return is_newer("last")
    tie = (F.col("inherits") | F.col("own_version").eqNullSafe(F.col("best.version"))) & is_newer("best")
    if not log.rule.barriers:
        return tie
    before_barrier = F.coalesce(F.col("wall").isNotNull() & is_newer("wall"), F.lit(False))
    return F.when(F.col("own_barrier"), is_newer("last")).otherwise(tie | before_barrier)
