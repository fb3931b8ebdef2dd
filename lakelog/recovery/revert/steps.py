"""Write a revert. The intent is committed first, and the next writer finishes an interrupted one.

1. Replace the affected rows of the latest table in one commit, which also fences merges in progress.
2. Copy the load's records to the quarantine, except those that are kept for later dumps.
3. In one commit to the log, turn those records into holes, put back the returning rows that compaction had removed,
   correct the soft deletes that carry the load's values, update the ledger, start a new epoch at the load's first
   offset, and close the intent.

The log is unchanged until the last step, so any process can compute the first step again. A revert that only
changes the ledger has only the last step.
"""

from __future__ import annotations

import uuid
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import Damaged, LogIncomplete
from lakelog.latest import evolution, silver, upsert
from lakelog.latest.fresh import TopicState
from lakelog.log import bronze, state, truncation
from lakelog.log.loads import Appends
from lakelog.log.tokens import TOKEN_PARTITION
from lakelog.metadata.log_rows import build_control_frame, build_control_row, build_log_schema
from lakelog.metadata.progress import Progress, read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.log_state import REVERT, Intent, PartitionState
from lakelog.model.records import build_lookup
from lakelog.model.retry import Attempts
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.quality import quarantine
from lakelog.recovery.revert import carried, changes
from lakelog.recovery.revert.changes import Changes
from lakelog.recovery.revert.entries import plan_entries
from lakelog.recovery.revert.kept import PLACE, Kept, redate_kept, takes_dump_times
from lakelog.recovery.revert.target import Target
from lakelog.snapshots import take
from lakelog.storage import frames, history, joins, tables
from lakelog.storage.lost_executors import repeat_if_lost

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def begin(log: TopicLog, target: Target, end: LogEnd, *, now: int, reload: bool = False) -> Intent | None:
    """Commit the intent to every partition. If the log state changed concurrently, write nothing and return None."""
    return state.open_intent(log, end, REVERT, {"loads": dict(target.choice), "at": now, "reload": reload}, now=now)


def format_source(intent: Intent) -> str:
    """Return the ``source`` of a revert's records in the quarantine."""
    return f"{REVERT} {intent.id}"


def finish(log: TopicLog, intent: Intent, *, now: int, planned: Changes | None = None) -> Changes | None:
    """Finish a pending revert. Several processes can run this concurrently.

    If its result can no longer be computed, or the latest table is lost, the revert is abandoned. The topic then still
    has the load, and accepts writes again.

    Args:
        planned: The changes that were computed before the intent was written.

    Returns:
        The changes, if this call committed them.
    """
    return repeat_if_lost(
        log.name, lambda is_repeat: _run_steps(log, intent, None if is_repeat else planned, now), release=False
    )


def _run_steps(log: TopicLog, intent: Intent, planned: Changes | None, now: int) -> Changes | None:
    committed = None
    abandoned = f"{intent.id} abandoned"
    attempts = Attempts(log.name, "could not finish the revert", "Try again; the next write will resume it.")
    while attempts.start_next():
        try:
            progress = read_progress(log, from_rows=True)
        except Damaged:
            state.complete_intent(log, intent, now=now)
            raise
        end = read_log_end(log, pin=True)
        if end.intent is None or end.intent.id != intent.id:
            return committed
        if progress.restore == abandoned:
            state.complete_intent(log, intent, now=now)
            return None
        target = Target.of(Appends(log, end.version), intent.arguments["loads"])
        if not target.ranges:
            if _update_log(log, intent, end, target, Kept(), now=now):
                return None
            continue
        if progress.restore != intent.id:
            try:
                if planned is None or not planned.is_current(TopicState(progress, end)):
                    planned = changes.compute_changes(log, TopicState(progress, end), target)
            except LogIncomplete as error:
                log_warning("The interrupted revert is abandoned. %s", error)
                # The fence decides between this process and one that can still commit its changes.
                upsert.write_progress(log, progress, progress.with_restore_id(abandoned), now=now)
                continue
            evolution.reconcile(log, evolution.validate_schema(log))
            progress = _move_to_next_epoch(progress, end, target).with_restore_id(intent.id)
            if not changes.commit(log, planned, progress, now=intent.arguments["at"]):
                continue
            committed = planned
        kept = committed.kept if committed else changes.find_kept_again(log, TopicState(progress, end), target)
        corrections = (
            committed.corrections
            if committed
            else changes.find_corrections_again(log, TopicState(progress, end), target, intent.arguments["at"])
        )
        _snapshot_if_needed(log, intent, end, now=now)
        removed = kept.exclude(_select_records(tables.read(log.spark, log.table), target))
        quarantine.add_removed(
            log, removed, target.rows, reason=quarantine.REVERTED, source=format_source(intent), now=now
        )
        if _update_log(log, intent, end, target, kept, now=now, corrections=corrections):
            return committed


def _select_records(stored: DataFrame, target: Target) -> DataFrame:
    # Another process may have finished, and a restore may have reused the offsets.
    is_of_load = F.col("batch").isin(sorted({row.batch for row in target.rows}))
    return stored.filter("segment >= 0 AND control IS NULL").filter(target.contains() & is_of_load)


def _move_to_next_epoch(progress: Progress, end: LogEnd, target: Target) -> Progress:
    """Label the merged offsets with the epoch that the revert starts, so that the table gets a new snapshot id."""
    firsts = target.firsts
    marks = {
        index: replace(mark, epoch=end.epoch + 1) if index in firsts and mark.offset >= firsts[index] else mark
        for index, mark in progress.marks.items()
    }
    return replace(progress, marks=marks)


def _snapshot_if_needed(log: TopicLog, intent: Intent, end: LogEnd, *, now: int) -> None:
    """Snapshot the reverted table if the log is truncated.

    A rebuild of such a topic starts from a snapshot, and the existing snapshots may contain the reverted load.
    """
    if end.needs_snapshot and (progress := read_progress(log, from_rows=True)).restore == intent.id:
        note = "taken by a revert"
        take.take_snapshot(log, progress, progress.version or 0, end, name=None, keep=None, note=note, now=now)


def _update_log(
    log: TopicLog,
    intent: Intent,
    end: LogEnd,
    target: Target,
    kept: Kept,
    *,
    now: int,
    corrections: DataFrame | None = None,
) -> bool:
    """Commit the last step. Return False if the log state has changed."""
    at = intent.arguments["at"]
    identity = uuid.uuid4().hex
    returning, refilled = _find_returning_records(log, end, target, at)
    states = {
        index: _start_epoch(tail.state, identity, end.epoch + 1, target.firsts.get(index, tail.end), index in refilled)
        for index, tail in end.tails.items()
    }
    removed: list[truncation.RowRange] = []
    written = []
    for row in target.rows:
        ranges = target.select(row)
        removed += [(row.partition, row.segment, part.first, part.end - 1, row.batch, False) for part in ranges]
        removed.append((row.partition, row.segment, row.end - 1, row.end - 1, row.batch, True))
        rewritten = build_control_row(
            row.partition, row.segment, row.end - 1, row.epoch, row.revert(ranges, at, kept.ranges), row.batch
        )
        written.append((rewritten, row.appended_ms))
    for entry in plan_entries(target, reload=intent.arguments.get("reload", False)):
        removed.append((TOKEN_PARTITION, entry.segment, entry.offset, entry.offset, entry.batch, True))
        written.append((entry.encode(), entry.appended_ms))
    if not removed:
        # The token of an empty dump has expired since the revert was planned.
        state.complete_intent(log, intent, now=now)
        return True

    rows = build_control_frame(log.spark, log.types, [state.build_state_row(s, log.uuid) for s in states.values()], now)
    # Rewritten rows keep the time of their append.
    for ms in sorted({ms for _, ms in written}):
        rows = rows.unionAll(build_control_frame(log.spark, log.types, [row for row, of in written if of == ms], ms))
    metadata = state.build_state_metadata(REVERT, states, id=identity, checked=end.version, ends=end.ends())
    rows = rows if returning is None else rows.unionAll(returning)
    if kept.places is not None:
        # The commit deletes whole ranges, and inserts these again.
        records = _select_records(history.read_pinned(log.spark, log.table, end.version), target)
        if takes_dump_times(log, end, target):
            records = redate_kept(log, target, records.join(kept.places, PLACE)).drop("kept_by")
        else:
            records = records.join(kept.places, PLACE, "left_semi")
        rows = rows.unionByName(frames.checkpoint_lazily(records))
    if corrections is not None:
        corrected, rows = carried.correct_log(log, end, target, rows, corrections)
        removed += corrected
    return truncation.replace_rows(log, end, removed, rows, user_metadata=metadata)


def _start_epoch(before: PartitionState, identity: str, epoch: int, first: int, refilled: bool) -> PartitionState:
    """Start the epoch at the load's first offset, so that exactly the consumers who have read it must rewind.

    A consumer may have passed a ``refilled`` offset while it was empty, so all of them must then bootstrap again.
    """
    deletes_from = max(before.deletes_from, first + 1) if refilled else before.deletes_from
    return before.next_epoch(
        identity, first, number=epoch, intent=None, rolled=before.rolled, deletes_from=deletes_from
    )


def _find_returning_records(log: TopicLog, end: LogEnd, target: Target, at: int) -> tuple[DataFrame | None, set[int]]:
    """Build log records for the rows that the revert wrote at time ``at`` and that compaction had removed.

    Returns:
        The records, if any, and the partitions in which some precede the load.

    Cost: none unless the log was compacted. Otherwise one scan each of the latest table and the log's offsets.
    """
    states = end.states()
    ranges = []
    for row in target.appends.rows:
        if row.partition in target.firsts and row.first < states[row.partition].cleaned:
            start = max(row.first, states[row.partition].complete_from)
            ranges.append((row.partition, start, row.end, row.segment, row.batch, row.appended_ms))
    if not ranges:
        return None, set()
    ddl = "b_partition INT, b_first BIGINT, b_end BIGINT, segment BIGINT, batch STRING, b_ms BIGINT"
    batches = F.broadcast(frames.create_local_frame(log.spark, ddl, ranges))
    with tables.translate_errors(log.name):
        rows = silver.read_rows(log).filter((F.unix_millis("merged_at") == at) & F.col("delete_horizon").isNull())
        present = bronze.read_records(log, at=end.version).select("partition", "offset")
        rows = rows.join(joins.hint_shuffle(present), ["partition", "offset"], "left_anti")
        rows = rows.join(batches, F.expr("`partition` = b_partition AND `offset` >= b_first AND `offset` < b_end"))
        rows = rows.withColumns({"appended_at": F.timestamp_millis("b_ms"), "control": F.lit(None).cast("string")})
        rows = frames.checkpoint_lazily(rows.select(*build_log_schema(log.types).names))
        first = build_lookup([target.firsts.get(index, 0) for index in range(log.partitions)], F.col("partition"))
        early = rows.groupBy("partition").agg(F.max(F.col("offset") < first)).collect()
    return rows if early else None, {index for index, precedes in early if precedes}
