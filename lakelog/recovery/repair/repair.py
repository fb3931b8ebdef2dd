"""Repair a topic that was modified outside lakelog: start a new epoch at the actual log end and rebuild silver.

After a manual RESTORE or DELETE on bronze, offsets can be reused for different records. The new epoch lets readers,
writers and silver distinguish them. If the log is not sufficient to rebuild the latest table, a snapshot is restored
and the log is replayed on top of it (`replay`).
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import replace

from lakelog.errors import Conflict, Damaged, NotFound
from lakelog.latest import evolution, merge, rebuild, recompute
from lakelog.latest.erasure import erased
from lakelog.latest.verify import BaseSnapshot, Snapshots, TopicView, find_commit_problems
from lakelog.log import state
from lakelog.metadata import inspection, positions
from lakelog.metadata.inspection import Problem, ProblemKind
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end, scan_log_end
from lakelog.model.hints import repair_hint
from lakelog.model.log_state import REPAIR, RESTORE, Intent, PartitionState
from lakelog.model.results import Repaired
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.repair import missing_records, replay
from lakelog.recovery.repair.missing_records import MissingRanges, MissingRecords
from lakelog.recovery.restore import epochs, restore
from lakelog.recovery.restore.plan import KEEP, RestoreTarget
from lakelog.storage import tables
from lakelog.storage.lost_executors import survives_lost_executors

UNVERIFIED = (
    "the latest table could not be recomputed, because records were removed from the log and no snapshot covers them."
    " If the table is correct, take a snapshot so that later merges can be verified"
)


def start_new_epoch(log: TopicLog, snapshots: Snapshots, *, now: int) -> Repaired | None:
    """Start a new epoch on a manually modified log, so that its pending operation can be finished.

    Return None without writing if the log is intact, nothing is pending, or the pending operation is a restore, which
    the repair abandons.

    Raises:
        Damaged: the log contains records from an external writer.
        Conflict: every attempt hit a commit conflict.
    """
    attempts = Attempts(log.name, "could not start the repair", effect="Nothing was changed.")
    while attempts.start_next():
        try:
            read_log_end(log)
            return None
        except Damaged as error:
            end = scan_log_end(log, error)
            damage = str(error)
        if end.intent is None or end.intent.operation == RESTORE:
            return None
        records, problems = inspection.classify_problems(log)
        _reject_external_records(log, problems)
        spans = missing_records.find_missing_ranges(log, end, problems)
        base = replay.choose_snapshot(log, end, snapshots.live, spans.all) if end.needs_snapshot else None
        gaps = MissingRecords(spans, base, alone=not end.needs_snapshot)
        epoch, states = _plan_next_epoch(log, end, gaps, uuid.uuid4().hex)
        rows = gaps.batch_rows(log, end)
        notes = gaps.describe(log, end, snapshots, now=now)
        if state.change_state(log, end, states, "repair", now=now, more=rows):
            actions = [
                *_describe_log_changes(epoch, states, rows),
                f"the pending operation {end.intent.operation} was finished",
            ]
            actions += notes
            messages = [damage, *(problem.message for problem in problems)]
            return Repaired(log.name, messages, actions, epoch, end.ends(), records, None)


def repair(
    log: TopicLog, snapshots: Snapshots, *, now: int, unfinished: str | None = None, begun: Repaired | None = None
) -> Repaired:
    """Check the log and the latest table, and fix any problems. A healthy topic is not changed.

    Args:
        unfinished: the reason that a pending restore cannot be finished. It is abandoned and silver is rebuilt.
        begun: the result of `start_new_epoch`, if it started one. The latest table may still be in the old epoch.

    Raises:
        Damaged: the log contains records from an external writer. Nothing was changed.
        LogIncomplete: records were removed from the log and no snapshot covers them. Nothing was changed.
        Conflict: every attempt hit a commit conflict, or another multi-table operation started.
    """
    changed = _detect_manual_changes(log, with_silver=unfinished is None and begun is None)
    records, problems = inspection.classify_problems(log)
    changed += [problem.message for problem in problems]
    if not changed and unfinished is None:
        return _combine_results(begun, repair_silver(log, snapshots, now=now))
    _reject_external_records(log, problems)
    all_problems = [*changed, *([unfinished] if unfinished else [])]
    attempts = Attempts(log.name, "could not start the repair", effect="Nothing was changed.")
    while attempts.start_next():
        end = scan_log_end(log)
        if end.intent is not None and not (unfinished is not None and end.intent.operation == RESTORE):
            # Replacing its intent would abandon the operation, while its process would conclude that it had finished.
            raise Conflict(
                f"{log.name}: another process started the operation {end.intent.operation} during the repair.",
                effect="Nothing was changed.",
                fix=f"Run {repair_hint(log.name)} again.",
            )
        spans = missing_records.find_missing_ranges(log, end, problems) if changed else MissingRanges()
        base, loses_versions = _choose_base_snapshot(log, end, snapshots, spans)
        gaps = MissingRecords(spans, base)
        intent = Intent(REPAIR, uuid.uuid4().hex, {}) if base is None else replay.build_intent(base)
        if changed:
            epoch, states = _plan_next_epoch(log, end, gaps, intent.id, intent=intent)
        else:
            epoch = end.epoch
            states = {index: tail.state.next(intent.id, intent=intent) for index, tail in end.tails.items()}
        rows = gaps.batch_rows(log, end)
        notes = gaps.describe(log, end, snapshots, now=now) if changed else []
        if state.change_state(log, end, states, "repair", now=now, more=rows):
            version = (
                finish(log, intent, now=now) if base is None else replay.restore_and_replay(log, intent, now=now)[1]
            )
            actions = _describe_log_changes(epoch if changed else None, states, rows)
            if unfinished is not None:
                actions.append("the pending restore was abandoned, and the log was left unchanged")
            actions += [*_describe_rebuild(base, end.ends(), loses_versions), *notes]
            return _combine_results(
                begun, Repaired(log.name, all_problems, actions, epoch, end.ends(), records, version)
            )


def preview(log: TopicLog, snapshots: Snapshots) -> Repaired:
    """Report what a repair would do, without writing. Raises the same errors as `repair` for what it cannot fix."""
    end = scan_log_end(log)
    changed = _detect_manual_changes(log, with_silver=end.intent is None)
    records, log_problems = inspection.classify_problems(log)
    _reject_external_records(log, log_problems)
    changed += [problem.message for problem in log_problems]
    result = Repaired(log.name, changed, [], end.epoch, end.ends(), records, None, dry_run=True)
    if end.intent is not None:
        # The rest depends on the state that the operation leaves.
        action = f"finish the pending operation {end.intent.operation}"
        if end.intent.operation == RESTORE:
            action += ", or abandon it if that is impossible"
        return replace(
            result,
            problems=[*changed, f"the operation {end.intent.operation} is unfinished"],
            done=[action, "check the topic again, and repair any remaining problems"],
        )
    if not changed:
        end = read_log_end(log, pin=True)
        problems, unverified = _check_silver(log, end, snapshots)
        if not problems:
            return replace(result, done=([UNVERIFIED] if unverified else []))
        result = replace(result, problems=problems)
    spans = missing_records.find_missing_ranges(log, end, log_problems) if changed else MissingRanges()
    base, loses_versions = _choose_base_snapshot(log, end, snapshots, spans)
    epoch, states = _plan_next_epoch(log, end, MissingRecords(spans, base), "") if changed else (end.epoch, {})
    actions = [
        f"start epoch {epoch} at offset {partition.epochs[-1][1]} of partition {index}"
        for index, partition in sorted(states.items())
    ]
    source = "the log" if base is None else f"snapshot {base.text} and the log after it"
    actions.append(f"rebuild the latest table from {source}")
    if loses_versions:
        actions.append("possibly lose the versions of deleted keys with expired tombstones")
    return replace(result, done=actions, epoch=epoch)


def _combine_results(first: Repaired | None, second: Repaired) -> Repaired:
    """Combine the results of the two phases of a repair."""
    if first is None:
        return second
    return replace(
        second, problems=[*first.problems, *second.problems], done=[*first.done, *second.done], records=first.records
    )


def _reject_external_records(log: TopicLog, problems: Sequence[Problem]) -> None:
    """Raise `Damaged` if the log contains records that lakelog did not write."""
    foreign = [problem.message for problem in problems if problem.kind is ProblemKind.FOREIGN_RECORDS]
    if foreign:
        raise Damaged(
            f"{log.name}: {'; '.join(foreign[:3])}.",
            effect="Nothing was changed.",
            fix="RESTORE bronze to the version before the other writer's commit (see DESCRIBE HISTORY), append those"
            f" records with lakelog, then run {repair_hint(log.name)} again.",
        )


def _plan_next_epoch(
    log: TopicLog, end: LogEnd, gaps: MissingRecords, identity: str, **overrides: Intent
) -> tuple[int, dict[int, PartitionState]]:
    """Return a new epoch, higher than any in use, and the state of each partition in it.

    The epoch starts at the log end. If records are missing, it starts at the gap instead, so that consumers that may
    have read them rewind to it. It never starts below the base snapshot's end; consumers below that must load a
    snapshot. A pending operation stays pending unless a new ``intent`` is passed.
    """
    epoch = 1 + max(
        [epochs.find_highest_epoch(log, end), *(group.position.epoch for group in positions.read_groups(log))]
    )
    epoch_starts = {
        index: tail.end if (hole := gaps.find_first_gap(index)) is None else min(hole, tail.end)
        for index, tail in end.tails.items()
    }
    return epoch, {
        index: tail.state.next_epoch(
            identity,
            epoch_starts[index],
            number=epoch,
            rolled=min(tail.state.rolled, tail.end),
            cleaned=tail.end if index in gaps.spans.all else tail.state.cleaned,
            records_from=max(tail.state.records_from, gaps.records_from(index)),
            deletes_from=max(tail.state.deletes_from, gaps.records_from(index)),
            # After a manual RESTORE, readers may have seen different records at any of these offsets.
            forgotten=tail.end,
            last_loss=identity,
            **overrides,
        )
        for index, tail in end.tails.items()
    }


def _describe_log_changes(epoch: int | None, states: Mapping[int, PartitionState], rows: Sequence[object]) -> list[str]:
    """Describe the changes to the log: the new epoch, if any, and the rewritten batch rows."""
    actions = [
        f"epoch {epoch} begins at offset {partition.epochs[-1][1]} of partition {index}"
        for index, partition in sorted(states.items())
        if epoch is not None
    ]
    return actions + ([f"restored the batch metadata of {format_count(len(rows), 'append')}"] if rows else [])


def finish(log: TopicLog, intent: Intent, *, now: int) -> int | None:
    """Finish a repair, if still pending, by rebuilding silver in the new epoch. Return silver's version."""
    exhausted = Conflict(
        f"{log.name}: could not rebuild the latest table after {MAX_ATTEMPTS} conflicts with merges."
        " Try again; the next write will resume the repair."
    )
    attempts = Attempts(log.name, error=exhausted)
    while attempts.start_next():
        known = rebuild.read_rebuild_baseline(log)
        end = read_log_end(log, pin=True)
        if end.intent is None or end.intent.id != intent.id:
            return tables.read_latest_version(log.spark, log.silver)
        pending = rebuild.prepare_rebuild(log, end, known, now=now, remember=True)
        if (version := pending.commit()) is not None:
            state.complete_intent(log, intent, now=now)
            return version


def _choose_base_snapshot(
    log: TopicLog, end: LogEnd, snapshots: Snapshots, spans: MissingRanges
) -> tuple[RestoreTarget | None, bool]:
    """Choose the snapshot to rebuild from, preferring one that contains the records missing in ``spans``.

    Returns:
        The snapshot (None to use only the log), and whether the rebuild may lose the versions of deleted keys.

    Raises:
        LogIncomplete: records were removed from the log and no snapshot covers them.
    """
    states = [tail.state for tail in end.tails.values()]
    expired = (
        log.rule.versioned
        and any(partition.deletes_from > partition.origin for partition in states)
        and not _has_deleted_versions(log, end)
    )
    base = replay.choose_snapshot(log, end, snapshots.live, spans.all) if end.needs_snapshot or expired else None
    replay.require_rebuildable(log, end, base)
    return base, expired and base is None


def _has_deleted_versions(log: TopicLog, end: LogEnd) -> bool:
    """Return whether silver has the versions of expired deletes: it is merged past them but not past the log end."""
    try:
        merged = read_progress(log, from_rows=True)
    except Damaged:
        return False
    return all(tail.state.deletes_from <= merged.next[index] <= tail.end for index, tail in end.tails.items())


def _describe_rebuild(base: RestoreTarget | None, ends: Mapping[int, int], loses_versions: bool) -> list[str]:
    if base is not None:
        return [replay.describe(base, ends)]
    warning = (
        "the versions of deleted keys with expired tombstones may have been lost, so a late record could bring such a"
        " key back"
    )
    return ["the latest table was rebuilt", *([warning] if loses_versions else [])]


def _detect_manual_changes(log: TopicLog, *, with_silver: bool) -> list[str]:
    """Detect manual changes to the log from its commit history and, optionally, from silver's merge progress."""
    problems = find_commit_problems(log)
    if with_silver:
        with contextlib.suppress(Damaged):
            merged = read_progress(log, from_rows=True)
            try:
                merge.require_same_log(log, merged, scan_log_end(log))
            except Damaged as error:
                problems.append(str(error))
    return problems


@survives_lost_executors
def repair_silver(log: TopicLog, snapshots: Snapshots, *, now: int, is_older_copy: bool = False) -> Repaired:
    """Rebuild silver if it does not match the log, which is known to be intact.

    An older copy is also rebuilt if the log may have lost deletes that the copy has not merged.
    """
    attempts = Attempts(log.name, "could not rebuild the latest table", "Try again.")
    while attempts.start_next():
        known = rebuild.read_rebuild_baseline(log)
        end = read_log_end(log, pin=True)
        state.require_writable(log, end)
        problems, unverified = _check_silver(log, end, snapshots)
        if is_older_copy and not problems:
            merged_ends = read_progress(log, from_rows=True).next
            if any(merged_ends[index] < first for index, first in end.deletes_from().items()):
                problems = ["the latest table may lack deletes that the log no longer has"]
        if not problems:
            return Repaired(log.name, [], [UNVERIFIED] if unverified else [], end.epoch, end.ends(), 0, None)
        base, loses_versions = _choose_base_snapshot(log, end, snapshots, MissingRanges())
        actions = _describe_rebuild(base, end.ends(), loses_versions)
        if base is not None:
            rows = MissingRecords(MissingRanges(), base).batch_rows(log, end)
            intent = restore.begin(log, base, {}, end, mode=KEEP, now=now, more=rows)
            if intent is not None:
                merged, version = replay.restore_and_replay(log, intent, now=now)
                return Repaired(log.name, problems, actions, end.epoch, merged.to_offsets, merged.records, version)
            continue
        pending = rebuild.prepare_rebuild(log, end, known, now=now, remember=True)
        if (version := pending.commit()) is not None:
            step = pending.step
            return Repaired(log.name, problems, actions, end.epoch, step.ends, step.total("records"), version)


def _check_silver(log: TopicLog, end: LogEnd, snapshots: Snapshots) -> tuple[list[str], bool]:
    """Check silver against an intact log. Return the problems, and whether silver passed without being recomputed.

    If no snapshot covers the records removed from the log, only silver's internal consistency can be checked.

    Raises:
        LogIncomplete: the ordering rule has changed, but the log was cleaned and so cannot be used for a rebuild.
    """
    try:
        merged = read_progress(log, from_rows=True)
        merge.require_same_log(log, merged, end)
        merge.require_no_gap(log, merged, end)
        if merged.rule != log.rule:
            state.require_complete_log(log, end, remedy=merge.format_incomplete_log_advice(log, merged))
        evolution.validate_schema(log, merged.version)
        chosen = (
            snapshots.base(log, TopicView(end, merged, erased.read_erasures(log.spark, log.root, log.uuid)))
            if end.needs_snapshot
            else BaseSnapshot()
        )
        if chosen.base is None and end.needs_snapshot:
            problems = recompute.check_duplicate_keys(log, merged)
            return problems, not problems
        with tables.translate_errors(log.silver):
            return recompute.compare_with_log(log, merged, end, chosen.base).problems, False
    except (Damaged, NotFound) as error:
        return [str(error)], False
