"""Advance the log start offset, for ``cleanup.policy=delete`` or on request (Kafka's DeleteRecords)."""

from __future__ import annotations

import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from lakelog.compaction import truncate
from lakelog.compaction.truncate import LogDependents
from lakelog.errors import Conflict, OffsetOutOfRange, Refused
from lakelog.log import state
from lakelog.metadata import segments
from lakelog.metadata.log_rows import any_of
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.cleaning_policy import PartitionLog, Segment, compute_retention_start
from lakelog.model.hints import command_hint
from lakelog.model.log_state import TRUNCATE, Intent
from lakelog.model.retry import Attempts
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables


@dataclass(frozen=True)
class RetentionPlan:
    """The planned log start offset of every partition, what blocks any of them, and their segments if read."""

    starts: dict[int, int]
    blocked: dict[int, list[str]]
    logs: Mapping[int, PartitionLog] = field(default_factory=dict)

    def list_deleted_segments(self, before: Mapping[int, int], starts: Mapping[int, int]) -> dict[int, list[Segment]]:
        """Return the segments of each partition that end between its old and new log start offsets."""
        return {
            index: [segment for segment in log.segments if before[index] < segment.end <= starts[index]]
            for index, log in self.logs.items()
        }


def plan_retention(log: TopicLog, end: LogEnd, dependents: LogDependents, *, now: int) -> RetentionPlan:
    """Plan the log start offsets that retention requires. Segments are read only under the ``delete`` policy."""
    starts = end.starts()
    if not log.config.cleans_by("delete"):
        return RetentionPlan(starts, {})
    # An unreadable partition has no segments here and is left unchanged. The cleaning plan reports its error.
    logs = segments.read_available(log, end)[0].logs
    planned = apply_blockers(
        log,
        end,
        {index: compute_retention_start(partition_log, log.config, now=now) for index, partition_log in logs.items()},
        dependents,
    )
    return replace(planned, logs=logs)


def apply_blockers(
    log: TopicLog, end: LogEnd, requested: Mapping[int, int], dependents: LogDependents
) -> RetentionPlan:
    """Accept the requested start offsets, except where a snapshot or consumer group still needs the records."""
    starts = end.starts()
    blocked = dict[int, list[str]]()
    for index, start in sorted(requested.items()):
        if start > end.tails[index].state.start:
            blockers = truncate.find_blockers(
                end.states(), end.ends(), {**end.starts(), index: start}, dependents, versioned=log.rule.versioned
            )
            if blockers:
                blocked[index] = blockers
            else:
                starts[index] = start
    return RetentionPlan(starts, blocked)


def advance_log_start(
    log: TopicLog, end: LogEnd, starts: Mapping[int, int], merged: Mapping[int, int], *, now: int
) -> int:
    """Set new log start offsets and remove all records below them, including leftovers from an earlier move.

    The first commit includes a truncation intent, so the next write finishes an interrupted removal.

    Args:
        end: the log end that ``starts`` is based on. The offsets are valid only for this state: after a restore, they
            may be past the log end or refer to different records.
        starts: the start offset of each partition. If none advances, only leftover records are removed.
        merged: the next offset to merge in each partition, read after ``end``.

    Returns:
        The number of records removed.

    Raises:
        Conflict: the log state changed since ``end``, unmerged records would be removed, or every attempt hit a
            commit conflict. The message states whether the start offsets were changed.
    """
    if any(start > merged[index] for index, start in starts.items()):
        raise Conflict(
            f"{log.name}: the range to delete contains new records that are not merged yet.",
            effect="Nothing was changed.",
            fix="Try again.",
        )
    state.require_writable(log, end)
    if starts == end.starts():
        return truncate.remove_below(log, end, uuid.uuid4().hex)
    intent = Intent(TRUNCATE, uuid.uuid4().hex)
    known = end
    attempts = Attempts(log.name, "could not move the log start offset", effect="Nothing was changed.")
    while attempts.start_next():
        if attempts.is_retry:
            known = read_log_end(log, pin=True)
            if any(
                tail.state != end.tails[index].state
                for index, tail in known.tails.items()
                if starts[index] > end.tails[index].state.start
            ):
                raise Conflict(
                    f"{log.name}: another writer changed the log state.",
                    effect="Nothing was changed.",
                    fix="Try again.",
                )
            state.require_writable(log, known)
        states = {index: tail.state.truncate_below(starts[index], intent) for index, tail in known.tails.items()}
        changed = state.change_state(log, known, states, "intent", now=now)
        known = read_log_end(log, pin=True)
        # The commit may have succeeded although its response was lost, and another writer may have finished the work.
        if changed or all(
            current in (states[index], states[index].next(current.batch, intent=None))
            for index, current in known.states().items()
        ):
            return truncate.finish(log, known, intent, now=now)


def count_records_below(log: TopicLog, partition: int, start: int) -> int:
    """Count a partition's records below an offset."""
    return _count_below_starts(log, {partition: start})


def _count_below_starts(log: TopicLog, starts: Mapping[int, int]) -> int:
    if not starts:
        return 0
    below = [
        (F.col("partition") == index) & F.col("segment").between(0, start) & (F.col("offset") < start)
        for index, start in starts.items()
    ]
    with tables.translate_errors(log.table):
        return tables.read(log.spark, log.table).filter(any_of(below) & F.col("control").isNull()).count()


def require_deletable(log: TopicLog, end: LogEnd, dependents: LogDependents, partition: int, offset: int) -> int:
    """Validate a `delete_records` request and return the new log start offset.

    See `Topic.delete_records` for the errors.
    """
    if not log.config.policy("delete"):
        policy = log.config.text("cleanup.policy")
        raise Refused(
            f"{log.name}: cannot delete records with cleanup.policy={policy}.",
            effect="Nothing was changed.",
            fix="Set cleanup.policy=compact,delete, or truncate to a snapshot.",
            name="POLICY_VIOLATION",
            expected="delete",
            actual=policy,
        )
    tail = end.tails[partition]
    if not -1 <= offset <= tail.end:
        raise OffsetOutOfRange(
            f"{log.name}: offset {offset} of partition {partition} is outside the log [{tail.state.start},"
            f" {tail.end}].",
            effect="Nothing was changed.",
            fix="Use an offset in that range, or -1 for the end.",
            expected=tail.end,
            actual=offset,
        )
    requested = tail.end if offset == -1 else offset
    blocked = apply_blockers(log, end, {partition: requested}, dependents).blocked.get(partition)
    if blocked:
        forget = command_hint("forget()", "commit", log.name, "GROUP", forget=True)
        delete = command_hint("delete_snapshot()", "snapshot delete", log.name, "NAME")
        raise Refused(
            f"{log.name}: the log is still needed below offset {requested} of partition {partition}:"
            f" {'; '.join(blocked)}.",
            effect="Nothing was changed.",
            fix=f"Wait for the groups to catch up, unregister them with {forget}, or delete the snapshots with"
            f" {delete}.",
            name="LOG_HELD",
            expected=tail.state.start,
            actual=requested,
            blockers=blocked,
        )
    return max(requested, tail.state.start)
