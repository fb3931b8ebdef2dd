"""Plan log compaction and execute the plan, one commit per step.

1. Record in the log state which offsets may be missing (``cleaned`` and ``deletes_from``).
2. Save the versions of deleted rows (`deleted_versions`), and rewrite the segments, in groups.
3. Expire silver's tombstones and set delete horizons.
4. Advance the checkpoint.

The partition stays dirty until the last step, so the next clean repeats an interrupted one. Readers get correct
results after an interruption at any step.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks import deleted_versions, revivals
from lakelog.compaction import rewrite, version_retention, winners
from lakelog.compaction.cleaning_plan import CleaningPlan, zero_failed_counts
from lakelog.compaction.removals import RemovalCounts, Removals, find_removals
from lakelog.compaction.tombstones import TombstoneUpdate
from lakelog.errors import TABLE_LOCKED, Conflict, LakelogError
from lakelog.log import guard, state
from lakelog.metadata import segments
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.log_rows import build_control_frame
from lakelog.metadata.progress import Progress, read_progress
from lakelog.metadata.segments import SegmentLayout
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.cleaning_policy import (
    ERROR,
    Decision,
    PartitionLog,
    Segment,
    apply_byte_limit,
    decide,
)
from lakelog.model.retry import Attempts, retry_on_conflict
from lakelog.model.topic_log import TopicLog
from lakelog.storage.lock import get_lock_path

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Maximum record bytes and segments (one file each) per commit. On a local disk this bounds how long writers wait.
MAX_COMMIT_BYTES = 64 << 20
MAX_COMMIT_SEGMENTS = 200
# On other storage no writer waits, and a commit should have enough files to keep a cluster busy.
MAX_UNLOCKED_COMMIT_BYTES = 64 << 30


def plan(
    log: TopicLog,
    end: LogEnd,
    rows: DataFrame,
    merged: Mapping[int, int],
    *,
    starts: Mapping[int, int] | None = None,
    live_keys: Mapping[int, int] | None = None,
    force: bool,
    max_bytes: int | None,
    now: int,
) -> CleaningPlan:
    """Plan a clean without writing. Unreadable partitions are skipped and reported in `CleaningPlan.errors`.

    Args:
        rows: the latest table, from `winners`.
        merged: the next offset to merge in each partition. Segments with unmerged records are skipped.
        starts: the log start offsets after retention, if it has not been applied yet.
        live_keys: the number of live keys in each partition, if the clean may be postponed; see `decide`.
        max_bytes: the limit on dirty bytes; see `apply_byte_limit`.

    Cost: two metadata queries, one scan of silver's offsets and flags, and one of the candidate segments. If a file
    is unreadable, the log's reads are repeated for each partition.
    """
    layout, errors = segments.read_available(log, end)
    if starts:
        layout = replace(
            layout,
            logs={index: replace(partition_log, start=starts[index]) for index, partition_log in layout.logs.items()},
        )
    decisions = {
        index: decide(partition_log, log.config, now=now, force=force, live_keys=(live_keys or {}).get(index))
        for index, partition_log in layout.logs.items()
    }
    decisions = _limit_to_merged(_skip_unreadable(decisions, errors), layout, merged)
    if max_bytes is not None:
        decisions = apply_byte_limit(decisions, layout.logs, max_bytes)
    clean_to = {index: decision.to for index, decision in decisions.items() if decision.selected}
    tombstone_counts: dict[int, dict[str, int]] = {}
    removals = Removals()
    withheld: Mapping[int, Sequence[int]] | None = {}
    late: Mapping[int, Sequence[int]] | None = {}
    if log.config.cleans_by("compact"):
        version_retention_ms = log.config.number("tombstone.version.retention.ms")
        latest = winners.scan_winners(rows, clean_to, log.partitions, now=now, forget_ms=version_retention_ms)
        tombstone_counts = latest.tombstone_counts
        dirty = {index: clean_to.get(index, decision.first_dirty) for index, decision in decisions.items()}
        if (
            version_retention_ms == 0
            and log.rule.versioned
            and any(counts["expired"] for counts in tombstone_counts.values())
        ):
            expired = version_retention.read_expired_tombstones(log, now=now)
            late = version_retention.find_versions_to_keep(log, end, dirty, expired)
        if any(counts["forgotten"] for counts in tombstone_counts.values()):
            expired = version_retention.read_expired_versions(log, now=now, forget_ms=version_retention_ms)
            withheld = version_retention.find_versions_to_keep(log, end, dirty, expired)
            for index, counts in tombstone_counts.items():
                counts["forgotten"] = (
                    0 if withheld is None else max(0, counts["forgotten"] - len(withheld.get(index, ())))
                )
        candidates = {
            index: [
                segment
                for segment in _select_candidates(partition_log, clean_to.get(index), tombstone_counts.get(index))
                if segment.end <= merged[index]
            ]
            for index, partition_log in layout.logs.items()
        }
        removals, scan_errors = find_removals(log, latest, end, clean_to, candidates)
        errors |= scan_errors
    return CleaningPlan(
        end,
        layout,
        _skip_unreadable(decisions, errors),
        removals,
        zero_failed_counts(tombstone_counts, errors),
        now,
        withheld,
        late,
        merged,
        errors,
    )


def _skip_unreadable(decisions: Mapping[int, Decision], errors: Mapping[int, LakelogError]) -> dict[int, Decision]:
    """Deselect the partitions that could not be read."""
    return {
        index: replace(decision, selected=False, reason=ERROR) if index in errors else decision
        for index, decision in decisions.items()
    }


def _limit_to_merged(
    decisions: Mapping[int, Decision], layout: SegmentLayout, merged: Mapping[int, int]
) -> dict[int, Decision]:
    """End each cleanable range before the first segment that has unmerged records."""
    limited = dict(decisions)
    for index, decision in decisions.items():
        first_unmerged = min(
            (segment.base for segment in layout.logs[index].closed if segment.end > merged[index]), default=decision.to
        )
        if decision.selected and first_unmerged < decision.to:
            limited[index] = replace(decision, to=max(decision.first_dirty, first_unmerged))
    return limited


def _select_candidates(log: PartitionLog, to: int | None, tombstone_counts: Mapping[str, int] | None) -> list[Segment]:
    """Return the closed segments that are in the cleanable range or may contain expired tombstones."""
    first, last = (tombstone_counts["first"], tombstone_counts["last"]) if tombstone_counts else (-1, -1)
    return [
        segment
        for segment in log.closed
        if segment.records
        and ((to is not None and segment.base < to) or (last >= 0 and segment.base <= last and first < segment.end))
    ]


def execute(
    log: TopicLog, planned: CleaningPlan, require_rule: Callable[[], None]
) -> tuple[CleaningPlan, dict[int, LakelogError]]:
    """Execute a plan. A failure in one partition does not stop the others.

    Args:
        require_rule: raises if the ordering rule has changed since planning. If records will be removed, it is called
            before any write, and again after the log is marked as cleaned, which blocks rule changes and rebuilds.

    Returns:
        The part of the plan that was executed, and the error of each partition that failed.

    Raises:
        Conflict: the log state or the ordering rule changed concurrently. No records were removed.
    """
    errors = dict(planned.errors)
    rewritten: set[tuple[int, int]] = set()
    if planned.drops:
        require_rule()
    end = _mark_cleaned(log, planned)
    if planned.drops:
        require_rule()
        revivals.prepare_removal(log, planned.end, planned.to)
    for group in _plan_commits(log, planned):
        readable = [(index, segment) for index, segment in group if index not in errors]
        failed, end = _rewrite_group(log, planned, end, readable)
        rewritten.update((index, segment.base) for index, segment in readable if index not in failed)
        errors |= failed
    executed = _write_tombstones(log, planned, errors)
    if not _write_checkpoints(log, planned, errors, end):
        _write_checkpoints(log, planned, errors, read_log_end(log))
    return executed.restrict_to_executed(rewritten, errors), errors


def _plan_commits(log: TopicLog, planned: CleaningPlan) -> list[list[tuple[int, Segment]]]:
    """Group the segments to rewrite into commits, which are small only if other writers wait for them."""
    if not planned.drops:
        return []
    is_locked = get_lock_path(log.spark, log.table) or get_lock_path(None, log.table)
    return rewrite.plan_commits(
        planned.segments_to_rewrite,
        planned.removals,
        max_bytes=MAX_COMMIT_BYTES if is_locked else MAX_UNLOCKED_COMMIT_BYTES,
        max_segments=MAX_COMMIT_SEGMENTS,
    )


def _rewrite_group(
    log: TopicLog, planned: CleaningPlan, end: LogEnd, group: Sequence[tuple[int, Segment]]
) -> tuple[dict[int, LakelogError], LogEnd]:
    """Rewrite a group of segments in one commit. If that fails, retry with one commit per partition.

    Returns:
        The errors by partition, and the updated log end.
    """
    errors: dict[int, LakelogError] = {}
    if not group:
        return errors, end
    try:
        return errors, _advance_version(end, rewrite.rewrite(log, planned.removals, end, group))
    except LakelogError as error:
        partitions = sorted({index for index, _ in group})
        if len(partitions) == 1 or error.name == TABLE_LOCKED:
            return dict.fromkeys(partitions, error), end
        for partition in partitions:
            failed, end = _rewrite_group(
                log, planned, end, [(index, segment) for index, segment in group if index == partition]
            )
            errors |= failed
    return errors, end


def _advance_version(end: LogEnd, version: int) -> LogEnd:
    """Advance ``end`` to this clean's commit, which moves no offsets, unless another commit came in between."""
    return replace(end, version=version, batch=None, file=None) if version == end.version + 1 else end


def _mark_cleaned(log: TopicLog, planned: CleaningPlan) -> LogEnd:
    """Record in the log state which offsets are about to be removed. Return the log end as of that commit."""
    changed = Conflict(
        f"{log.name}: another writer changed the log state during the clean.",
        effect="Nothing was cleaned.",
        fix="Try again later.",
    )
    attempts = Attempts(log.name, error=changed)
    while attempts.start_next():
        end = read_log_end(log, pin=True, known=planned.end)
        state.require_writable(log, end)
        if any(_get_state_id(end, index) != _get_state_id(planned.end, index) for index in planned.end.tails):
            raise changed
        states = {}
        for index, tail in end.tails.items():
            last, deletes = _get_last_removed(planned.drops, index)
            cleaned = max(tail.state.cleaned, last + 1)
            deletes_from = max(tail.state.deletes_from, deletes + 1)
            if (cleaned, deletes_from) != (tail.state.cleaned, tail.state.deletes_from):
                batch = uuid.uuid4().hex
                states[index] = tail.state.next(batch, cleaned=cleaned, deletes_from=deletes_from, last_loss=batch)
        if not states:
            return end
        version = state.change_state(log, end, states, "clean", now=planned.now)
        if version is not None:
            tails = {index: replace(tail, state=states.get(index, tail.state)) for index, tail in end.tails.items()}
            return _advance_version(replace(end, tails=tails), version)


def _get_state_id(end: LogEnd, partition: int) -> tuple[int, int, str]:
    """Identify a partition's state. The epoch is not enough: a restore that keeps the log does not change it."""
    state = end.tails[partition].state
    return state.epoch, state.sequence, state.batch


def _get_last_removed(drops: Mapping[tuple[int, int], RemovalCounts], partition: int) -> tuple[int, int]:
    """Return the offsets of the last record and the last significant delete to remove. See `RemovalCounts`."""
    partition_drops = [dropped for (index, _), dropped in drops.items() if index == partition]
    return max((dropped.last for dropped in partition_drops), default=-1), max(
        (dropped.last_delete for dropped in partition_drops), default=-1
    )


def _write_tombstones(log: TopicLog, planned: CleaningPlan, errors: Mapping[int, LakelogError]) -> CleaningPlan:
    """Apply the plan to silver's tombstones. Return it without the deletions that a concurrent merge postponed."""
    if not any(planned.count(name) for name in ("expired", "stamped", "forgotten")):
        return planned
    stamp = {index: to for index, to in planned.to.items() if index not in errors}
    expire = {
        index: counts["last"] + 1
        for index, counts in planned.figures.items()
        if counts["expired"] and index not in errors
    }
    config = log.config
    tombstones = TombstoneUpdate(
        stamp,
        expire,
        config.number("delete.retention.ms"),
        config.number("tombstone.version.retention.ms"),
        planned.now,
        failed=sorted(errors),
    )
    deletes_immediately = log.rule.versioned and tombstones.version_retention_ms == 0 and planned.count("expired")

    def write() -> CleaningPlan:
        # A merge since planning may have seen late records of deleted keys. Keep the versions until the next clean.
        known = read_progress(log) if planned.count("forgotten") or deletes_immediately else None
        as_planned = known is None or known.next == dict(planned.merged)
        withheld, late = (planned.withheld, planned.late) if as_planned else (None, None)
        replace(tombstones, withheld=withheld, late=late, known=known).write(log)
        if as_planned:
            return planned
        figures = {index: {**counts, "forgotten": 0} for index, counts in planned.figures.items()}
        return replace(planned, figures=figures)

    executed = retry_on_conflict(log.name, write)
    if log.rule.barriers and (executed.count("forgotten") or deletes_immediately):
        deleted_versions.drop_forgotten(log)
    return executed


def _write_checkpoints(log: TopicLog, planned: CleaningPlan, errors: Mapping[int, LakelogError], end: LogEnd) -> bool:
    """Record the new first dirty offsets and segment sizes. Skip partitions that are unchanged or in a new epoch.

    Return False, without writing, if the log state no longer matches ``end``.
    """
    rows = []
    for index, decision in sorted(planned.decisions.items()):
        checkpoint = planned.held.checkpoints[index]
        partition_log = planned.held.logs[index]
        dirty = decision.to if decision.selected else decision.first_dirty
        sizes = {closed.base: (closed.records, closed.octets) for closed in partition_log.closed if closed.end <= dirty}
        for segment in partition_log.segments:
            if dropped := planned.drops.get((index, segment.base)):
                sizes[segment.base] = (segment.records - dropped.records, segment.octets - dropped.octets)
        if (
            index in errors
            or (dirty, sizes) == (checkpoint.dirty, dict(checkpoint.segments))
            or end.tails[index].epoch != planned.end.tails[index].epoch
        ):
            continue
        before = sum(retained.octets for retained in partition_log.segments if retained.end > partition_log.start)
        after = before - sum(dropped.octets for (partition, _), dropped in planned.drops.items() if partition == index)
        checkpoint = checkpoint.next(dirty, planned.now, sizes, before=before, after=after)
        rows.append(checkpoint.to_row(index, end.tails[index].epoch, log.uuid, uuid.uuid4().hex))
    if not rows:
        return True
    metadata = build_metadata("clean", id=uuid.uuid4().hex, checked=end.version, ends=end.ends())
    frame = build_control_frame(log.spark, log.types, rows, planned.now)
    known = {row[0]: end.tails[row[0]] for row in rows}
    return (
        guard.insert(log, frame, known, None, now=planned.now, count=len(rows), user_metadata=metadata, of_state=True)
        is not None
    )


def load_winners(log: TopicLog, merge_progress: Progress, end: LogEnd, *, ahead: bool) -> DataFrame:
    """Read the latest table for the cleaner. With ``ahead``, simulate a merge up to the log end first."""
    if ahead:
        return winners.simulate_winners(log, merge_progress, end.ends(), end.version)
    return winners.read_winners(log, merge_progress)
