"""Derive segment sizes and timestamps from the log's control rows, without reading records."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from lakelog.errors import LakelogError
from lakelog.metadata.checkpoint import Checkpoint, read_checkpoints
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.tail import LogEnd
from lakelog.model.cleaning_policy import PartitionLog, Segment, compute_retention_start, decide
from lakelog.model.config import TopicConfig
from lakelog.model.names import format_sql_list
from lakelog.model.results import CleaningStatus
from lakelog.model.segments import OffsetAssignment
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache
from lakelog.storage.reader import TableReader

# The keys in the commit cache of the segments, as their batch rows describe them, and of the cleaner's checkpoints.
APPENDED_SEGMENTS = "appended segments"
CHECKPOINTS = "checkpoints"


@dataclass(frozen=True)
class SegmentLayout:
    """The segments and cleaner checkpoint of each partition."""

    logs: dict[int, PartitionLog]
    checkpoints: dict[int, Checkpoint]


def read(log: TopicLog, end: LogEnd) -> SegmentLayout:
    """Read the segments at the version of ``end``."""
    bronze = open_log(log, end.version)
    return assemble(_read_appended_segments(bronze, end, end.tails)[0], read_checkpoints(bronze), end)


def read_with_count(bronze: TableReader, end: LogEnd) -> tuple[SegmentLayout, int]:
    """Read the segments, and the number of records in them, from a table pinned at the version of ``end``."""
    appended, batch_rows = _read_appended_segments(bronze, end, end.tails)
    # Alone in a query, this count is answered from the files' statistics.
    (stored,) = bronze.select("SELECT count(*) AS total FROM t WHERE `partition` >= 0 AND segment >= 0")
    return assemble(appended, read_checkpoints(bronze), end), stored["total"] - batch_rows


def read_available(log: TopicLog, end: LogEnd) -> tuple[SegmentLayout, dict[int, LakelogError]]:
    """Like `read`, but return an error and no segments for each partition that has an unreadable file."""
    bronze = open_log(log, end.version)

    def read_appended(partitions: Collection[int]) -> dict[int, list[Segment]]:
        key = APPENDED_SEGMENTS if len(partitions) == log.partitions else (APPENDED_SEGMENTS, *partitions)
        return commit_cache.recall_in_run(
            log.table, end.version, key, lambda: _read_appended_segments(bronze, end, partitions)[0]
        )

    appended, errors = query_with_fallback(end.tails, read_appended)
    checkpoints = commit_cache.recall_in_run(
        log.table, end.version, CHECKPOINTS, lambda: read_checkpoints(bronze), lasting=True
    )
    return assemble(appended, checkpoints, end), errors


def add_batch(
    appended: Mapping[int, Sequence[Segment]], assignments: Mapping[int, OffsetAssignment], *, now: int
) -> dict[int, list[Segment]] | None:
    """Return the segments as `_read_appended_segments` would after one more append, or None if only it can tell."""
    after = {index: list(listed) for index, listed in appended.items()}
    for index, placed in assignments.items():
        listed = after.setdefault(index, [])
        first_ms = None if placed.undated else placed.first_ms
        segment = Segment(
            placed.segment,
            placed.end,
            placed.records,
            placed.octets,
            first_ms,
            placed.largest_ms,
            opened_ms=now,
            appended_ms=now,
        )
        if listed and listed[-1].base >= placed.segment:
            last = listed.pop()
            if last.base > placed.segment or last.first_ms is None:
                return None
            segment = replace(
                segment,
                records=last.records + placed.records,
                first_ms=last.first_ms,
                largest_ms=max(last.largest_ms, placed.largest_ms),
                opened_ms=None if last.opened_ms is None else min(last.opened_ms, now),
                appended_ms=max(last.appended_ms or now, now),
            )
        listed.append(segment)
    return after


def query_with_fallback[Key, Value](
    partitions: Collection[int], query: Callable[[Collection[int]], dict[Key, Value]]
) -> tuple[dict[Key, Value], dict[int, LakelogError]]:
    """Run ``query`` on all partitions, or on each one separately if that fails. Return the results and the errors."""
    try:
        return query(partitions), {}
    except LakelogError as error:
        if len(partitions) == 1:
            return {}, dict.fromkeys(partitions, error)
    results = dict[Key, Value]()
    errors = dict[int, LakelogError]()
    for index in sorted(partitions):
        try:
            results |= query([index])
        except LakelogError as error:
            errors[index] = error
    return results, errors


def assemble(
    appended: Mapping[int, Sequence[Segment]], stored: Mapping[int, tuple[int, Checkpoint]], end: LogEnd
) -> SegmentLayout:
    """Combine the segments as appended with the newest (epoch, checkpoint) of each partition."""
    logs = {}
    effective = {}
    for index, tail in sorted(end.tails.items()):
        epoch, checkpoint = stored.get(index, (tail.epoch, Checkpoint.initial(tail.state.start)))
        # Everything appended after a restore is dirty, regardless of the checkpoint.
        checkpoint = replace(
            checkpoint, dirty=min([checkpoint.dirty, *(first for number, first in tail.state.epochs if number > epoch)])
        )
        # Sizes recorded before a restore no longer apply.
        cleaned_sizes = checkpoint.segments if epoch == tail.epoch else {}
        segments = []
        for segment in appended.get(index, []):
            if segment.end > segment.base:
                records, octets = cleaned_sizes.get(segment.base, (segment.records, segment.octets))
                segments.append(replace(segment, records=records, octets=octets))
        logs[index] = PartitionLog(index, tail.state.start, tail.end, tail.active, checkpoint.dirty, tuple(segments))
        effective[index] = checkpoint
    return SegmentLayout(logs, effective)


def _read_appended_segments(
    bronze: TableReader, end: LogEnd, partitions: Collection[int]
) -> tuple[dict[int, list[Segment]], int]:
    """Return each partition's segments as their batch rows describe them, and the number of those rows.

    Delta has no statistics of ``control``, but it counts the NULLs in ``timestamp``, which only control rows lack. So
    the files without a batch row are not opened.
    """
    selected = ">= 0" if len(partitions) == len(end.tails) else f"IN ({format_sql_list(partitions)})"
    rows = bronze.select(f"""
        SELECT `partition`, segment, count(*) AS batch_rows, max(batch_offset) + 1 AS end_offset,
               sum(records) AS records, max_by(size, batch_offset) AS size, max(largest_ms) AS largest_ms,
               min_by(first_ms, timed_offset) AS first_ms, min_by(undated, timed_offset) AS undated,
               min(append_ms) AS opened_ms, max(append_ms) AS appended_ms,
               count(CASE WHEN largest_ms IS NULL AND records > 0 THEN 1 END) AS without_largest
        FROM (
            SELECT `partition`, segment, `offset` AS batch_offset, unix_millis(appended_at) AS append_ms,
                   CASE WHEN get_json_object(control, '$.first') IS NOT NULL THEN `offset` END AS timed_offset,
                   CAST(get_json_object(control, '$.records') AS BIGINT) AS records,
                   CAST(get_json_object(control, '$.octets') AS BIGINT) AS size,
                   CAST(get_json_object(control, '$.first') AS BIGINT) AS first_ms,
                   CAST(get_json_object(control, '$.largest') AS BIGINT) AS largest_ms,
                   get_json_object(control, '$.undated') = 'true' AS undated
            FROM t WHERE `partition` {selected} AND segment >= 0 AND `timestamp` IS NULL AND control IS NOT NULL
        ) AS parsed GROUP BY `partition`, segment
    """)
    described = {(row["partition"], row["segment"]): row for row in rows}
    times = _read_largest_timestamps(bronze, {segment for segment, row in described.items() if row["without_largest"]})
    segments: dict[int, list[Segment]] = {}
    for (partition, base), row in sorted(described.items()):
        largest_ms = times.get((partition, base), row["largest_ms"]) or 0
        first_ms = None if row["undated"] else row["first_ms"]
        segment = Segment(
            base,
            row["end_offset"],
            row["records"] or 0,
            row["size"] or 0,
            first_ms,
            largest_ms,
            opened_ms=row["opened_ms"],
            appended_ms=row["appended_ms"],
        )
        segments.setdefault(partition, []).append(segment)
    return segments, sum(row["batch_rows"] for row in rows)


def _read_largest_timestamps(bronze: TableReader, segments: Collection[tuple[int, int]]) -> dict[tuple[int, int], int]:
    """Read the largest record time of segments whose batch rows, written by an older release, do not contain it."""
    if not segments:
        return {}
    rows = bronze.select(f"""
        SELECT `partition`, segment,
               max(coalesce(nullif(unix_millis(`timestamp`), -1), unix_millis(appended_at))) AS ms
        FROM t WHERE control IS NULL AND `partition` IN ({format_sql_list({partition for partition, _ in segments})})
          AND segment IN ({format_sql_list({base for _, base in segments})})
        GROUP BY `partition`, segment
    """)
    return {key: row["ms"] for row in rows if (key := (row["partition"], row["segment"])) in segments}


def build_cleaning_status(layout: SegmentLayout, config: TopicConfig, *, due: int, now: int) -> CleaningStatus:
    """Summarize the cleaner's pending work. ``due`` is the number of expired tombstones in silver."""
    # Without the policy ``compact`` nothing is ever dirty.
    decisions = [decide(log, config, now=now) for log in layout.logs.values()] if config.cleans_by("compact") else []
    written = [checkpoint for checkpoint in layout.checkpoints.values() if checkpoint.sequence]
    with_sizes = [
        checkpoint for checkpoint in written if checkpoint.before is not None and checkpoint.after is not None
    ]
    retained = {index: compute_retention_start(log, config, now=now) for index, log in layout.logs.items()}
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
