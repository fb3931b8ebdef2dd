"""Restore a topic to a snapshot, version or time."""

from __future__ import annotations

import logging
from dataclasses import replace

from lakelog.api.consumers import read_active_offsets
from lakelog.api.context import TopicContext
from lakelog.errors import Damaged
from lakelog.log.state import require_writable
from lakelog.metadata.commit_effects import find_harmful_commits
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end, scan_log_end
from lakelog.model.log_state import RESTORE
from lakelog.model.results import Restored
from lakelog.model.retry import Attempts
from lakelog.snapshots import epochs, plan, restore, take
from lakelog.snapshots.time_travel import Point

LOGGER = logging.getLogger("lakelog")


def restore_topic(context: TopicContext, to: Point, *, log: str, dry_run: bool, unless_there: bool) -> Restored:
    """Restore the latest table to a snapshot, version or time."""
    attempts = Attempts(context.name, "could not start the restore", effect="Nothing was changed.")
    while attempts.start_next():
        end, damaged = _prepare_restore(context, log, dry_run=dry_run)
        target = plan.resolve_target(context.log, to)
        cuts = {} if log == plan.KEEP else plan.plan_truncations(context.log, target, end, damaged=damaged)
        if log == plan.KEEP:
            plan.require_replayable(context.log, target, end)
        report = plan.build_result(context.log, target, cuts, end, read_active_offsets(context), mode=log)
        if unless_there and not damaged and plan.is_already_restored(context.log, target, end):
            return replace(report, epoch=end.epoch, repeated=True, dry_run=dry_run)
        if log == plan.KEEP:
            report = plan.add_replay_counts(context.log, target, end, report)
        if dry_run:
            if damaged:
                report = replace(report, epoch=epochs.find_highest_epoch(context.log, end) + 1)
            return plan.add_dry_run_counts(context.log, target, cuts, report)
        intent = restore.begin(context.log, target, cuts, end, mode=log, damaged=damaged, now=context.clock())
        if intent is not None:
            restore.finish(context.log, read_log_end(context.log), intent, now=context.clock())
            if report.anew and target.place.entry is None:
                _snapshot_restored_state(context)
            LOGGER.info("%s: restored to %s, log %s", context.name, report.to, log)
            return replace(report, epoch=intent.arguments["epoch"] or report.epoch)


def _snapshot_restored_state(context: TopicContext) -> None:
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
            return context.prepare_write(pin=True), False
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
