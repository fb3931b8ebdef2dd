"""Recreate manually deleted batch rows, which record where each append ends."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.metadata.log_rows import any_of, build_control_row
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

# Partition to (last offset, batch ID, epoch) of an append.
LastBatches = Mapping[int, tuple[int, str, int]]
BatchRows = Sequence[tuple[Any, ...]]


def rebuild_missing_rows(log: TopicLog, last: LastBatches) -> BatchRows:
    """Build batch rows for appends that have records but no batch row.

    The appends in ``last`` get a batch row even if their records are gone.
    """
    table = tables.read(log.spark, log.table).filter((F.col("partition") >= 0) & (F.col("segment") >= 0))
    with tables.translate_errors(log.table):
        orphans = {(row["partition"], row["batch"]): row for row in _find_orphan_batches(table).collect()}
        without_records = {
            index: offset for index, (offset, _, _) in last.items() if (index, last[index][1]) not in orphans
        }
        segments = _find_segments(table, without_records) if without_records else {}
    rows = []
    for index, (offset, batch, epoch) in sorted(last.items()):
        orphan = orphans.pop((index, batch), None)
        segment = orphan["segment"] if orphan else segments.get(index, 0)
        records = orphan["records"] if orphan else 0
        rows.append(build_batch_row(index, segment, offset, epoch, records, batch))
    for (index, batch), row in orphans.items():
        rows.append(build_batch_row(index, row["segment"], row["last"], row["epoch"], row["records"], batch))
    return rows


def _find_orphan_batches(table: DataFrame) -> DataFrame:
    """Summarize the appends that have records but no batch row."""
    is_record = F.col("control").isNull()
    batches = table.groupBy("partition", "batch").agg(
        F.max_by("segment", "offset").alias("segment"),
        F.max("epoch").alias("epoch"),
        F.max("offset").alias("last"),
        F.count_if(is_record).alias("records"),
        F.count_if(~is_record).alias("rows"),
    )
    return batches.filter((F.col("rows") == 0) & F.col("batch").isNotNull()).orderBy("partition", "last")


def _find_segments(table: DataFrame, offsets: Mapping[int, int]) -> dict[int, int]:
    """Find the segment that contains the given offset of each partition."""
    condition = any_of([(F.col("partition") == index) & (F.col("offset") <= last) for index, last in offsets.items()])
    rows: list[Row] = table.filter(condition).groupBy("partition").agg(F.max("segment").alias("segment")).collect()
    return {row["partition"]: row["segment"] for row in rows}


def build_batch_row(partition: int, segment: int, offset: int, epoch: int, records: int, batch: str) -> tuple[Any, ...]:
    """Build a minimal batch row for an append of which only the record count is known."""
    content = {"type": "batch", "after": -1, "octets": 0, "first": None, "records": records}
    return build_control_row(partition, segment, offset, epoch, content, batch)
