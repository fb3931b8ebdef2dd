"""Read the log from a position, to its end or in bounded batches."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.log import bronze
from lakelog.metadata.log_rows import RECORD_COLUMNS, build_log_schema
from lakelog.metadata.tail import LogEnd
from lakelog.model.positions import plan_batch_ends
from lakelog.model.results import Position
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@dataclass(frozen=True)
class Fetched:
    """A batch of log records and the position that follows it.

    Attributes:
        records: the columns partition, offset, timestamp, key, value, headers, tombstone and epoch, sorted by
            partition and offset. The DataFrame is pinned to one version of the log.
        position: the position at which this read started.
        next: the position for the next read.
    """

    records: DataFrame
    position: Position
    next: Position

    @property
    def moved(self) -> bool:
        """Whether the position advanced. If not, there are no records."""
        return self.position.offsets != self.next.offsets


def fetch_records(log: TopicLog, end: LogEnd, position: Position, max_records: int | None) -> Fetched:
    """Return the records from ``position`` up to ``end`` as a lazy DataFrame.

    Args:
        end: the pinned log end.
        position: a position that is valid for this log.
        max_records: the maximum number of records, divided evenly among the partitions with unread records.
    """
    ends = plan_batch_ends(position.offsets, end.ends(), max_records)
    following = Position(dict(sorted(ends.items())), end.epoch, log.uuid)
    if ends == position.offsets:
        return Fetched(_build_empty_records(log), position, following)
    rows = bronze.read_range(log, position.offsets, ends, end.version)
    return Fetched(rows.orderBy("partition", "offset"), position, following)


def _build_empty_records(log: TopicLog) -> DataFrame:
    """Return an empty DataFrame of records that can be collected without a Spark job."""
    column_types = {field.name: field.dataType for field in build_log_schema(log.types)}
    return (
        log.spark.range(1)
        .filter(F.lit(False))
        .select(*[F.lit(None).cast(column_types[name]).alias(name) for name in RECORD_COLUMNS])
    )


def follow(read: Callable[[Position], Fetched], position: Position, wait: float | None) -> Iterator[Fetched]:
    """Yield consecutive batches, starting at ``position``.

    Args:
        wait: the polling interval in seconds, or None to stop at the log end.
    """
    while True:
        batch = read(position)
        if batch.moved:
            yield batch
        elif wait is None:
            return
        else:
            time.sleep(wait)
        position = batch.next


def find_offsets_for_time(log: TopicLog, end: LogEnd, ms: int) -> dict[int, int]:
    """Return each partition's first offset with a timestamp at or after ``ms``, or its end offset if there is none.

    Cost: one Spark job over offsets and timestamps. Older files are skipped by their statistics.
    """
    rows = bronze.read_records(log, at=end.version).filter(F.col("timestamp") >= F.timestamp_millis(F.lit(ms)))
    with tables.translate_errors(log.table):
        first_offsets: dict[int, int] = dict(rows.groupBy("partition").agg(F.min("offset")).collect())
    return {index: first_offsets.get(index, tail.end) for index, tail in sorted(end.tails.items())}
