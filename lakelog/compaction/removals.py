"""Find the records that compaction removes, in one scan of the candidate segments.

Two kinds of delete are significant: removing them loses information that the rest of the log may not contain.

- An expired tombstone is the only evidence that its key was deleted.
- A barrier (an unversioned delete under ``tombstone.unversioned=win_by_offset``) invalidates all earlier records of
  its key. The record that supersedes it may have a lower version than one of those, so a reader or snapshot that holds
  the earlier record must not resume from below the barrier.

Removing either advances ``PartitionState.deletes_from``, the offset from which the log contains every delete. The
cleaner sees only the offsets of the latest table, so it does not check whether anyone holds such a record, or whether
a later barrier has the same effect. As in Kafka, any later record of a key removes the delete before it; barriers are
not retained for slow readers.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields
from functools import reduce
from typing import TYPE_CHECKING

from lakelog.compaction.bitmaps import WORD, collect_bits, has_bit, hint_join
from lakelog.compaction.winners import Winners
from lakelog.errors import LakelogError
from lakelog.metadata.log_rows import build_segment_filter
from lakelog.metadata.segments import query_with_fallback
from lakelog.metadata.tail import LogEnd
from lakelog.model.cleaning_policy import Segment
from lakelog.model.records import build_lookup, measure_record
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column
from lakelog.storage import frames, history, tables
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

REASONS = ("superseded", "expired", "unkeyed")
SUMS = (*REASONS, *(f"{reason}_octets" for reason in REASONS))


@dataclass(frozen=True)
class RemovalCounts:
    """The records and bytes to remove from a segment, by reason.

    ``first`` and ``last`` are the lowest and the highest removed offset. ``last_delete`` is the highest offset of a
    removed significant delete (an expired tombstone or a superseded barrier). Each is -1 if there is none. ``words``
    counts the segment's rows in `Removals.bitmaps`.
    """

    superseded: int = 0
    expired: int = 0
    unkeyed: int = 0
    superseded_octets: int = 0
    expired_octets: int = 0
    unkeyed_octets: int = 0
    first: int = -1
    last: int = -1
    last_delete: int = -1
    words: int = 0

    @property
    def records(self) -> int:
        """The total number of records."""
        return self.superseded + self.expired + self.unkeyed

    @property
    def octets(self) -> int:
        """The total size in bytes."""
        return self.superseded_octets + self.expired_octets + self.unkeyed_octets


@dataclass(frozen=True)
class Removals:
    """The records that a clean removes. The rewrite takes them from here, and so removes exactly what was counted.

    Attributes:
        counts: The counts of each (partition, segment) that loses records.
        bitmaps: The ``removed`` offsets of each ``partition``, ``segment`` and ``word``, or None if nothing was read.
    """

    counts: Mapping[tuple[int, int], RemovalCounts] = field(default_factory=dict)
    bitmaps: DataFrame | None = None


def find_removals(
    log: TopicLog, winners: Winners, end: LogEnd, to: Mapping[int, int], segments: Mapping[int, Sequence[Segment]]
) -> tuple[Removals, dict[int, LakelogError]]:
    """Find what compaction would remove from the given segments, and return it with each unreadable partition's error.

    Args:
        end: the log end. The log is read at its version.
        to: the end of the cleanable range of each selected partition. Other partitions only lose expired tombstones.
        segments: the candidate segments of each partition.
    """
    bases = {index: [segment.base for segment in candidates] for index, candidates in segments.items() if candidates}
    if not bases:
        return Removals(), {}
    records = sum(segment.records for candidates in segments.values() for segment in candidates)
    parts: list[DataFrame] = []

    def count(chosen: Collection[int]) -> dict[tuple[int, int], RemovalCounts]:
        words = _select_removals(log, winners, end, to, {index: bases[index] for index in chosen})
        with tables.translate_errors(log.table), small_statement(log.spark, max(records, winners.words)):
            words = frames.checkpoint_lazily(words, ordered=False)
            counts = _sum_by_segment(words)
        parts.append(words.select("partition", "segment", "word", "removed"))
        return counts

    counts, errors = query_with_fallback(bases, count)
    bitmaps = reduce(lambda first, second: first.unionAll(second), parts) if parts else None
    return Removals(counts, bitmaps), errors


def _select_removals(
    log: TopicLog, winners: Winners, end: LogEnd, to: Mapping[int, int], chosen: Mapping[int, Sequence[int]]
) -> DataFrame:
    """Select the bitmaps of the chosen segments' removable records, each with the counts of `RemovalCounts`."""
    # Where tombstones only expire, Delta can skip the files before the first one.
    lowest = min(0 if index in to else winners.tombstone_counts[index]["first"] for index in chosen)
    stored = history.read_pinned(log.spark, log.table, end.version).filter(
        build_segment_filter(chosen) & F.col("control").isNull() & (F.col("offset") >= lowest)
    )
    stored = stored.withColumn("value", widen_column(F.col("value"), stored.schema["value"].dataType, log.types.value))
    records = stored.select(
        "partition",
        "segment",
        "offset",
        F.expr(WORD).alias("word"),
        F.col("key").isNull().alias("keyless"),
        log.rule.is_barrier().alias("barrier"),
        measure_record(log.types, F.col("headers")).alias("octets"),
    )
    below = F.col("offset") < build_lookup([to.get(index, -1) for index in range(log.partitions)], F.col("partition"))
    judged = records.join(hint_join(winners.bitmaps, winners.words), ["partition", "word"], "left").withColumns(
        {
            "superseded": below & ~F.col("keyless") & ~has_bit("latest"),
            "expired": has_bit("due"),
            "unkeyed": below & F.col("keyless"),
        }
    )
    return (
        judged.filter(" OR ".join(REASONS))
        .groupBy("partition", "segment", "word")
        .agg(
            collect_bits().alias("removed"),
            *[F.count_if(reason).alias(reason) for reason in REASONS],
            *[F.expr(f"sum(if({reason}, octets, 0)) AS {reason}_octets") for reason in REASONS],
            F.min("offset").alias("first"),
            F.max("offset").alias("last"),
            F.expr("max(if(expired OR (superseded AND barrier), offset, -1)) AS last_delete"),
        )
    )


def _sum_by_segment(words: DataFrame) -> dict[tuple[int, int], RemovalCounts]:
    totals = words.groupBy("partition", "segment").agg(
        *[F.expr(f"coalesce(sum({name}), 0) AS {name}") for name in SUMS],
        F.min("first").alias("first"),
        F.max("last").alias("last"),
        F.max("last_delete").alias("last_delete"),
        F.expr("count(*) AS words"),
    )
    names = [counted.name for counted in fields(RemovalCounts)]
    return {
        (row["partition"], row["segment"]): RemovalCounts(**{name: int(row[name]) for name in names})
        for row in totals.collect()
    }
