"""Correct the soft deletes that carry values of a reverted load. See `latest.soft_deletes`.

The records of the load's keys are played twice, with the load and without it. A tombstone for which the two differ gets
the second result, at its own offset. It may thus get earlier values, or none if only the load had the key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.latest import silver
from lakelog.latest.soft_deletes import KEY, carry_values, undo_carrying
from lakelog.log.truncation import RowRange
from lakelog.metadata.tail import LogEnd
from lakelog.model.equality import build_comparable_sql
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.revert.target import Target
from lakelog.storage import frames, history, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

PLACE = ["partition", "offset"]


def find_corrections(log: TopicLog, target: Target, candidates: DataFrame) -> DataFrame:
    """Return the ``partition`` and ``offset`` of each tombstone to correct, and its value and headers as ``corrected``.

    Args:
        candidates: The records of the load's keys, with ``kept_by``. Rows that are ``stored`` do not count.
    """
    from pyspark.sql import Window

    is_own = target.contains() & F.col("kept_by").isNull()
    first_own = F.min(F.when(is_own, F.col("offset"))).over(Window.partitionBy(*KEY))
    records = candidates.filter("NOT stored").withColumn("is_own", is_own)
    records = records.withColumn("is_later", F.col("tombstone") & (F.col("offset") > first_own))
    # What a later tombstone carries now is no evidence.
    own = {name: F.when(F.col("is_later"), given).otherwise(F.col(name)) for name, given in undo_carrying(log).items()}
    records = _add_deliveries(log, target, records.withColumns(own))

    def play(rows: DataFrame, name: str, *columns: str) -> DataFrame:
        later = carry_values(log, rows).filter("is_later AND NOT is_own")
        return later.select(*PLACE, F.col("carried").alias(name), *columns)

    pairs = play(records.filter("NOT is_own"), "without_load", "value", "headers").join(
        play(records, "with_load"), PLACE
    )
    carried_type = pairs.schema["without_load"].dataType
    is_same = " <=> ".join(build_comparable_sql(side, carried_type) for side in ("without_load", "with_load"))
    names = getattr(log.types.value, "names", ())
    version = F.struct(*[F.when(F.lit(name in log.rule.columns), F.col("value")[name]).alias(name) for name in names])
    has_version = log.rule.version().isNotNull() & F.lit(bool(log.rule.columns))
    plain = F.struct(F.when(has_version, version).alias("value"), "headers")
    return pairs.filter(f"NOT ({is_same})").select(*PLACE, F.coalesce("without_load", plain).alias("corrected"))


def _add_deliveries(log: TopicLog, target: Target, records: DataFrame) -> DataFrame:
    """Add ``delivery``: the first offset of a record's file, table version or direct append, or else its own."""
    appends = target.appends
    direct = {load.id for load in appends.list_loads() if load.source is None and not load.files}
    ranges = {
        *appends.list_deliveries(),
        *((row.partition, row.first, row.end) for row in appends.rows if row.batch in direct),
    }
    bounds = frames.create_local_frame(log.spark, "home INT, low BIGINT, high BIGINT", sorted(ranges))
    inside = F.expr("`partition` = home AND `offset` >= low AND `offset` < high")
    return records.join(F.broadcast(bounds), inside, "left").withColumn("delivery", F.coalesce("low", "offset"))


def correct_winners(keys: DataFrame, corrections: DataFrame) -> DataFrame:
    """Apply the corrections to `Changes.keys`. A corrected row replaces the stored one at the same offset."""
    found = corrections.selectExpr("`partition` AS c_partition", "`offset` AS c_offset", "corrected")
    joined = keys.join(found, F.expr("`partition` = c_partition AND new.offset = c_offset"), "left")
    is_corrected = F.col("corrected").isNotNull()
    new = F.col("new").withField("value", F.col("corrected.value")).withField("headers", F.col("corrected.headers"))
    columns = {
        "new": F.when(is_corrected, new).otherwise(F.col("new")),
        "replaces": F.col("replaces") | is_corrected,
        "change": F.coalesce("change", F.when(is_corrected, "changed")),
    }
    return joined.withColumns(columns).select(*keys.columns)


def read_committed(log: TopicLog, at: int) -> DataFrame:
    """Return the tombstones that a revert wrote to the latest table at time ``at``, in the form of corrections."""
    rows = silver.read_rows(log).filter(F.col("tombstone") & (F.unix_millis("merged_at") == at))
    return rows.select(*PLACE, F.struct("value", "headers").alias("corrected"))


def correct_log(
    log: TopicLog, end: LogEnd, target: Target, written: DataFrame, corrections: DataFrame
) -> tuple[list[RowRange], DataFrame]:
    """Add the corrections to the commit that takes a load out of the log.

    Args:
        written: The rows that the commit inserts anyway.

    Returns:
        The further ranges to delete, and all rows to insert. A batch is written again from its first corrected record
        to its last.
    """
    with tables.translate_errors(log.name):
        records = history.read_pinned(log.spark, log.table, end.version)
        records = records.filter("segment >= 0 AND control IS NULL").filter(~target.contains())
        places = records.join(corrections, PLACE, "left_semi").groupBy("partition", "segment", "batch")
        spans = places.agg(F.min("offset"), F.max("offset")).collect()
    ranges = [(partition, segment, low, high, batch, False) for partition, segment, batch, low, high in spans]
    if ranges:
        ddl = "home INT, r_segment BIGINT, low BIGINT, high BIGINT, r_batch STRING, r_control BOOLEAN"
        inside = F.expr("`partition` = home AND batch = r_batch AND `offset` BETWEEN low AND high")
        bounds = F.broadcast(frames.create_local_frame(log.spark, ddl, ranges))
        written = written.unionByName(frames.checkpoint_lazily(records.join(bounds, inside, "left_semi")))
    # A control row can have the offset of a record.
    is_corrected = F.col("corrected").isNotNull() & F.col("control").isNull()
    columns = {
        name: F.when(is_corrected, F.col("corrected")[name]).otherwise(F.col(name)) for name in ("value", "headers")
    }
    return ranges, written.join(corrections, PLACE, "left").withColumns(columns).select(*written.columns)
