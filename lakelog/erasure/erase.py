"""Erase keys from all of a topic's tables. They are identified by their digests, so the erasure never stores them.

The intent is committed first. Appends in progress conflict with it, and the next writer finishes an interrupted
erasure. The remaining steps are idempotent:

1. Add the digests to the list of erased keys (`registration`), which appends, restores, imports and requeues consult.
2. Copy the named snapshots that contain the key to separate tables without it.
3. Fence silver, so that no merge that saw the key can commit, and delete the key from it.
4. Record in the log state that records will be missing, and delete them.
5. Delete the key from the published tables and the quarantine, and redact verdicts and run reports (`redaction`).
6. Rewrite the files in which deletion vectors only hide those rows, and close the intent.

Old data files remain until their retention ends; see `receipt` and `completion`.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Sequence

from lakelog.erasure import published, redaction, registration
from lakelog.erasure.occurrences import count_in_log, find_affected_snapshots, list_data_tables, list_report_tables
from lakelog.erasure.targets import KeyDigests
from lakelog.errors import Conflict, LakelogError
from lakelog.latest import merge, upsert
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure
from lakelog.log import state, truncation
from lakelog.maintenance import maintain
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.log_state import ERASE, Intent
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.publishing.target import list_published
from lakelog.quality import quarantine
from lakelog.quality.retention import redact_closed
from lakelog.snapshots import time_travel
from lakelog.storage import catalog, history, table_properties, tables

RETRY_ADVICE = "Try again; the next write will resume the erasure."


def begin(
    log: TopicLog, target: KeyDigests, copies: Sequence[str], end: LogEnd, *, is_reloading: bool, now: int
) -> Intent | None:
    """Commit the intent to every partition. If the log changed concurrently, write nothing and return None.

    ``copies`` names the snapshot copies that contain a key. ``is_reloading`` means that the topic has replaced another,
    and has not read all of that topic's input yet.

    Raises:
        Damaged: silver's control rows were modified, or it was manually restored to a state the log cannot update.
        Refused: the ordering rule has changed (RULE_CHANGED). A rebuild needs the complete log, so it must come first.
    """
    state.require_writable(log, end)
    # Silver cannot be fenced without valid merge progress, so check that before writing anything.
    merged = read_progress(log, from_rows=True)
    merge.require_rule(log, merged)
    merge.require_no_gap(log, merged, end)
    arguments = {**target.store(log, now=now), "copies": list(copies), "is_reloading": is_reloading, "at": now}
    return state.open_intent(log, end, ERASE, arguments, now=now)


def finish(log: TopicLog, end: LogEnd, intent: Intent, *, now: int) -> None:
    """Finish a pending erasure. Several processes can run this concurrently.

    Raises:
        Conflict: every attempt hit a commit conflict.
    """
    target = KeyDigests.load(log, intent.arguments)
    registration.register(log, target, end, intent)
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    _erase_from_snapshots(log, target, intent)
    _erase_from_silver(log, intent, erasures, now=now)
    _erase_from_log(log, target, intent, now=now)
    _erase_from_published(log, target, intent)
    _erase_from_other_tables(log, target, intent)
    purge(log)
    state.complete_intent(log, intent, now=now, erasures=len({erasure.id for erasure in erasures}))


def _erase_from_snapshots(log: TopicLog, target: KeyDigests, intent: Intent) -> None:
    """Copy the snapshots that contain the key to tables without it, and drop their previous copies.

    Raises:
        Conflict: the registry changed on every attempt.
        Damaged: a snapshot is unreadable. It can still be deleted.
    """
    new_copies: dict[tuple[int, str | None], str] = {}
    attempts = Attempts(
        log.name, "could not rewrite the snapshots", RETRY_ADVICE, reason="a snapshot changed during the erasure"
    )
    while attempts.start_next():
        stale = False
        for entry in find_affected_snapshots(log, target):
            location = (entry.version, entry.copy)
            if location not in new_copies:
                new_copies[location] = maintain.derive_copy_name(
                    f"{entry.uuid} {entry.id.text} {entry.version} {entry.copy} {target.digest}"
                )
            # Check again if the snapshot was moved, replaced or deleted concurrently.
            with time_travel.translate_snapshot_errors(log, entry):
                stale |= not maintain.materialize_snapshot(log, entry, new_copies[location])
        if not stale:
            break
    # The intent also lists copies that were unregistered before an interruption.
    for name in sorted({*intent.arguments["copies"], *(copy for _, copy in new_copies if copy is not None)}):
        maintain.drop_copy(log, name)


def _erase_from_silver(log: TopicLog, intent: Intent, erasures: list[Erasure], *, now: int) -> None:
    """Fence silver so that merges in progress cannot commit, then delete the key."""
    attempts = Attempts(log.name, "could not update the latest table", RETRY_ADVICE)
    while attempts.start_next():
        before = read_progress(log, from_rows=True)
        if before.restore != intent.id and not upsert.write_progress(
            log, before, before.with_restore_id(intent.id), now=now
        ):
            continue
        try:
            erased.delete_erased(
                log.spark, log.silver, log.uuid, erasures, user_metadata=json.dumps({"lakelog": ERASE})
            )
            return
        except Conflict as error:
            if error.name != Conflict.name:
                raise


def _erase_from_log(log: TopicLog, target: KeyDigests, intent: Intent, *, now: int) -> None:
    """Mark the log as missing records and deletes, then delete the key. Batch rows are kept to preserve offsets."""
    attempts = Attempts(log.name, "could not update the log", RETRY_ADVICE)
    while attempts.start_next():
        end = read_log_end(log, pin=True)
        occurrences = count_in_log(log, target)
        if not occurrences or end.intent is None or end.intent.id != intent.id:
            return
        states = {
            index: end.tails[index].state.next(
                uuid.uuid4().hex,
                cleaned=max(end.tails[index].state.cleaned, last + 1),
                deletes_from=end.tails[index].end,
            )
            for index, (_, last) in occurrences.items()
            if end.tails[index].state.cleaned <= last or end.tails[index].state.deletes_from < end.tails[index].end
        }
        if states and not state.change_state(log, end, states, ERASE, now=now):
            continue
        # Spare records appended after another process finished the erasure: they have a higher offset or epoch.
        ranges = " OR ".join(
            f"(partition = {index} AND offset <= {last})" for index, (_, last) in sorted(occurrences.items())
        )
        where = (
            f"partition IN ({', '.join(map(str, sorted(occurrences)))}) AND ({ranges})"
            f" AND segment >= 0 AND epoch <= {end.epoch} AND control IS NULL"
        )
        try:
            truncation.delete_rows(
                log,
                f"{where} AND {target.build_match_sql(log)}",
                user_metadata=build_metadata(ERASE, id=intent.id, checked=end.version, ends=end.ends()),
            )
            return
        except Conflict as error:
            if error.name != Conflict.name:
                raise


def _erase_from_published(log: TopicLog, target: KeyDigests, intent: Intent) -> None:
    """Delete the key from the published tables. They are the user's, so a fault must not keep the intent open."""
    for aimed, _ in list_published(log):
        try:
            published.delete_keys(aimed, target.digests, intent)
        except LakelogError as error:
            log_warning("%s: the key stays in the %s for now: %s", log.name, aimed.target.noun, error)


def _erase_from_other_tables(log: TopicLog, target: KeyDigests, intent: Intent) -> None:
    """Erase the key from the quarantine, verdicts and runs. Rows quarantined after the intent closed are kept."""
    has_quarantine = quarantine.exists(log)
    for _ in range(MAX_ATTEMPTS):
        rows = None
        if has_quarantine:
            rows = quarantine.read_rows(log, at=tables.read_latest_version(log.spark, log.quarantine))
        end = read_log_end(log, pin=True)
        if end.intent is None or end.intent.id != intent.id:
            return
        matches = None if rows is None else rows.filter(f"key IS NOT NULL AND {target.build_match_sql(log)}")
        with tables.translate_errors(log.quarantine):
            if matches is None or matches.isEmpty():
                break
        # Repeat until none is left: an append that started earlier may have updated a row concurrently.
        quarantine.update_rows(
            log,
            matches,
            "WHEN MATCHED AND t.outcome IS NULL AND t.attempt <=> s.attempt THEN DELETE",
            attempt=F.col("attempt"),
        )
    else:
        raise Conflict(f"{log.name}: the key is still in the quarantine after {MAX_ATTEMPTS} attempts. {RETRY_ADVICE}")
    if has_quarantine:
        redact_closed(log)
    redaction.redact(log, target.quoted)


def find_restrictions(log: TopicLog) -> list[str]:
    """Return the reasons why the catalog will not let this session remove a key from the files. Writes nothing."""
    skipped: list[str] = []
    for table in (log.table, *(table for _, table in list_published(log))):
        if catalog.CATALOG_MANAGED in (table_properties.read(log.spark, table) or {}):
            with catalog.skip_if_restricted(skipped), tables.translate_errors(table):
                log.spark.sql(f"VACUUM {table.sql()} DRY RUN").collect()
    return skipped


def purge(log: TopicLog) -> list[str]:
    """Remove the rows that deletion vectors hide from all live files. Return what the catalog did not allow."""
    skipped: list[str] = []
    for table in (list_data_tables(log) | list_report_tables(log)).values():
        with catalog.skip_if_restricted(skipped):
            erased.purge_deleted_rows(log.spark, table)
    return skipped


def vacuum(log: TopicLog, end: LogEnd) -> list[str]:
    """Vacuum the topic's tables and the lake's verdicts and runs. Return what the catalog did not allow."""
    skipped: list[str] = []
    metadata = build_metadata("maintain", checked=end.version, ends=end.ends())
    for table in (list_data_tables(log) | list_report_tables(log)).values():
        with catalog.skip_if_restricted(skipped):
            history.vacuum(log.spark, table, user_metadata=metadata if table == log.table else None)
    return skipped
