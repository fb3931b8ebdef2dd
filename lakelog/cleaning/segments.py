"""Derive segment sizes and timestamps from the log's control rows, without reading records."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from lakelog.cleaning.checkpoint import Checkpoint, checkpoints, of_control
from lakelog.cleaning.plan import PartitionLog, Segment, decide, retained_from
from lakelog.delta import frames, past, tables
from lakelog.delta.statement import interpreted
from lakelog.errors import LakelogError
from lakelog.log.rows import CLEANER_SEGMENT
from lakelog.log.tail import LogEnd
from lakelog.model.config import TopicConfig
from lakelog.model.topic_log import TopicLog
from lakelog.status_results import CleaningStatus

Place = TypeVar("Place")
Look = TypeVar("Look")


@dataclass(frozen=True)
class Segments:
    """The segments and cleaner checkpoint of each partition."""

    logs: dict[int, PartitionLog]
    checkpoints: dict[int, Checkpoint]


def read(log: TopicLog, end: LogEnd) -> Segments:
    """Read the segments at the version of ``end``.

    Cost: two small Spark jobs over control rows. Segments written by older lakelog versions have no largest
    timestamp, so their records' timestamps are scanned.
    """
    return assembled(_by_batches(log, end, end.tails), checkpoints(log, end.version), end)


def read_each(log: TopicLog, end: LogEnd) -> tuple[Segments, dict[int, LakelogError]]:
    """Like `read`, but return an error and no segments for each partition that has an unreadable file."""
    appended, errors = by_partition(end.tails, lambda chosen: _by_batches(log, end, chosen))
    return assembled(appended, checkpoints(log, end.version), end), errors


def by_partition(
    partitions: Collection[int], query: Callable[[Collection[int]], dict[Place, Look]]
) -> tuple[dict[Place, Look], dict[int, LakelogError]]:
    """Run ``query`` on all partitions, or on each one separately if that fails. Return the results and the errors."""
    try:
        return query(partitions), {}
    except LakelogError as error:
        if len(partitions) == 1:
            return {}, dict.fromkeys(partitions, error)
    results, errors = dict[Place, Look](), dict[int, LakelogError]()
    for index in sorted(partitions):
        try:
            results |= query([index])
        except LakelogError as error:
            errors[index] = error
    return results, errors


def assembled(
    appended: Mapping[int, Sequence[Segment]], stored: Mapping[int, tuple[int, Checkpoint]], end: LogEnd
) -> Segments:
    """Combine the segments as appended with the newest (epoch, checkpoint) of each partition."""
    logs, effective = {}, {}
    for index, tail in sorted(end.tails.items()):
        epoch, checkpoint = stored.get(index, (tail.epoch, Checkpoint.none(tail.state.start)))
        # Everything appended after a restore is dirty, regardless of the checkpoint.
        checkpoint = replace(
            checkpoint, dirty=min([checkpoint.dirty, *(first for number, first in tail.state.epochs if number > epoch)])
        )
        # Sizes recorded before a restore no longer apply.
        cleaned_sizes = checkpoint.segments if epoch == tail.epoch else {}
        segments = [
            Segment(
                segment.base,
                segment.end,
                *cleaned_sizes.get(segment.base, (segment.records, segment.octets)),
                segment.first_ms,
                segment.largest_ms,
            )
            for segment in appended.get(index, [])
            if segment.end > segment.base
        ]
        logs[index] = PartitionLog(index, tail.state.start, tail.end, tail.active, checkpoint.dirty, tuple(segments))
        effective[index] = checkpoint
    return Segments(logs, effective)


def _by_batches(log: TopicLog, end: LogEnd, chosen: Collection[int]) -> dict[int, list[Segment]]:
    """Read the chosen partitions' segments as they were appended, ignoring compaction."""
    from pyspark.sql import functions as F

    rows = past.pinned(log.spark, log.table, end.version)
    in_partitions = (
        F.col("partition") >= 0 if len(chosen) == len(end.tails) else F.col("partition").isin(sorted(chosen))
    )
    rows = rows.filter(in_partitions & (F.col("segment") >= 0) & F.col("control").isNotNull())
    batches = rows.select(
        "partition",
        "segment",
        "offset",
        *[
            F.get_json_object("control", f"$.{name}").cast("bigint").alias(name)
            for name in ("records", "octets", "first", "largest")
        ],
        F.coalesce(F.get_json_object("control", "$.undated") == "true", F.lit(False)).alias("undated"),
    )
    first = F.when(F.col("first").isNotNull(), F.col("offset"))
    by_segment = batches.groupBy("partition", "segment").agg(
        (F.max("offset") + 1).alias("end"),
        F.coalesce(F.sum("records"), F.lit(0)).alias("records"),
        F.max_by("octets", "offset").alias("octets"),
        F.min_by("first", first).alias("first"),
        F.min_by("undated", first).alias("undated"),
        F.max("largest").alias("largest"),
        F.count_if(F.col("largest").isNull() & (F.col("records") > 0)).alias("unknown"),
    )
    with tables.door(log.table), interpreted(log.spark):
        collected = by_segment.orderBy("partition", "segment").collect()
    missing = [(row["partition"], row["segment"]) for row in collected if row["unknown"]]
    times = _largest_times(log, end.version, missing) if missing else {}
    segments: dict[int, list[Segment]] = {}
    for row in collected:
        largest = times.get((row["partition"], row["segment"]), row["largest"])
        first_ms = None if row["undated"] else row["first"]
        segment = Segment(row["segment"], row["end"], row["records"], row["octets"] or 0, first_ms, largest or 0)
        segments.setdefault(row["partition"], []).append(segment)
    return segments


def _largest_times(log: TopicLog, at: int, segments: list[tuple[int, int]]) -> dict[tuple[int, int], int]:
    """Scan the given (partition, segment) pairs for their largest timestamps, in milliseconds."""
    from pyspark.sql import functions as F

    limits = frames.small_frame(log.spark, "partition INT, segment BIGINT", segments)
    rows = (
        past.pinned(log.spark, log.table, at)
        .filter(F.col("control").isNull())
        .join(F.broadcast(limits), ["partition", "segment"])
    )
    time = F.when(F.unix_millis("timestamp") == -1, F.unix_millis("appended_at")).otherwise(F.unix_millis("timestamp"))
    with tables.door(log.table):
        collected = rows.groupBy("partition", "segment").agg(F.max(time).alias("largest")).collect()
    return {(row["partition"], row["segment"]): row["largest"] for row in collected}


def of_control_rows(rows: Iterable[tuple[int, int, int, int, str]], end: LogEnd) -> Segments:
    """Like `read`, but from collected control rows: (partition, segment, offset, epoch, control).

    If an older lakelog version recorded no largest timestamp, the first record's is used.
    """
    batches: dict[tuple[int, int], list[tuple[int, dict[str, Any]]]] = {}
    newest_checkpoints: dict[int, tuple[int, int, str]] = {}
    for partition, segment, offset, epoch, control in rows:
        if segment >= 0:
            batches.setdefault((partition, segment), []).append((offset, json.loads(control)))
        elif segment == CLEANER_SEGMENT and offset < newest_checkpoints.get(partition, (0,))[0]:
            newest_checkpoints[partition] = (offset, epoch, control)
    appended: dict[int, list[Segment]] = {}
    for (partition, base), batch_rows in sorted(batches.items()):
        ordered = [content for _, content in sorted(batch_rows, key=lambda batch: batch[0])]
        first = next((batch for batch in ordered if batch.get("first") is not None), {})
        largest = max((batch.get("largest") or 0 for batch in ordered), default=0) or first.get("first") or 0
        first_ms = None if str(first.get("undated", False)).lower() == "true" else first.get("first")
        size = ordered[-1].get("octets") or 0
        records = sum(batch.get("records") or 0 for batch in ordered)
        appended.setdefault(partition, []).append(
            Segment(base, max(offset for offset, _ in batch_rows) + 1, records, size, first_ms, largest)
        )
    return assembled(
        appended, {index: (epoch, of_control(text)) for index, (_, epoch, text) in newest_checkpoints.items()}, end
    )


def cleaning_status(layout: Segments, config: TopicConfig, *, due: int, now: int) -> CleaningStatus:
    """Summarize the cleaner's pending work. ``due`` is the number of expired tombstones in silver."""
    # Without the policy ``compact`` nothing is ever dirty.
    decisions = [decide(log, config, now=now) for log in layout.logs.values()] if config.policy("compact") else []
    written = [checkpoint for checkpoint in layout.checkpoints.values() if checkpoint.sequence]
    with_sizes = [
        checkpoint for checkpoint in written if checkpoint.before is not None and checkpoint.after is not None
    ]
    retained = {index: retained_from(log, config, now=now) for index, log in layout.logs.items()}
    return CleaningStatus(
        sum(segment.octets for log in layout.logs.values() for segment in log.segments if segment.end > log.start),
        round(max((decision.dirty_ratio for decision in decisions), default=0.0), 6),
        max((decision.delay_ms for decision in decisions), default=0),
        due,
        now - max(checkpoint.at for checkpoint in written) if written else None,
        sum(checkpoint.before or 0 for checkpoint in with_sizes) if with_sizes else None,
        sum(checkpoint.after or 0 for checkpoint in with_sizes) if with_sizes else None,
        sum(
            segment.octets
            for index, log in layout.logs.items()
            for segment in log.segments
            if log.start < segment.end <= retained[index]
        ),
    )
