"""Restore silver to a snapshot atomically, and either truncate the log to match or keep it for replay.

The intent is committed first. Appends in progress conflict with it, later ones are rejected, and the next writer
finishes an interrupted restore. The remaining steps are idempotent:

1. Close interrupted requeues and quarantine the records to truncate.
2. Truncate bronze. If records return to it in that commit (see `reinstatement`), take them out of the quarantine.
3. Restore silver, remove keys erased since, and reapply the current properties and columns.
4. Write the fence to silver's control rows and close the intent.

Silver is normally restored with Delta RESTORE, which copies no rows. The rows are rewritten in one commit instead if
the snapshot is a separate table, or if the target version's shorter retention would expire commits that a snapshot
needs (`retention.is_delta_restore_safe`).
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Iterator, Mapping
from dataclasses import astuple, dataclass, replace
from typing import Any

from lakelog.errors import Conflict, Damaged, NotFound
from lakelog.latest import evolution, silver, upsert
from lakelog.latest.erasure import erased
from lakelog.latest.ordering_sql import build_from_offsets_sql
from lakelog.log import batch_rows, bronze, state, withdrawn
from lakelog.log.batch_rows import BatchRows
from lakelog.log.loads import Appends
from lakelog.log.truncation import Truncation, truncate_tail
from lakelog.log.withdrawn import LedgerChanges, RestorePoint
from lakelog.metadata import inspection
from lakelog.metadata.log_rows import build_control_frame
from lakelog.metadata.progress import Progress, read_progress
from lakelog.metadata.tail import LogEnd, read_log_end, scan_log_end
from lakelog.model.hints import repair_hint
from lakelog.model.log_state import RESTORE, Intent, PartitionState
from lakelog.model.names import TableRef
from lakelog.model.retry import Attempts
from lakelog.model.topic_log import TopicLog
from lakelog.quality import quarantine, requeue
from lakelog.recovery.restore import epochs, hold, removed_inputs
from lakelog.recovery.restore.plan import KEEP, RestoreTarget, get_truncated_ranges, read_progress_from
from lakelog.recovery.restore.reinstatement import Reinstatement
from lakelog.snapshots import retention
from lakelog.snapshots.rollback import confirm_or_roll_back, return_to_version
from lakelog.snapshots.time_travel import StateLocation
from lakelog.storage import table_properties, tables
from lakelog.storage.catalog import keep_required
from lakelog.storage.statement import small_statement
from lakelog.storage.statistics import STATS_COLUMNS


@dataclass(frozen=True)
class RestorePlan:
    """The plan stored in a restore's intent: the target's location, each partition's truncation and the new epoch.

    ``epoch`` is None if the log is kept. ``last`` maps each partition to the epoch of the target's last record.
    ``taken`` is the epoch of the target itself. ``reinstatement`` is set if an earlier version of the log is needed.
    With ``holds``, runs do not load the removed input again by themselves. See `hold`.
    """

    version: int
    copy: str | None
    cuts: Mapping[int, Truncation]
    batches: Mapping[int, str]
    epoch: int | None
    last: Mapping[int, int]
    taken: int
    reinstatement: Reinstatement | None = None
    holds: bool = False

    @classmethod
    def from_intent(cls, intent: Intent) -> RestorePlan:
        """Parse the plan from an intent."""
        arguments = intent.arguments
        cuts = {int(index): Truncation(*numbers) for index, numbers in arguments["cuts"].items()}
        batches = {int(index): batch for index, batch in arguments["batches"].items()}
        last = {int(index): epoch for index, epoch in arguments.get("last", {}).items()}
        reinstatement = None
        if stored := arguments.get("reinstatement"):
            returning = {index: cuts[index] for index in stored["partitions"]}
            reinstatement = Reinstatement(stored["version"], returning, stored["undo"])
        return cls(
            version=arguments["version"],
            copy=arguments["copy"],
            cuts=cuts,
            batches=batches,
            epoch=arguments["epoch"],
            last=last,
            taken=arguments.get("taken", 0),
            reinstatement=reinstatement,
            holds=arguments.get("holds", False),
        )

    def to_arguments(self) -> dict[str, Any]:
        """Serialize the plan as intent arguments."""
        cuts = {str(index): list(astuple(truncation)) for index, truncation in sorted(self.cuts.items())}
        batches = {str(index): batch for index, batch in sorted(self.batches.items())}
        last = {str(index): epoch for index, epoch in sorted(self.last.items())}
        arguments: dict[str, Any] = {
            "version": self.version,
            "copy": self.copy,
            "cuts": cuts,
            "batches": batches,
            "epoch": self.epoch,
            "last": last,
            "taken": self.taken,
        }
        if self.holds:
            arguments["holds"] = True
        if found := self.reinstatement:
            arguments["reinstatement"] = {
                "version": found.version,
                "partitions": sorted(found.cuts),
                "undo": found.is_undo,
            }
        return arguments

    def plan_ledger(self, log: TopicLog, end: LogEnd, appends: Appends) -> LedgerChanges:
        """Plan the changes to the tokens and the ledger of the log at ``end``, whose ``appends`` are given."""
        assert self.epoch is not None
        rows = appends.token_rows
        directories = removed_inputs.locate_directories(appends)
        if self.reinstatement is None:
            # Only a restore withdraws entries, and it starts an epoch.
            rows += withdrawn.read_withdrawn_rows(log, end.version) if end.epoch else []
            points = {index: RestorePoint(cut.leave, cut.end, self.last.get(index)) for index, cut in self.cuts.items()}
            return withdrawn.compute_ledger_changes(rows, points, self.epoch, directories)
        version = self.reinstatement.version
        earlier = Appends(log, version).token_rows
        earlier += withdrawn.read_withdrawn_rows(log, version) if self.reinstatement.is_undo else []
        return withdrawn.compute_ledger_return(
            rows,
            earlier,
            {index: cut.end for index, cut in self.cuts.items()},
            earlier_epoch=scan_log_end(log, at=version).epoch,
            new_epoch=self.epoch,
            directories=directories,
        )


def build_plan(
    target: RestoreTarget, cuts: Mapping[int, Truncation], epoch: int | None, reinstatement: Reinstatement | None = None
) -> RestorePlan:
    """Build a restore plan. To keep the log, pass no ``cuts`` and no ``epoch``."""
    last = {index: mark.epoch for index, mark in target.state.marks.items()}
    copy = None if target.place.entry is None else target.place.entry.copy
    return RestorePlan(target.version, copy, cuts, target.state.batches, epoch, last, target.id.epoch, reinstatement)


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
    reinstatement: Reinstatement | None = None,
    holds: bool = False,
) -> Intent | None:
    """Commit the intent to every partition. If the log changed concurrently, write nothing and return None.

    Args:
        cuts: the truncation of each partition; empty for ``keep``.
        end: the log end that the plan is based on.
        mode: ``truncate`` or ``keep``.
        damaged: also repair a manual RESTORE or DELETE: rewrite lost batch rows and mark missing records as removed.
        more: batch rows to rewrite in the same commit.
        holds: hold the removed input.
    """
    epoch = None if mode == KEEP else 1 + (epochs.find_highest_epoch(log, end) if damaged else end.epoch)
    plan = replace(build_plan(target, cuts, epoch, reinstatement), holds=holds)
    intent = Intent(RESTORE, uuid.uuid4().hex, plan.to_arguments())
    states = {index: tail.state.next(intent.id, intent=intent) for index, tail in end.tails.items()}
    if damaged:
        missing = inspection.find_missing_ranges(log)
        more = batch_rows.rebuild_missing_rows(log, {})
        for index, tail in end.tails.items():
            # After a manual RESTORE, readers may have seen different records at any of these offsets.
            states[index] = replace(states[index], forgotten=tail.end)
            if index in missing:
                states[index] = replace(states[index], cleaned=tail.end, deletes_from=tail.end, last_loss=intent.id)
    written = state.change_state(log, end, states, "repair" if damaged else "intent", now=now, more=more)
    return intent if written else None


def finish(
    log: TopicLog,
    end: LogEnd,
    intent: Intent,
    *,
    now: int,
    appends: Appends | None = None,
    target: Progress | None = None,
) -> None:
    """Finish a pending restore. Several processes can run this concurrently.

    To save reads, a caller may pass the log's ``appends`` as of ``end``, and the merge progress of the ``target``.

    Raises:
        Damaged: the snapshot's files were removed.
    """
    plan = RestorePlan.from_intent(intent)
    if plan.epoch is not None and end.epoch < plan.epoch:
        # The requeued records are about to be quarantined as RESTORED. Their originals must not be requeued again.
        requeue.close_appended(log, now=now)
        appends = appends or Appends(log)
        with _explain_expired_log(log, plan.reinstatement):
            _quarantine_leaving(log, plan, intent, end, appends, now=now)
            _truncate_log(log, plan, intent, end, appends, now=now)
    if plan.reinstatement is not None and plan.reinstatement.cuts:
        _release_returned(log, plan.reinstatement, intent)
    state.complete_intent(log, intent, now=now, known=_restore_silver(log, plan, intent, end, now=now, target=target))


@contextlib.contextmanager
def _explain_expired_log(log: TopicLog, reinstatement: Reinstatement | None) -> Iterator[None]:
    try:
        yield
    except (Damaged, NotFound):
        if reinstatement is None:
            raise
        # The missing file may belong to the quarantine instead.
        try:
            reinstatement.require_readable(log)
        except (Damaged, NotFound) as error:
            raise Damaged(
                f"{log.name}: cannot finish the pending restore because files of version {reinstatement.version} of"
                " the log were removed.",
                fix="Restore again. The log then restarts at the restored state.",
            ) from error
        raise


def _quarantine_leaving(
    log: TopicLog, plan: RestorePlan, intent: Intent, end: LogEnd, appends: Appends, *, now: int
) -> None:
    """Copy the records that leave the log into the quarantine."""
    leave = {index: first for index, (first, _) in get_truncated_ranges(plan.cuts, end).items()}
    if not leave:
        return
    # A slow process must not copy records that were appended after the truncation.
    leaving = tables.read(log.spark, log.table).filter(
        f"segment >= 0 AND control IS NULL AND epoch < {plan.epoch} AND {build_from_offsets_sql(leave)}"
    )
    if plan.reinstatement is not None:
        leaving = leaving.join(plan.reinstatement.read_positions(log), ["partition", "offset", "epoch"], "left_anti")
    rows = [row for row in appends.rows if row.end > leave.get(row.partition, row.end)]
    with small_statement(log.spark, sum(row.records for row in rows)):
        quarantine.add_removed(log, leaving, rows, reason=quarantine.RESTORED, source=f"restore {intent.id}", now=now)


def _truncate_log(
    log: TopicLog, plan: RestorePlan, intent: Intent, known: LogEnd, appends: Appends, *, now: int
) -> None:
    """Truncate bronze, insert the rows that return to it, and start the new epoch in a new segment."""
    assert plan.epoch is not None
    attempts = Attempts(
        log.name, "restore could not truncate the log", "Try again; the next write will resume the restore."
    )
    while attempts.start_next():
        end = read_log_end(log, known=known)
        if end.intent is None or end.intent.id != intent.id or end.epoch >= plan.epoch:
            return
        identity = uuid.uuid4().hex
        earlier = {} if plan.reinstatement is None else plan.reinstatement.read_tails(log)
        changes = plan.plan_ledger(log, end, appends)
        if plan.holds:
            changes = hold.mark_held(changes, appends, end, plan.cuts, plan.epoch)
        states = {}
        control_rows = [row.encode() for row in changes.written]
        for index, cut in sorted(plan.cuts.items()):
            before = end.tails[index].state
            batch = plan.batches.get(index, intent.id)
            if tail := earlier.get(index):
                states[index] = before.resume(identity, tail.state, cut.end, number=plan.epoch)
                if not cut.drop and before.cleaned > before.start:
                    # A consumer may have passed these offsets while compaction had emptied them.
                    refilled = max(states[index].deletes_from, min(before.cleaned, cut.end))
                    states[index] = replace(states[index], deletes_from=refilled)
                if tail.end == cut.end and tail.batch is not None:
                    batch = tail.batch
            else:
                states[index] = _truncate_state(before, identity, plan)
            control_rows.append(state.build_state_row(states[index], log.uuid))
            if cut.end > cut.start:
                last = cut.end - 1
                control_rows.append(
                    batch_rows.build_batch_row(index, cut.end, last, states[index].epoch_at(last), 0, batch)
                )
        rows = build_control_frame(log.spark, log.types, control_rows, now)
        if plan.reinstatement is not None:
            rows = plan.reinstatement.add_rows(log, rows)
        if truncate_tail(log, end, states, plan.cuts, rows, changes.deleted, reinstated=earlier.keys()):
            return


def _truncate_state(before: PartitionState, identity: str, plan: RestorePlan) -> PartitionState:
    """Return the next state of a partition that is truncated, or that restarts at the snapshot."""
    assert plan.epoch is not None
    cut = plan.cuts[before.partition]
    # A mirror whose source started after the snapshot's end now starts at that end, with nothing before it.
    clamped = {
        name: min(getattr(before, name), cut.end) for name in ("cleaned", "deletes_from", "records_from", "origin")
    }
    if cut.restarts_log and before.partition in plan.last:
        last = plan.last[before.partition]
        return before.restart_at_snapshot(identity, cut.end, number=plan.epoch, last=last, taken=plan.taken, **clamped)
    return before.next_epoch(identity, cut.end, number=plan.epoch, start=cut.start, **clamped)


def _release_returned(log: TopicLog, reinstatement: Reinstatement, intent: Intent) -> None:
    """Delete the records that are back in the log from the quarantine, so that nobody requeues them."""
    if not quarantine.exists(log):
        return
    # Pin the quarantine before reading the intent. If that is still open, no row belongs to a later restore.
    quarantined = quarantine.read_rows(log, at=tables.read_latest_version(log.spark, log.quarantine))
    end = read_log_end(log, pin=True)
    if end.intent is None or end.intent.id != intent.id:
        return
    records = bronze.read_records(log, offset=min(cut.drop for cut in reinstatement.cuts.values()), at=end.version)
    returned = quarantined.join(records, ["partition", "offset", "epoch"], "left_semi")
    quarantine.update_rows(log, returned, "WHEN MATCHED AND t.outcome IS NULL THEN DELETE")


def _restore_silver(
    log: TopicLog, plan: RestorePlan, intent: Intent, known: LogEnd, *, now: int, target: Progress | None
) -> LogEnd:
    """Restore and fence silver, keeping the current properties and columns. Return the last log end that was read."""
    copy = None if plan.copy is None else TableRef.of(log.root, log.name, plan.copy)
    attempts = Attempts(
        log.name,
        "could not restore the latest table",
        "Try again; the next write will resume the restore.",
        reason="the latest table changed during the restore",
    )
    has_overwritten = False
    while attempts.start_next():
        # Read silver's version before the intent. If the intent is still open, every write that follows the
        # finished restore has a later version.
        version = _read_silver_version(log)
        end = read_log_end(log, known=known)
        is_finished = _read_restore_id(log) == intent.id or end.intent is None or end.intent.id != intent.id
        try:
            if is_finished:
                if has_overwritten:
                    # An erasure may have followed the other process's restore, and the rollback may have undone it.
                    erased.purge_restored(log, intent.id, now=now)
                return end
            target_progress = target or read_progress_from(log, StateLocation(plan.version, copy))
            rewrite = plan.copy is None and not retention.is_delta_restore_safe(log, plan.version, now=now)
            # A rewrite keeps silver's current retention, which an interrupted RESTORE may have shortened.
            if rewrite and retention.extend_retention(log, now=now):
                continue
            has_overwritten = True
            if not confirm_or_roll_back(log, version, _overwrite(log, plan.version, copy, rewrite=rewrite), now=now):
                continue
            erased.purge_restored(log, intent.id, now=now)
            properties = {
                **silver.build_table_properties(log),
                **silver.build_delta_properties(log.config, retention.read_required_retention_ms(log, now=now)),
            }
            current = table_properties.read(log.spark, log.silver) or {}
            properties = keep_required(current, properties)
            if STATS_COLUMNS in current:
                del properties[STATS_COLUMNS]
            if any(current.get(name) != text for name, text in properties.items()):
                table_properties.change(log.spark, log.silver, properties)
            evolution.reconcile(log, tables.read(log.spark, log.silver).schema)
            # A merge based on the restored state may have committed in between. The next attempt undoes it.
            fenced = target_progress.with_restore_id(intent.id, restore_epoch=end.epoch)
            if upsert.write_progress(log, target_progress, fenced, now=now):
                return end
        except Conflict as error:
            if error.name != Conflict.name:
                raise
        except (NotFound, Damaged) as error:
            repair = repair_hint(log.name)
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


def _read_restore_id(log: TopicLog) -> str | None:
    try:
        return read_progress(log, from_rows=True).restore
    except Damaged:
        return None


def _overwrite(log: TopicLog, version: int, copy: TableRef | None, *, rewrite: bool) -> int | None:
    """Replace silver's contents with the target version or snapshot copy. Return the commit version."""
    if copy is None:
        return return_to_version(log, version, rewrite=rewrite)
    rows = tables.read(log.spark, copy)
    try:
        return tables.overwrite(rows, log.silver, partitioned_by=("bucket",))
    except NotFound:
        return tables.create(
            rows, log.silver, partitioned_by=("bucket",), properties=silver.build_table_properties(log)
        )
