"""The log table's schema, and helpers for building control rows and filtering segments."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.model.records import HEADERS, Types, build_schema, build_timestamp
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables
from lakelog.storage.reader import TableReader, open_table

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession
    from pyspark.sql.types import StructType


RECORD_COLUMNS = ("partition", "offset", "timestamp", "key", "value", "headers", "tombstone", "epoch")
# Reserved segments of each partition: state rows, which fence appends, and cleaner checkpoints, which do not.
STATE_SEGMENT = -1
CLEANER_SEGMENT = -2
# Reserved segment of partition -1 for ledger entries that a restore withdrew.
WITHDRAWN_SEGMENT = -4


def read_log_rows(log: TopicLog) -> DataFrame:
    """Return all rows of the log, including control rows. Each action sees the current table version."""
    return tables.read_analyzed(log.spark, log.table, reuse=True)


def open_log(log: TopicLog, version: int | None = None) -> TableReader:
    """Open bronze for metadata reads, optionally at a version."""
    return open_table(log.spark, log.table, version, reuse=True)


def build_segment_filter(segments: Mapping[int, Sequence[int]]) -> Column:
    """Build a filter for segments (partition to base offsets), using only partition columns to allow pruning."""
    conditions = [
        (F.col("partition") == F.lit(index)) & F.col("segment").isin(list(bases))
        for index, bases in sorted(segments.items())
    ]
    return any_of(conditions) if conditions else F.lit(False)


def filter_spans(log: TopicLog, rows: DataFrame, starts: Mapping[int, int], ends: Mapping[int, int]) -> DataFrame:
    """Keep the rows whose offset is in [start, end) of their partition."""
    spans = [(index, starts[index], end) for index, end in sorted(ends.items())]
    limits = frames.create_local_frame(log.spark, "l_partition INT, l_start BIGINT, l_end BIGINT", spans)
    inside = F.expr("`partition` = l_partition AND `offset` >= l_start AND `offset` < l_end")
    return rows.join(F.broadcast(limits), inside, "left_semi")


def any_of(conditions: Sequence[Column]) -> Column:
    """Combine conditions with OR in a balanced tree, because Spark Connect and Delta traverse it recursively."""
    if len(conditions) == 1:
        return conditions[0]
    middle = len(conditions) // 2
    return any_of(conditions[:middle]) | any_of(conditions[middle:])


def build_log_schema(types: Types) -> StructType:
    """Return the log table's schema. The columns used for data skipping come first."""
    return build_schema(
        partition="integer",
        segment="long",
        offset="long",
        timestamp="timestamp",
        key=types.key,
        value=types.value,
        headers=HEADERS,
        tombstone="boolean",
        epoch="integer",
        batch="string",
        appended_at="timestamp",
        control="string",
    )


def build_control_row(
    partition: int, segment: int, offset: int, epoch: int, content: Mapping[str, Any], batch: str | None = None
) -> tuple[Any, ...]:
    """Build a control row for `build_control_frame`."""
    return (partition, segment, offset, True, epoch, batch, json.dumps(content, sort_keys=True))


def build_control_frame(spark: SparkSession, types: Types, rows: list[tuple[Any, ...]], now: int) -> DataFrame:
    """Build a DataFrame of control rows in the log's schema. It writes one file per segment. Runs no Spark job."""
    ddl = "partition INT, segment BIGINT, offset BIGINT, tombstone BOOLEAN, epoch INT, batch STRING, control STRING"
    frame = (
        frames.create_local_frame(spark, ddl, rows)
        .coalesce(1)
        .withColumn("appended_at", build_timestamp(now, "segment"))
    )
    return frame.select(
        *[
            F.col(field.name) if field.name in frame.columns else F.lit(None).cast(field.dataType).alias(field.name)
            for field in build_log_schema(types)
        ]
    )
