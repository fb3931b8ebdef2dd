"""Restore silver to a snapshot atomically, and either truncate the log to match or keep it for replay.

The intent is committed first. Appends in progress conflict with it, later ones are rejected, and the next writer
finishes an interrupted restore. The remaining steps are idempotent:

1. Close interrupted requeues and quarantine the records to truncate.
2. Truncate bronze.
3. Restore silver, remove keys erased since, and reapply the current properties and columns.
4. Write the fence to silver's control rows and close the intent.

Silver is normally restored with Delta RESTORE, which copies no rows. The rows are rewritten in one commit instead if
the snapshot is a separate table, or if the target version's shorter retention would expire commits that a snapshot
needs (`retention.is_delta_restore_safe`).
"""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from typing import Any

from lakelog.errors import Conflict, Damaged, NotFound
from lakelog.latest import erased, evolution, silver, upsert
from lakelog.log import batch_rows, state
from lakelog.log.batch_rows import BatchRows
from lakelog.log.truncation import Truncation, truncate_tail
from lakelog.metadata import inspection
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.log_state import RESTORE, Intent
from lakelog.model.names import TableRef
from lakelog.model.retry import Attempts
from lakelog.model.text import choose_hint
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine, requeue
from lakelog.snapshots import epochs, retention
from lakelog.snapshots.plan import KEEP, RestoreTarget, get_truncated_ranges, read_progress_from
from lakelog.snapshots.time_travel import StateLocation
from lakelog.storage import history, table_properties, tables
from lakelog.storage.catalog import keep_required


@dataclass(frozen=True)
class RestorePlan:
    """The plan stored in a restore's intent: the target's location, each partition's truncation and the new epoch.

    ``epoch`` is None if the log is kept. ``last`` maps each partition to the epoch of the target's last record.
    ``taken`` is the epoch of the target itself.
    """

    version: int
    copy: str | None
    cuts: Mapping[int, Truncation]
    batches: Mapping[int, str]
    epoch: int | None
    last: Mapping[int, int]
    taken: int

    @classmethod
    def from_intent(cls, intent: Intent) -> RestorePlan:
        """Parse the plan from an intent."""
        arguments = intent.arguments
        cuts = {int(index): Truncation(*numbers) for index, numbers in arguments["cuts"].items()}
        batches = {int(index): batch for index, batch in arguments["batches"].items()}
        last = {int(index): epoch for index, epoch in arguments.get("last", {}).items()}
        return cls(
            arguments["version"], arguments["copy"], cuts, batches, arguments["epoch"], last, arguments.get("taken", 0)
        )

    def to_arguments(self) -> dict[str, Any]:
        """Serialize the plan as intent arguments."""
        cuts = {str(index): list(astuple(truncation)) for index, truncation in sorted(self.cuts.items())}
        batches = {str(index): batch for index, batch in sorted(self.batches.items())}
        last = {str(index): epoch for index, epoch in sorted(self.last.items())}
        return {
            "version": self.version,
            "copy": self.copy,
            "cuts": cuts,
            "batches": batches,
            "epoch": self.epoch,
            "last": last,
            "taken": self.taken,
        }


def build_plan(target: RestoreTarget, cuts: Mapping[int, Truncation], epoch: int | None) -> RestorePlan:
    """Build a restore plan. To keep the log, pass no ``cuts`` and no ``epoch``."""
    last = {index: mark.epoch for index, mark in target.state.marks.items()}
    copy = None if target.place.entry is None else target.place.entry.copy
    return RestorePlan(target.version, copy, cuts, target.state.batches, epoch, last, target.id.epoch)


def begin(
    log: TopicLog,
    target: RestoreTarget,
    cuts: Mapping[int, Truncation],
    end: LogEnd,
    *,
    mode: str,
    damaged: bool = False,
    now: int,
    more: BatchRows = (),
) -> Intent | None:
    """Commit the intent to every partition. If the log changed concurrently, write nothing and return None.

    Args:
        cuts: the truncation of each partition; empty for ``keep``.
        end: the log end that the plan is based on.
        mode: ``truncate`` or ``keep``.
        damaged: also repair a manual RESTORE or DELETE: rewrite lost batch rows and mark missing records as removed.
        more: batch rows to rewrite in the same commit.
    """
    epoch = None if mode == KEEP else 1 + (epochs.find_highest_epoch(log, end) if damaged else end.epoch)
    intent = Intent(RESTORE, uuid.uuid4().hex, build_plan(target, cuts, epoch).to_arguments())
    states = {index: tail.state.next(intent.id, intent=intent) for index, tail in end.tails.items()}
    if damaged:
        missing = inspection.find_missing_ranges(log)
        more = batch_rows.rebuild_missing_rows(log, {})
        for index, tail in end.tails.items():
            # After a manual RESTORE, readers may have seen different records at any of these offsets.
            states[index] = replace(states[index], forgotten=tail.end)
            if index in missing:
                states[index] = replace(states[index], cleaned=tail.end, deletes_from=tail.end)
    written = state.change_state(log, end, states, "repair" if damaged else "intent", now=now, more=more)
    return intent if written else None


def finish(log: TopicLog, end: LogEnd, intent: Intent, *, now: int) -> None:
    """Finish a pending restore. Several processes can run this concurrently.

    Raises:
        Damaged: the snapshot's files were removed.
    """
    plan = RestorePlan.from_intent(intent)
    if plan.epoch is not None and end.epoch < plan.epoch:
        # The requeued records are about to be quarantined as RESTORED. Their originals must not be requeued again.
        requeue.close_appended(log, now=now)
        truncate_from = {index: first for index, (first, _) in get_truncated_ranges(plan.cuts, end).items()}
        quarantine.add_truncated(log, truncate_from, before=plan.epoch, source=f"restore {intent.id}", now=now)
        _truncate_log(log, plan, intent, end, now=now)
    state.complete_intent(log, intent, now=now, known=_restore_silver(log, plan, intent, end, now=now))


def _truncate_log(log: TopicLog, plan: RestorePlan, intent: Intent, known: LogEnd, *, now: int) -> None:
    """Truncate bronze and start the new epoch in a new segment."""
    assert plan.epoch is not None
    attempts = Attempts(
        log.name, "restore could not truncate the log", "Try again; the next write will resume the restore."
    )
    while attempts.start_next():
        end = read_log_end(log, known=known)
        if end.intent is None or end.intent.id != intent.id or end.epoch >= plan.epoch:
            return
        identity = uuid.uuid4().hex
        states = {}
        ends = []
        for index, truncation in sorted(plan.cuts.items()):
            before = end.tails[index].state
            # A mirror whose source started after the snapshot's end now starts at that end, with nothing before it.
            clamped = {
                name: min(getattr(before, name), truncation.end)
                for name in ("cleaned", "deletes_from", "records_from", "origin")
            }
            if truncation.restarts_log and index in plan.last:
                states[index] = before.restart_at_snapshot(
                    identity,
                    truncation.end,
                    number=plan.epoch,
                    last=plan.last[index],
                    taken=plan.taken,
                    intent=intent,
                    **clamped,
                )
            else:
                states[index] = before.next_epoch(
                    identity, truncation.end, number=plan.epoch, intent=intent, start=truncation.start, **clamped
                )
            if truncation.end > truncation.start:
                batch = plan.batches.get(index, intent.id)
                last = truncation.end - 1
                ends.append(batch_rows.build_batch_row(index, truncation.end, last, before.epoch_at(last), 0, batch))
        if truncate_tail(log, end, states, plan.cuts, ends, plan.last, now=now):
            return


def _restore_silver(log: TopicLog, plan: RestorePlan, intent: Intent, known: LogEnd, *, now: int) -> LogEnd:
    """Restore and fence silver, keeping the current properties and columns. Return the last log end that was read."""
    copy = None if plan.copy is None else TableRef.of(log.root, log.name, plan.copy)
    attempts = Attempts(
        log.name,
        "could not restore the latest table",
        "Try again; the next write will resume the restore.",
        reason="the latest table changed during the restore",
    )
    while attempts.start_next():
        # Read silver's version before the intent. If the intent is still open, every write that follows the
        # finished restore has a later version.
        version = _read_silver_version(log)
        end = read_log_end(log, known=known)
        if _read_restore_id(log) == intent.id or end.intent is None or end.intent.id != intent.id:
            return end
        try:
            target_progress = read_progress_from(log, StateLocation(plan.version, copy))
            rewrite = plan.copy is None and not retention.is_delta_restore_safe(log, plan.version, now=now)
            # A rewrite keeps silver's current retention, which an interrupted RESTORE may have shortened.
            if rewrite and retention.extend_retention(log, now=now):
                continue
            if not confirm_or_roll_back(log, version, _overwrite(log, plan.version, copy, rewrite=rewrite), now=now):
                continue
            erased.purge_restored(log, intent.id, now=now)
            properties = {
                **silver.build_table_properties(log),
                **silver.build_delta_properties(log.config, retention.read_required_retention_ms(log, now=now)),
            }
            current = table_properties.read(log.spark, log.silver) or {}
            properties = keep_required(current, properties)
            if any(current.get(name) != text for name, text in properties.items()):
                table_properties.change(log.spark, log.silver, properties)
            evolution.reconcile(log, tables.read(log.spark, log.silver).schema)
            # A merge based on the restored state may have committed in between. The next attempt undoes it.
            if upsert.write_progress(log, target_progress, target_progress.with_restore_id(intent.id), now=now):
                return end
        except Conflict as error:
            if error.name != Conflict.name:
                raise
        except (NotFound, Damaged) as error:
            repair = choose_hint("repair()", f"`lakelog verify {log.name} --repair`")
            raise Damaged(
                f"{log.name}: cannot finish the pending restore because files of version {plan.version} of the"
                f" latest table were removed: {error} Run {repair} to abandon the restore and rebuild the table.",
                version=plan.version,
            ) from error


def _read_silver_version(log: TopicLog) -> int:
    """Return silver's current version, or -1 if the table is missing."""
    try:
        return tables.read_latest_version(log.spark, log.silver)
    except NotFound:
        return -1


def confirm_or_roll_back(log: TopicLog, before: int, committed: int | None, *, now: int) -> bool:
    """Return True if the restore commit directly follows version ``before``. Otherwise roll it back and return False.

    Delta has no conditional RESTORE, so the commit may have overwritten a merge made after another process finished
    the same restore. The rollback can race in the same way, so it repeats until no commit intervenes.
    """
    own_versions: list[int] = []
    while committed is not None and committed != before + 1:
        own_versions.append(committed)
        before = committed
        committed = _revert_to(log, before - 1, rewrite=not retention.is_delta_restore_safe(log, before - 1, now=now))
    if not own_versions:
        return True
    mark_own_restores(log, [*own_versions, committed], now=now)
    return False


def mark_own_restores(log: TopicLog, restores: Sequence[int | None], *, now: int) -> None:
    """Rewrite silver's control rows unchanged, so that lakelog's ``restores`` are not mistaken for manual ones.

    A state that itself came from a manual RESTORE stays marked as such.
    """
    current = read_progress(log, from_rows=True, passing_over=[version for version in restores if version is not None])
    upsert.write_progress(log, current, current, now=now)


def _read_restore_id(log: TopicLog) -> str | None:
    try:
        return read_progress(log, from_rows=True).restore
    except Damaged:
        return None


def _overwrite(log: TopicLog, version: int, copy: TableRef | None, *, rewrite: bool) -> int | None:
    """Replace silver's contents with the target version or snapshot copy. Return the commit version."""
    if copy is None:
        return _revert_to(log, version, rewrite=rewrite)
    rows = tables.read(log.spark, copy)
    try:
        return tables.overwrite(rows, log.silver, partitioned_by=("bucket",))
    except NotFound:
        return tables.create(
            rows, log.silver, partitioned_by=("bucket",), properties=silver.build_table_properties(log)
        )


def _revert_to(log: TopicLog, version: int, *, rewrite: bool) -> int | None:
    """Revert silver to ``version`` with RESTORE, or by rewriting its rows. Return the commit version."""
    if rewrite:
        return history.rewrite(log.spark, log.silver, version, partitioned_by=("bucket",))
    return history.restore(log.spark, log.silver, version)
