"""Truncate the log below a snapshot, which then stands in for the removed records (KIP-630).

The log start offset moves in the commit that records the intent, so readers see either the old log or the new one.
The data is removed afterwards, an entire segment directory at a time if possible.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from lakelog.checks import revivals
from lakelog.errors import TABLE_LOCKED, Conflict, Damaged, OffsetOutOfRange, Refused, extend_message
from lakelog.log import state, truncation
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.positions import Registration
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model import positions
from lakelog.model.hints import command_hint, verify_hint
from lakelog.model.log_state import TRUNCATE, Intent, PartitionState
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import Truncated
from lakelog.model.retry import Attempts
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, history, tables

DependentsLoader = Callable[[], "LogDependents"]


@dataclass(frozen=True)
class LogDependents:
    """What depends on the log: the live snapshots, the named ones among them, and the active consumer groups."""

    snapshots: Sequence[SnapshotPosition]
    kept: Sequence[SnapshotPosition]
    readers: Sequence[Registration]


def compute_new_starts(states: Mapping[int, PartitionState], snapshot: SnapshotPosition) -> dict[int, int]:
    """Return the log start offsets after truncating to a snapshot. A start offset never moves back."""
    return {index: max(partition.start, snapshot.ends[index]) for index, partition in sorted(states.items())}


def find_blockers(
    states: Mapping[int, PartitionState],
    log_ends: Mapping[int, int],
    starts: Mapping[int, int],
    dependents: LogDependents,
    *,
    versioned: bool,
) -> list[str]:
    """Describe each consumer group and named snapshot that can use the log now, but could not from ``starts``.

    A consumer that diverged in a restore needs the log from the offset it must rewind to. Diverged snapshots do not
    block, nor do consumers and snapshots for which the log is already incomplete.
    """
    messages = []
    for reader in dependents.readers:
        offsets = {index: reader.position.offsets.get(index, 0) for index in states}
        results = {
            index: positions.check_position(
                partition, log_ends[index], offsets[index], reader.position.epoch, versioned=versioned
            )
            for index, partition in states.items()
        }
        needed = {
            index: offsets[index] if result.offset is None else result.offset for index, result in results.items()
        }
        blocked = next((index for index, offset in needed.items() if offset < starts[index]), None)
        if blocked is not None and all(result.answer != positions.SNAPSHOT for result in results.values()):
            rewind = "" if needed[blocked] == offsets[blocked] else f" and must rewind to {needed[blocked]}"
            messages.append(f"the group {reader.group} is at offset {offsets[blocked]} of partition {blocked}{rewind}")
    for snapshot in dependents.kept:
        affected = [index for index, end in starts.items() if snapshot.ends[index] < end]
        replayable = all(
            snapshot.ends[index] >= max(current.complete_from, current.deletes_from)
            for index, current in states.items()
        )
        if affected and replayable and positions.is_on_history(states, log_ends, snapshot):
            messages.append(
                f"{snapshot} needs the log from offset {snapshot.ends[affected[0]]} of partition {affected[0]}"
            )
    return messages


def require_covered(log: TopicLog, end: LogEnd, dependents: LogDependents) -> None:
    """Raise `Damaged` if the log already lacks records that no snapshot covers.

    As in Kafka, nothing more is deleted in that state. ``cleanup.policy=delete`` is exempt, since it removes records
    without a snapshot by design.
    """
    states = end.states()
    incomplete = next((partition for partition in states.values() if partition.needs_snapshot), None)
    if (
        incomplete is not None
        and not log.config.policy("delete")
        and not positions.find_covering_snapshots(states, end.ends(), dependents.snapshots)
    ):
        raise Damaged(
            f"{log.name}: {incomplete.missing_description}, and no snapshot holds them.",
            effect="Nothing was deleted.",
            fix=f"Check the latest table with {verify_hint(log.name)}, then take a snapshot.",
            expected=incomplete.origin,
            actual=incomplete.complete_from,
        )


def truncate(
    log: TopicLog, snapshot: SnapshotPosition, holders: DependentsLoader, *, dry_run: bool, now: int
) -> Truncated:
    """Advance each partition's log start offset to a snapshot's end offset, and remove the records below it.

    See `Topic.truncate` for the errors.

    Args:
        log: the topic's log, merged at least up to the snapshot.
        snapshot: a live snapshot.
        holders: reads the snapshots and consumer groups that depend on the log.

    Cost: scans the offsets below the new start and writes two small files per partition. Entire segments are dropped
    without being read; only files that span the new start are rewritten.
    """
    attempts = Attempts(log.name, "could not start the truncation", effect="Nothing was changed.")
    while attempts.start_next():
        end = read_log_end(log, pin=True)
        if not dry_run:
            state.require_writable(log, end)
        planned = _add_counts(log, end, _plan(log, end, snapshot, holders()))
        if dry_run or planned.from_offsets == planned.to_offsets:
            return planned if dry_run else replace(planned, dry_run=False)
        _raise_if_blocked(snapshot, planned)
        starts = planned.to_offsets
        merged = read_progress(log, from_rows=True).next
        if any(merged[index] < start for index, start in starts.items()):
            raise Conflict(
                f"{log.name}: another process rewound the latest table to before {snapshot}.",
                effect="Nothing was changed.",
                fix="Try again.",
            )
        intent = Intent(TRUNCATE, uuid.uuid4().hex, {"snapshot": str(snapshot)})
        states = {index: tail.state.truncate_below(starts[index], intent) for index, tail in end.tails.items()}
        if state.change_state(log, end, states, "intent", now=now):
            finish(log, read_log_end(log, pin=True), intent, now=now)
            return replace(planned, dry_run=False)


def require_truncatable(log: TopicLog, end: LogEnd, snapshot: SnapshotPosition, dependents: LogDependents) -> None:
    """Run the checks of `truncate` without any I/O."""
    _raise_if_blocked(snapshot, _plan(log, end, snapshot, dependents))


def _build_blocked_error(snapshot: SnapshotPosition, planned: Truncated) -> Refused:
    """Build the error for a blocked truncation, without the topic's name before it."""
    forget = command_hint("forget()", "commit", planned.topic, "GROUP", forget=True)
    delete = command_hint("delete_snapshot()", "snapshot delete", planned.topic, "NAME")
    return Refused(
        f"the log is still needed below {snapshot}: {'; '.join(planned.blockers)}.",
        effect="Nothing was changed.",
        fix=f"Wait for the groups to catch up, unregister them with {forget}, delete the snapshots with {delete}, or"
        " truncate to an older one.",
        name="LOG_HELD",
        expected=planned.from_offsets,
        actual=planned.to_offsets,
        blockers=planned.blockers,
    )


def _raise_if_blocked(snapshot: SnapshotPosition, planned: Truncated) -> None:
    if planned.blockers:
        error = _build_blocked_error(snapshot, planned)
        extend_message(error, before=f"{planned.topic}:")
        raise error


def _plan(log: TopicLog, end: LogEnd, snapshot: SnapshotPosition, dependents: LogDependents) -> Truncated:
    """Plan a truncation without any I/O, and so without the counts."""
    require_covered(log, end, dependents)
    if not positions.is_on_history(end.states(), end.ends(), snapshot):
        raise OffsetOutOfRange(
            f"{log.name}: {snapshot} contains records that a restore removed from the log.",
            effect="Nothing was changed.",
            fix="Truncate to a snapshot of the current log.",
            starts=end.starts(),
            ends=end.ends(),
            snapshot=dict(snapshot.ends),
        )
    starts = compute_new_starts(end.states(), snapshot)
    blocking = find_blockers(end.states(), end.ends(), starts, dependents, versioned=log.rule.versioned)
    planned = Truncated(log.name, str(snapshot.point), end.starts(), starts, 0, 0, 0, blocking, True)
    if not blocking:
        return planned
    return replace(planned, refusal=str(_build_blocked_error(snapshot, planned)))


def _add_counts(log: TopicLog, end: LogEnd, planned: Truncated) -> Truncated:
    parts = _find_segments_below(log, end, planned.to_offsets)
    return replace(
        planned,
        records=sum(part.records for part in parts),
        octets=sum(part.octets for part in parts),
        segments=sum(part.whole for part in parts),
    )


@dataclass(frozen=True)
class _SegmentPart:
    """The part of a segment below the new log start offset. Its size in bytes is estimated from its share of rows."""

    partition: int
    segment: int
    records: int
    octets: int
    whole: bool


def _find_segments_below(log: TopicLog, end: LogEnd, starts: Mapping[int, int]) -> list[_SegmentPart]:
    """Find the segments with rows below ``starts``, with one Spark job over their offsets."""
    moved = [index for index, tail in end.tails.items() if tail.end and starts[index] > tail.state.origin]
    if not moved:
        return []
    limits = frames.create_local_frame(
        log.spark, "l_partition INT, l_start BIGINT", [(index, starts[index]) for index in moved]
    )
    rows = history.read_pinned(log.spark, log.table, end.version).filter(
        F.col("partition").isin(moved) & (F.col("segment") >= 0)
    )
    rows = rows.filter(F.col("segment") < max(starts.values())).join(
        F.broadcast(limits), F.col("partition") == F.col("l_partition")
    )
    below = F.col("offset") < F.col("l_start")
    files = rows.groupBy("partition", "segment", "_metadata.file_path", "_metadata.file_size").agg(
        F.count(F.lit(1)).alias("rows"),
        F.count_if(below).alias("rows_below"),
        F.count_if(below & F.col("control").isNull()).alias("records"),
        F.max("offset").alias("last"),
    )
    share = F.col("file_size") * F.col("rows_below") / F.col("rows")
    parts = files.groupBy("partition", "segment").agg(
        F.sum("records").alias("records"),
        F.sum("rows_below").alias("below"),
        F.sum(share).cast("bigint").alias("octets"),
        F.max("last").alias("last"),
    )
    with tables.translate_errors(log.table):
        collected = parts.filter("below > 0").orderBy("partition", "segment").collect()
    # The batch row of a partition's last append must stay, because the log end is read from it.
    return [
        _SegmentPart(
            row["partition"],
            row["segment"],
            row["records"],
            row["octets"],
            row["last"] < starts[row["partition"]] and row["last"] < end.tails[row["partition"]].end - 1,
        )
        for row in collected
    ]


def finish(log: TopicLog, end: LogEnd, intent: Intent, *, now: int) -> int:
    """Finish a pending truncation and return the number of records removed. Idempotent.

    Retention and `delete_records` use the same intent; see `lakelog.compaction.retention`.
    """
    removed = remove_below(log, end, intent.id)
    state.complete_intent(log, intent, now=now)
    return removed


def remove_below(log: TopicLog, end: LogEnd, identity: str) -> int:
    """Remove the rows below the log start offsets, entire segments first. Return the record count. Idempotent."""
    revivals.prepare_removal(log, end, end.starts())
    attempts = Attempts(
        log.name,
        "the log start has moved, but the records below it could not be removed",
        "The next write will remove them.",
    )
    while attempts.start_next():
        if attempts.is_retry:
            end = read_log_end(log, pin=True)
        starts = end.starts()
        parts = _find_segments_below(log, end, starts)
        metadata = build_metadata("truncate", id=identity, checked=end.version, ends=end.ends())
        try:
            full_segments = [(part.partition, part.segment) for part in parts if part.whole]
            if full_segments and not truncation.drop_segments(log, end, full_segments, user_metadata=metadata):
                continue
            partial = {
                part.partition
                for part in parts
                if not part.whole and (part.records or starts[part.partition] < end.tails[part.partition].end)
            }
            if partial:
                truncation.delete_rows(log, _build_remainder_condition(end, sorted(partial)), user_metadata=metadata)
        except Conflict as error:
            if error.name == TABLE_LOCKED:
                raise Conflict(
                    f"{log.name}: the log start has moved, but the table lock timed out before the records below it"
                    " were removed. The next write will remove them.",
                    name=TABLE_LOCKED,
                ) from error
            continue
        return sum(part.records for part in parts)


def _build_remainder_condition(end: LogEnd, partitions: Sequence[int]) -> str:
    """Return a SQL condition for the rows below the log start offsets, except each partition's last batch row.

    The epoch limit protects records appended after a concurrent restore restarted the log at a lower offset.
    """
    conditions = [
        f"(partition = {index} AND segment < {end.tails[index].state.start} AND offset < {end.tails[index].state.start}"
        f" AND epoch <= {end.tails[index].state.epoch}"
        f" AND NOT (control IS NOT NULL AND offset = {end.tails[index].end - 1}))"
        for index in partitions
    ]
    return f"partition IN ({', '.join(map(str, partitions))}) AND segment >= 0 AND ({' OR '.join(conditions)})"
