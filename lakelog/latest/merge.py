"""The steps of a merge attempt: check the latest table against the log, compute the changes, and commit them."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from lakelog.errors import Damaged, Refused, VersionMismatch
from lakelog.latest import completeness, evolution, rebuild, upsert
from lakelog.latest.erasure import erased
from lakelog.log import bronze
from lakelog.log.state import require_complete_log, require_writable
from lakelog.metadata.progress import (
    COUNTS,
    LogPosition,
    Progress,
    format_new_epoch_advice,
    get_end_positions,
    read_progress,
    require_within_log,
)
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.hints import rebuild_hint, repair_hint
from lakelog.model.merge_steps import plan_step_ends
from lakelog.model.results import Merged
from lakelog.model.snapshot_id import find_common_end
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache

LOGGER = logging.getLogger("lakelog")


def format_incomplete_log_advice(log: TopicLog, state: Progress | None) -> str:
    """Build the advice for a rebuild that is impossible because records were removed from the log."""
    if state is None or state.rule == log.rule:
        return (
            f" If the latest table is damaged, run {repair_hint(log.name)}, which can also use snapshots and the"
            " deletes that the table remembers."
        )
    return (
        f" Configure the topic back to the rule {state.rule}. The latest table was built with it and needs no rebuild."
    )


@dataclass(frozen=True)
class MergeRange:
    """A merge's offset range, with the epoch and batch ID of the last record in each partition that advances."""

    start: Mapping[int, int]
    ends: Mapping[int, int]
    epochs: Mapping[int, int] = field(default_factory=dict)
    batches: Mapping[int, str | None] = field(default_factory=dict)

    @classmethod
    def of(cls, start: Mapping[int, int], positions: Mapping[int, LogPosition]) -> MergeRange:
        """Create the range from the ``start`` offsets to the given log positions."""
        moved = {index: position for index, position in sorted(positions.items()) if position.end > start[index]}
        return cls(
            dict(start),
            {index: position.end for index, position in positions.items()},
            {index: position.epoch for index, position in moved.items()},
            {index: position.batch for index, position in moved.items()},
        )


@dataclass(frozen=True)
class MergeOptions:
    """The options of a merge.

    Attributes:
        max_records: An approximate limit, rounded up to complete appends.
        rebuild: Rebuild the latest table from the entire log.
        expected_version: Merge only if the latest table is at this version.
        span: Merge exactly this range, or fail.
    """

    max_records: int | None = None
    rebuild: bool = False
    expected_version: int | None = None
    span: MergeRange | None = None


class StaleMerge(Exception):
    """The latest table changed after the merge read it. No records were merged, and the caller should plan again."""


@dataclass(frozen=True)
class MergePlan:
    """The pinned log end that a merge read, the offsets it merges up to, and its commit if there is any work."""

    end: LogEnd
    to_offsets: dict[int, int]
    pending: upsert.PendingCommit | None = None

    @property
    def winners(self) -> upsert.PendingChanges | None:
        """The changes for a quality gate to check, if any."""
        return None if self.pending is None else self.pending.winners


def plan_merge(
    log: TopicLog, options: MergeOptions, *, now: int, known: LogEnd | None, from_rows: bool = False
) -> MergePlan:
    """Compute a merge, reading the latest table's progress first and then the log at a pinned version.

    Nothing is written, except to update an outdated schema of the latest table, or to remove the erased rows that
    an unfinished or manual restore has brought back.

    Args:
        known: A cached log end.
        from_rows: Read the progress from the control rows instead of the commit metadata. Used after a failed attempt.

    Raises:
        StaleMerge: One of those writes came first.
        VersionMismatch: The latest table is not at the expected version.
        Refused: The latest table was built with a different ordering rule (RULE_CHANGED).
        LogIncomplete: A rebuild needs records that were removed.
        Damaged: The latest table is missing, belongs to another log, or has records that the log has lost. Or a
            file of either table could not be read.
        Conflict: The topic's types have changed, the schema update conflicted, or a multi-table operation is pending.
    """
    known_rows = rebuild.read_rebuild_baseline(log) if options.rebuild else None
    state = _read_progress_if_needed(log, options, from_rows)
    if state is not None and options.expected_version is not None and state.version != options.expected_version:
        raise VersionMismatch(
            f"{log.name}: the latest table is at version {state.version}, not the expected version"
            f" {options.expected_version}.",
            effect="Nothing was changed.",
            fix="Review its current state before retrying.",
            expected=options.expected_version,
            actual=state.version,
        )
    needs_rebuild = state is None or options.rebuild or (state.rule != log.rule and state.empty)
    if needs_rebuild and not options.rebuild:
        known_rows = rebuild.read_rebuild_baseline(log)
    # Read the log end after the progress. Otherwise a concurrent merge could move the progress past it.
    end = read_log_end(log, known=known, pin=True)
    require_writable(log, end)
    evolution.require_same_types(log)
    if state is None or needs_rebuild:
        require_complete_log(log, end, remedy=format_incomplete_log_advice(log, state))
        _require_span(log, options, MergeRange.of(end.starts(), get_end_positions(end)))
        LOGGER.debug("%s: rebuilding the latest table from the whole log", log.name)
        return _build_checked_plan(log, end, rebuild.prepare_rebuild(log, end, known_rows, now=now))
    require_rule(log, state)
    require_same_log(log, state, end)
    require_no_gap(log, state, end)
    if evolution.reconcile(log, evolution.validate_schema(log)):
        raise StaleMerge
    if state.has_open_restore and erased.purge_restored(log, f"version-{state.version}", now=now):
        raise StaleMerge
    if options.span is None:
        positions = _choose_end_positions(log, state, end, options.max_records)
    else:
        positions = _resolve_positions(log, state, end, options.span.ends)
        _require_span(log, options, MergeRange.of(state.next, positions))
    ends = {index: position.end for index, position in positions.items()}
    if ends == state.next:
        return MergePlan(end, ends)
    octets = end.estimate_bytes(state.next, ends)
    pending = upsert.prepare_upsert(log, state, positions, bronze_version=end.version, now=now, octets=octets)
    return _build_checked_plan(log, end, pending)


def _build_checked_plan(log: TopicLog, end: LogEnd, pending: upsert.PendingCommit) -> MergePlan:
    """Build the plan for a commit, provided that it has read every record of its range."""
    step = pending.step
    records = {index: counts["records"] for index, counts in step.counts.items()}
    completeness.require_all_records(log, end, starts=step.start, ends=step.ends, records=records)
    return MergePlan(end, step.ends, pending)


def commit_merge(log: TopicLog, plan: MergePlan) -> Merged:
    """Commit a planned merge, provided that the latest table's progress is still what the plan read.

    Raises:
        StaleMerge: Another merge, rebuild or restore committed first.
        Conflict: A concurrent commit changed the same buckets, or the table lock timed out.
        Damaged: The latest table has duplicates of a merged key.
    """
    if plan.pending is None:
        return Merged(log.name, None, plan.to_offsets, plan.to_offsets)
    version = plan.pending.commit()
    if version is None:
        raise StaleMerge
    if plan.winners is not None and not plan.winners.rebuild:
        commit_cache.inherit(log.silver, version)
    step = plan.pending.step
    log_ends = plan.end.ends()
    counts: dict[str, Any] = {count: step.total(count) for count in COUNTS}
    counts["remaining"] = sum(log_ends[index] - end for index, end in step.ends.items())
    counts |= {"late_after_delete_examples": step.late_after_delete, "advice": plan.pending.advice}
    return Merged(log.name, version, dict(sorted(step.start.items())), dict(sorted(step.ends.items())), **counts)


def _require_span(log: TopicLog, options: MergeOptions, actual: MergeRange) -> None:
    """Check that the merge covers exactly the offsets and records in ``options.span``, if that is set."""
    expected = options.span
    if expected is None or expected == actual:
        return
    difference = f"the merge now covers {dict(actual.start)} to {dict(actual.ends)}"
    if (expected.start, expected.ends) == (actual.start, actual.ends):
        difference = "the log has since been restored and has different records there"
    raise Refused(
        f"{log.name}: the run you are accepting checked offsets {dict(expected.start)} to {dict(expected.ends)}, but"
        f" {difference}.",
        effect="Nothing was changed.",
        fix="Merge again to validate the current records.",
        name="RUN_OUTDATED",
        expected=dict(expected.ends),
        actual=dict(actual.ends),
    )


def _resolve_positions(log: TopicLog, state: Progress, end: LogEnd, ends: Mapping[int, int]) -> dict[int, LogPosition]:
    """Resolve end offsets to log positions. An offset that is not a batch boundary resolves to the log end."""
    last = get_end_positions(end)
    start = state.next
    inside = {index: stop for index, stop in ends.items() if index in last and start[index] < stop < last[index].end}
    batch_ids = bronze.find_batches_ending_at(log, {index: stop - 1 for index, stop in inside.items()}, end.version)
    advanced = {
        index: LogPosition(stop, end.tails[index].state.epoch_at(stop - 1), batch_ids[index])
        for index, stop in inside.items()
        if index in batch_ids
    }
    unchanged = {
        index: LogPosition(stop, end.tails[index].state.epoch_at(stop - 1), state.batches.get(index))
        for index, stop in ends.items()
        if index in last and stop == start[index] < last[index].end
    }
    return {**last, **advanced, **unchanged}


def _read_progress_if_needed(log: TopicLog, options: MergeOptions, from_rows: bool) -> Progress | None:
    """Read the merge progress. Return None if it is damaged and an unconditional rebuild was requested."""
    try:
        return read_progress(log, from_rows=from_rows)
    except Damaged:
        if options.rebuild and options.expected_version is None:
            return None
        raise


def require_rule(log: TopicLog, state: Progress) -> None:
    """Check that the latest table was built with the topic's current ordering rule.

    Raises:
        Refused: The rules differ (RULE_CHANGED).
    """
    if state.rule != log.rule:
        raise Refused(
            f"{log.name}: the latest table was built with the rule {state.rule}, but the topic now uses {log.rule}."
            f" Run {rebuild_hint(log.name)} once.",
            name="RULE_CHANGED",
            expected=str(log.rule),
            actual=str(state.rule),
        )


def require_same_log(log: TopicLog, state: Progress, end: LogEnd) -> None:
    """Check that the latest table was built from this log's current history.

    In each partition, the last merged batch must still end at the merged offset. If the log now starts at that offset,
    the epochs are compared instead.

    Raises:
        Damaged: The histories differ in some partition.
    """
    require_within_log(log.name, state, end.ends())
    for index, mismatch in find_mismatched_batches(log, state, end).items():
        raise Damaged(
            f"{log.name}: the latest table has merged partition {index} up to offset {state.next[index]}, ending with"
            f" batch {mismatch.merged}, but the log has {mismatch.held or 'no batch'} there: offsets were reused."
            f" {format_new_epoch_advice()}",
            expected=mismatch.merged,
            actual=mismatch.held,
        )
    for index, diverged_at in find_diverged_partitions(state, end).items():
        raise Damaged(
            f"{log.name}: the latest table has merged partition {index} up to offset {state.next[index]} in epoch"
            f" {state.marks[index].epoch}, but the log diverged at offset {diverged_at} after a restore or repair."
            f" {format_new_epoch_advice()}",
            expected=state.next[index],
            actual=diverged_at,
        )
    # A revert labels the latest table with its epoch before it changes the log.
    if state.log_epoch > end.epoch and end.intent is None:
        raise Damaged(
            f"{log.name}: the latest table is from epoch {state.log_epoch}, but the log is in epoch {end.epoch}, so it"
            " lacks a revert or a restore.",
            fix=format_new_epoch_advice(),
            expected=state.log_epoch,
            actual=end.epoch,
        )


def find_diverged_partitions(state: Progress, end: LogEnd) -> dict[int, int]:
    """Return the offset where the epochs diverge, for partitions whose log starts at the merged offset."""
    diverged = {}
    for index, mark in sorted(state.marks.items()):
        log_state = end.tails[index].state
        stop = state.next[index]
        shared = find_common_end(log_state.epochs, mark.epoch, stop)
        if log_state.origin < stop == log_state.start and shared < stop:
            diverged[index] = shared
    return diverged


class BatchMismatch(NamedTuple):
    """The ID of the last merged batch, and of the batch that ends at the same offset in the log (if any)."""

    merged: str
    held: str | None


def find_mismatched_batches(log: TopicLog, state: Progress, end: LogEnd) -> dict[int, BatchMismatch]:
    """Find the partitions whose last merged batch differs from the log's."""
    merged = {
        index: batch for index, batch in state.batches.items() if state.next[index] > end.tails[index].state.start
    }
    in_log = {index: end.tails[index].batch for index in merged if end.tails[index].end == state.next[index]}
    behind = {index: state.next[index] - 1 for index in merged if index not in in_log}
    in_log |= bronze.find_batches_ending_at(log, behind, end.version)
    return {
        index: BatchMismatch(batch, in_log.get(index))
        for index, batch in sorted(merged.items())
        if in_log.get(index) != batch
    }


def require_no_gap(log: TopicLog, state: Progress, end: LogEnd) -> None:
    """Check that the log has everything after the merged offsets, which a manual rollback may have lowered.

    Without this check, a merge would silently skip the removed records.

    Raises:
        Damaged: Records or tombstones beyond the merged offset were removed from the log.
    """
    for index, tail in sorted(end.tails.items()):
        # A log that still starts at its original offset has lost nothing, even if that offset is above 0.
        start = tail.state.complete_from if tail.state.needs_snapshot else 0
        min_offset = max(start, tail.state.deletes_from if state.external else 0)
        if state.next[index] < min_offset:
            coverage = {tail.state.start: "starts at", tail.state.records_from: "has all records only from"}.get(
                min_offset, "has all deletes only from"
            )
            raise Damaged(
                f"{log.name}: the latest table was manually rolled back to offset {state.next[index]} of partition"
                f" {index}, but the log {coverage} offset {min_offset}. Restore the topic to a later version of the"
                " latest table or to a snapshot, truncating the log.",
                expected=min_offset,
                actual=state.next[index],
            )


def _choose_end_positions(
    log: TopicLog, state: Progress, end: LogEnd, max_records: int | None
) -> dict[int, LogPosition]:
    """Choose where the merge stops: at the log end, or on a batch boundary after about ``max_records``."""
    start = state.next
    all_ends = end.ends()
    last = get_end_positions(end)
    if max_records is None or sum(all_ends[index] - start[index] for index in all_ends) <= max_records:
        return last
    batches = bronze.read_batch_ends(log, start, end.version)
    steps = plan_step_ends(start, batches, max_records)
    batch_ids = {(batch_end.partition, batch_end.end): batch_end.batch for batch_end in batches}
    return {
        index: last[index]
        if step == all_ends[index]
        else LogPosition(
            step, end.tails[index].state.epoch_at(step - 1), batch_ids.get((index, step)) or state.batches.get(index)
        )
        for index, step in steps.items()
    }
