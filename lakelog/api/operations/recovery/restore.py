"""Restore a topic to a snapshot, version or time."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.operations.consumers import read_active_offsets
from lakelog.api.operations.recovery import recovery_advice, skipping
from lakelog.api.operations.recovery.expired_input import check_removals
from lakelog.errors import Damaged, InvalidRequest, NotFound
from lakelog.latest.views import find_reader_view
from lakelog.log import ledger
from lakelog.log.loads import Appends
from lakelog.log.state import require_writable
from lakelog.log.truncation import Truncation
from lakelog.log.withdrawn import LedgerChanges
from lakelog.metadata.commit_effects import find_harmful_commits
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.progress import open_silver, read_progress
from lakelog.metadata.tail import LogEnd, read_log_end, scan_log_end
from lakelog.model.input_settings import RESTORED_INPUT
from lakelog.model.log_state import RESTORE
from lakelog.model.results import Restored
from lakelog.model.retry import Attempts
from lakelog.recovery.restore import epochs, hold, plan, removed_inputs, restore, target_checks
from lakelog.recovery.restore.reinstatement import Reinstatement, find_reinstatement
from lakelog.snapshots import retention, take, time_checks
from lakelog.snapshots.time_travel import Point

LOGGER = logging.getLogger("lakelog")
LOG_NOT_RETURNED = (
    "Time travel no longer reaches the log of the restored state. Its rows return, but the log restarts there, so"
    " its loads cannot be listed, explained or reverted."
)


@operation
def restore_topic(context: TopicContext, to: Point, *, log: str, dry_run: bool) -> Restored:
    """Restore the latest table to a snapshot, version or time."""
    time_checks.require_past(to)
    attempts = Attempts(context.name, "could not start the restore", effect="Nothing was changed.")
    while attempts.start_next():
        planned = _plan_restore(context, to, log, dry_run=dry_run)
        report = _describe(context, planned, log)
        if _is_there(context, planned, log):
            return replace(report, epoch=planned.end.epoch, repeated=True, dry_run=dry_run)
        if log == plan.KEEP:
            report = plan.add_replay_counts(context.log, planned.target, planned.end, report)
        if not planned.is_undo:
            notes = target_checks.list_target_warnings(context.log, to, planned.target, planned.newest)
            report = replace(report, warnings=[*notes, *report.warnings])
        result = _preview(context, planned, report) if dry_run else _carry_out(context, planned, report)
        if result is not None:
            return result


@dataclass(frozen=True)
class _Planned:
    """A restore that is ready to start.

    Attributes:
        damaged: The log has damage that the restore repairs.
        truncations: What it would do with the current log alone.
        newest: The commit of the latest table that it replaces, unless a table is damaged.
    """

    target: plan.RestoreTarget
    end: LogEnd
    damaged: bool
    truncations: Mapping[int, Truncation]
    newest: Any
    is_undo: bool
    reinstatement: Reinstatement | None = None
    warnings: tuple[str, ...] = ()

    @property
    def previous(self) -> int | None:
        """The version of the latest table that it replaces."""
        return None if self.newest is None else int(self.newest["version"])

    @property
    def holds(self) -> bool:
        """Whether the removed input is under suspicion. An undo or a repair removes it for another reason."""
        return not self.is_undo and not self.damaged

    @property
    def cuts(self) -> dict[int, Truncation]:
        """What it does with each partition."""
        return {**self.truncations, **(self.reinstatement.cuts if self.reinstatement else {})}

    def plan_ledger(self, context: TopicContext, end: LogEnd, appends: Appends) -> LedgerChanges:
        """Plan what it does with the ledger."""
        steps = restore.build_plan(self.target, self.cuts, end.epoch + 1, self.reinstatement)
        return steps.plan_ledger(context.log, end, appends)


def _plan_restore(context: TopicContext, to: Point, mode: str, *, dry_run: bool) -> _Planned:
    end, damaged = _prepare_restore(context, mode, dry_run=dry_run)
    log = context.log
    undo = plan.UndoPoint.parse(to)
    if undo is not None and (mode == plan.KEEP or undo.log_version > end.version):
        reason = "the log is to be kept" if mode == plan.KEEP else f"the newest is {end.version}"
        raise InvalidRequest(
            f"{log.name}: {to} asks for version {undo.log_version} of the log, but {reason}.",
            effect="Nothing was changed.",
            fix=f"Give the undo command as it was printed, or restore to {undo.version}.",
        )
    target = plan.resolve_target(log, to if undo is None else undo.version)
    newest = None if damaged else _read_newest(context)
    if mode == plan.KEEP:
        plan.require_replayable(log, target, end)
        return _Planned(target, end, damaged, {}, newest, is_undo=False)
    cuts = plan.plan_truncations(log, target, end, damaged=damaged)
    planned = _Planned(target, end, damaged, cuts, newest, is_undo=undo is not None)
    if damaged or not (planned.is_undo or _needs_earlier_log(context, planned)):
        return planned
    found = find_reinstatement(log, target, cuts, end, None if undo is None else undo.log_version)
    return replace(planned, reinstatement=found, warnings=() if found else (LOG_NOT_RETURNED,))


def _needs_earlier_log(context: TopicContext, planned: _Planned) -> bool:
    """Return whether to take the target's missing records from an earlier version of the log.

    After a compaction, a log restarts at the snapshot as in Kafka, unless a source's loads have to stay revertible.
    """
    if not plan.is_on_history(planned.target, planned.end):
        return True
    return any(cut.restarts_log for cut in planned.truncations.values()) and bool(ledger.list_sources(context.log))


def _read_newest(context: TopicContext) -> Any:
    try:
        return open_silver(context.log).history(1)[0]
    except (Damaged, NotFound):
        return None


def _describe(context: TopicContext, planned: _Planned, mode: str) -> Restored:
    groups = read_active_offsets(context)
    report = plan.build_result(context.log, planned.target, planned.truncations, planned.end, groups, mode=mode)
    report = replace(report, warnings=[*report.warnings, *planned.warnings])
    if planned.reinstatement is None:
        return report
    cuts = planned.cuts
    spans = {index: (max(cut.drop, cut.start), cut.end) for index, cut in planned.reinstatement.cuts.items()}
    return replace(
        report,
        ends={index: cut.end for index, cut in cuts.items()},
        leaving=plan.get_truncated_ranges(cuts, planned.end),
        anew=[index for index, cut in cuts.items() if cut.restarts_log],
        returning={index: (first, end) for index, (first, end) in spans.items() if first < end},
    )


def _is_there(context: TopicContext, planned: _Planned, mode: str) -> bool:
    """Return whether the same restore has been done, and nothing since."""
    if planned.damaged or not plan.is_already_restored(context.log, planned.target, planned.end, mode=mode):
        return False
    if planned.reinstatement is None:
        return True
    changes = planned.plan_ledger(context, planned.end, Appends(context.log, planned.end.version))
    return not (planned.reinstatement.cuts or changes.deleted or changes.written)


def _preview(context: TopicContext, planned: _Planned, report: Restored) -> Restored:
    log = context.log
    if planned.damaged:
        report = replace(report, epoch=epochs.find_highest_epoch(log, planned.end) + 1)
    if report.log != plan.KEEP:
        report = _add_advice(context, planned, report, planned.end, Appends(log, planned.end.version))
    staying = None if planned.reinstatement is None else planned.reinstatement.read_positions(log)
    return plan.add_dry_run_counts(log, planned.target, report, staying)


def _carry_out(context: TopicContext, planned: _Planned, report: Restored) -> Restored | None:
    """Restore the topic. If its log has changed since the plan, write nothing and return None."""
    log = context.log
    if retention.renew_quiet_state(log, newest=planned.newest, restoring=True):
        # The restore may expire the version that was planned for the undo.
        planned = replace(planned, newest=planned.newest and _read_newest(context))
    intent = restore.begin(
        log,
        planned.target,
        planned.cuts,
        planned.end,
        mode=report.log,
        damaged=planned.damaged,
        now=context.clock(),
        reinstatement=planned.reinstatement,
        holds=planned.holds and report.log != plan.KEEP,
    )
    if intent is None:
        return None
    end = read_log_end(log)
    # An append may have preceded the intent, and another process may have truncated the log already.
    has_new_appends = end.epoch == planned.end.epoch and end.version > planned.end.version + 1
    before = end if has_new_appends else planned.end
    appends = None if report.log == plan.KEEP else Appends(log, before.version)
    restore.finish(log, end, intent, now=context.clock(), appends=appends, target=planned.target.state)
    # The snapshots that covered the start of a returning log may have expired.
    lacks_cover = report.anew or (report.returning and context.read_end().needs_snapshot)
    if lacks_cover and planned.target.place.entry is None:
        snapshot_restored_state(context)
    LOGGER.info("%s: restored to %s, log %s", context.name, report.to, report.log)
    report = replace(report, epoch=intent.arguments["epoch"] or report.epoch)
    if planned.previous is not None:
        if report.log == plan.KEEP:
            undo = recovery_advice.spell_restore(context.name, planned.previous, log=plan.KEEP)
        else:
            undo = recovery_advice.spell_restore(context.name, plan.UndoPoint(planned.previous, before.version))
        report = replace(report, undo=undo)
    if appends is None:
        return report
    skipping.follow_restore(context, appends, before.tails[0].state.mirror)
    return recovery_advice.add_requeues(log, _add_advice(context, planned, report, before, appends))


def _add_advice(context: TopicContext, planned: _Planned, report: Restored, end: LogEnd, appends: Appends) -> Restored:
    """Say what becomes of the inputs that leave the log, which ``end`` and ``appends`` describe before the restore."""
    cuts = planned.cuts
    batches = {row.batch for row in appends.rows if row.end > cuts[row.partition].leave}
    if planned.reinstatement is not None:
        earlier = Appends(context.log, planned.reinstatement.version)
        batches -= {row.batch for row in earlier.rows if row.end <= cuts[row.partition].end}
    entries = planned.plan_ledger(context, end, appends).list_forgotten(appends.entries)
    entries += [entry for entry in hold.list_mirrored(appends, end, cuts) if entry.batch in batches]
    removals = removed_inputs.list_removals(appends, batches, entries)
    removals, unchecked = check_removals(context.log, removals, context.declared_sources.get(context.name, ()))
    report = recovery_advice.add_inputs(report, removals)
    report = recovery_advice.warn_of_switch(report, appends)
    if planned.is_undo:
        return report
    if planned.holds and any(item.entry and hold.can_hold(item.entry) and not item.is_lost for item in removals):
        report = replace(report, accept=[hold.bind(context.log, report.epoch).build_id(RESTORED_INPUT)])
    # An undo would also take away what this restore brings back.
    undo = (
        None
        if planned.previous is None or not plan.is_on_history(planned.target, end)
        else plan.UndoPoint(planned.previous, end.version)
    )
    report = recovery_advice.warn_of_expired(report, removals, unchecked, undo)
    report = replace(report, view=find_reader_view(context.log))
    return recovery_advice.add_commands(report, removals, appends, undo, is_paused=context.pause is not None)


def snapshot_restored_state(context: TopicContext) -> None:
    """Take a snapshot in place of a log that restarted. Verification, repair and new consumers start from it."""
    end = context.prepare_write()
    state = read_progress(context.log)
    if state.version is not None:
        take.take_snapshot(
            context.log, state, state.version, end, name=None, keep=None, note=None, now=context.clock(), automatic=True
        )


def _prepare_restore(context: TopicContext, log: str, *, dry_run: bool) -> tuple[LogEnd, bool]:
    """Return the log end, and whether the log has damage that a truncating restore repairs."""
    try:
        if not dry_run:
            return context.prepare_operation(dry_run=False), False
        context.refresh()
        end = read_log_end(context.log, pin=True)
    except Damaged as error:
        foreign = find_harmful_commits(context.log, open_log(context.log).history(FULL_HISTORY_LIMIT))
        # A manual DELETE can be reconstructed from the remaining rows. Other external writes cannot.
        if log == plan.KEEP or any(row["operation"].upper() != "DELETE" for row in foreign):
            raise
        context.refresh()
        end = scan_log_end(context.log, error)
        # This restore may replace a pending one whose snapshot is gone, but no other operation.
        if end.intent is not None and end.intent.operation != RESTORE:
            raise
        return end, True
    require_writable(context.log, end)
    return end, False
