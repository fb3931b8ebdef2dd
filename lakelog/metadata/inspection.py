"""Log integrity checks: every record belongs to a batch, every batch is complete, and offsets are unique."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Any

from lakelog.metadata.log_rows import STATE_SEGMENT
from lakelog.model.log_state import PartitionState
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class ProblemKind(Enum):
    """The category of a problem, which determines how a repair handles it."""

    FOREIGN_RECORDS = auto()
    MISSING_RECORDS = auto()
    INCONSISTENT_METADATA = auto()


@dataclass(frozen=True)
class Problem:
    """An integrity problem in one partition of the log."""

    kind: ProblemKind
    message: str


def check_log(log: TopicLog) -> tuple[int, list[str]]:
    """Return the record count and the messages of `classify_problems`."""
    records, classified = classify_problems(log)
    return records, [problem.message for problem in classified]


def classify_problems(log: TopicLog) -> tuple[int, list[Problem]]:
    """Check every offset of the log and return the record count and a list of problems.

    A log can start above 0 and have gaps from cleaning or from a mirrored source, so batches are checked by record
    count instead of offset range.
    """
    rows = _compute_partition_stats(log).collect()
    return sum(row["records"] for row in rows), describe_problems(rows, log.partitions)


def describe_problems(rows: Iterable[Any], partitions: int) -> list[Problem]:
    """Turn per-partition statistics into problems."""
    return [
        Problem(kind, f"partition {row['partition']}: {text}")
        for row in rows
        for kind, text in _check_partition(row, partitions)
    ]


def _check_partition(row: Any, partitions: int) -> Iterator[tuple[ProblemKind, str]]:
    if row["partition"] is None or row["partition"] >= partitions:
        records = format_count(row["records"], "record")
        yield ProblemKind.FOREIGN_RECORDS, f"the topic has no such partition, but the log has {records} in it"
        return
    if row["state"] is None:
        yield ProblemKind.INCONSISTENT_METADATA, "there is no state row"
        return
    start = PartitionState.from_row(row["partition"], row["state"]["epoch"], "", row["state"]["control"]).start
    if row["repeated_offsets"]:
        yield ProblemKind.FOREIGN_RECORDS, f"{format_count(row['repeated_offsets'], 'offset')} given twice"
    if row["foreign_records"]:
        yield ProblemKind.FOREIGN_RECORDS, f"{format_count(row['foreign_records'], 'record')} added by another writer"
    if row["records_without_batch"]:
        yield (
            ProblemKind.INCONSISTENT_METADATA,
            f"{format_count(row['records_without_batch'], 'record')} without a batch row",
        )
    if row["missing"]:
        yield ProblemKind.MISSING_RECORDS, f"{format_count(row['missing'], 'record')} missing from committed batches"
    if row["between"]:
        yield ProblemKind.MISSING_RECORDS, f"entire batches are missing ({format_count(row['between'], 'offset')})"
    if row["outside"]:
        batches = format_count(row["outside"], "batch", "batches")
        yield ProblemKind.INCONSISTENT_METADATA, f"{batches} with records beyond the batch's last offset"
    if row["first"] is not None and row["first"] < start:
        yield ProblemKind.INCONSISTENT_METADATA, f"offset {row['first']} is below the log start offset {start}"


def find_missing_ranges(log: TopicLog) -> dict[int, tuple[int, int]]:
    """Return, for each partition with missing records, the (first, end) offset range that covers them all.

    The range spans all incomplete or missing batches.
    """
    return {
        row["partition"]: (row["hole"], row["below"])
        for row in _compute_partition_stats(log).collect()
        if row["missing"] or row["between"]
    }


def find_batch_mismatches(log: TopicLog, expected: Mapping[int, tuple[int, str]]) -> list[int]:
    """List the partitions in which an offset is covered by a different batch than expected.

    ``expected`` maps each partition to (offset, batch ID).
    """
    offset = build_lookup([expected.get(index, (-1, ""))[0] for index in range(log.partitions)], F.col("partition"))
    rows = tables.read(log.spark, log.table).filter(F.col("partition").isin(sorted(expected)) & (F.col("segment") >= 0))
    first = F.least(F.col("first"), F.col("end") + 1 - F.col("claimed") - F.coalesce("holes", F.lit(0)))
    covering = (
        _compute_batch_stats(rows)
        .filter((first <= offset) & (F.greatest("last", "end") >= offset))
        .select("partition", "batch")
    )
    with tables.translate_errors(log.table):
        return sorted({row["partition"] for row in covering.collect() if row["batch"] != expected[row["partition"]][1]})


def _compute_partition_stats(log: TopicLog) -> DataFrame:
    """Aggregate batch statistics by partition. ``hole`` and ``below`` bound the missing offsets."""
    from pyspark.sql import Window

    table = tables.read(log.spark, log.table).filter(F.col("partition").isNull() | (F.col("partition") >= 0))
    row_type = F.get_json_object("control", "$.type")
    states = table.filter((F.col("segment") == STATE_SEGMENT) & (row_type != "segment")).groupBy("partition")
    newest = states.agg(F.max(F.struct(-F.col("offset"), "epoch", "control")).alias("state"))
    # Records below this offset may have been removed.
    floor = F.greatest(
        *[
            F.coalesce(F.get_json_object("state.control", f"$.{name}").cast("bigint"), F.lit(0))
            for name in ("cleaned", "start")
        ]
    )
    batches = _compute_batch_stats(table.filter(F.col("segment").isNull() | (F.col("segment") >= 0)))
    # Two batches share offsets if one starts before the previous one ends.
    before = Window.partitionBy("partition").orderBy("first", "last").rowsBetween(Window.unboundedPreceding, -1)
    batches = batches.withColumn("reached", F.max("last").over(before))
    overlap = F.when(F.col("first") <= F.col("reached"), F.least("last", "reached") - F.col("first") + 1).otherwise(0)
    has_batch_row = F.col("batch").isNotNull() & F.col("end").isNotNull()
    joined = batches.join(newest, "partition", "full")
    last_offset = F.coalesce("end", "last")
    joined = joined.withColumn(
        "behind",
        F.coalesce(
            F.lag(last_offset).over(Window.partitionBy("partition").orderBy(last_offset.asc_nulls_last())) + 1, F.lit(0)
        ),
    )
    batch_start = F.col("end") + 1 - F.coalesce("claimed", "records") - F.coalesce("holes", F.lit(0))
    # A batch that straddles the floor may have lost one record for each of its offsets below the floor.
    shortfall = F.col("claimed") - F.greatest(floor - batch_start, F.lit(0)) - F.col("records")
    gap = batch_start - F.greatest("behind", floor)
    counted = has_batch_row & (F.col("end") >= floor)
    lacking = F.when(counted & (shortfall > 0), shortfall)
    between = F.when(counted & (gap > 0), gap)
    hole = F.when(between.isNotNull(), F.greatest("behind", floor)).when(
        lacking.isNotNull(), F.greatest(batch_start, floor)
    )
    lacks_batch_row = F.col("batch").isNotNull() & F.col("end").isNull()
    sums = {
        "records": F.col("records"),
        "repeated_offsets": F.col("records") - F.col("offsets") + overlap,
        "foreign_records": F.when(F.col("batch").isNull(), F.col("records")).otherwise(F.col("unmarked")),
        "records_without_batch": F.when(lacks_batch_row, F.col("records") - F.col("unmarked")),
        "missing": lacking,
        "between": between,
    }
    return (
        joined.groupBy("partition")
        .agg(
            *[F.coalesce(F.sum(column), F.lit(0)).alias(name) for name, column in sums.items()],
            F.min(hole).alias("hole"),
            F.max(F.when(lacking.isNotNull(), F.col("end") + 1).when(between.isNotNull(), batch_start)).alias("below"),
            F.count_if(has_batch_row & (F.col("last") > F.col("end"))).alias("outside"),
            F.min("first").alias("first"),
            F.first("state", ignorenulls=True).alias("state"),
        )
        .orderBy("partition")
    )


def _compute_batch_stats(rows: DataFrame) -> DataFrame:
    """Compute each batch's actual contents per partition, alongside the counts stored in its batch row."""
    is_record = F.col("control").isNull()
    is_batch_row = F.get_json_object("control", "$.type") == "batch"
    record_offset = F.when(is_record, F.col("offset"))
    return rows.groupBy("partition", "batch").agg(
        F.count_if(is_record).alias("records"),
        F.count_distinct(record_offset).alias("offsets"),
        F.min(record_offset).alias("first"),
        F.max(record_offset).alias("last"),
        F.max(F.when(is_batch_row, F.col("offset"))).alias("end"),
        F.max(F.when(is_batch_row, F.get_json_object("control", "$.records").cast("bigint"))).alias("claimed"),
        F.max(F.when(is_batch_row, F.get_json_object("control", "$.holes").cast("bigint"))).alias("holes"),
        F.count_if(is_record & (F.col("segment").isNull() | F.col("epoch").isNull())).alias("unmarked"),
    )
