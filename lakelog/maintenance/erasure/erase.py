"""Erase a key from all of a topic's tables. The key is identified by its digest, so the erasure never stores it.

The intent is committed first. Appends in progress conflict with it, and the next writer finishes an interrupted
erasure. The remaining steps are idempotent:

1. Add the digest to the list of erased keys (`lakelog.latest.erased`), which restores, imports and requeues consult.
2. Copy the named snapshots that contain the key to separate tables without it.
3. Fence silver, so that no merge that saw the key can commit, and delete the key from it.
4. Record in the log state that records will be missing, and delete them.
5. Delete the key from the published table and the quarantine, and redact verdicts and run reports (`redaction`).
6. Rewrite the files in which deletion vectors only hide those rows, and close the intent.

Old data files remain until their retention ends; see `lakelog.maintenance.erasure.receipt`.
"""

from __future__ import annotations

import itertools
import json
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.errors import Conflict, LakelogError
from lakelog.ingest.inputs import keys
from lakelog.ingest.inputs.keys import ParsedKey
from lakelog.latest import erased, merge, upsert
from lakelog.latest.erased import Erasure, build_key_digest_sql, hash_key_text
from lakelog.log import state, truncation
from lakelog.maintenance import maintain
from lakelog.maintenance.erasure import published, redaction
from lakelog.metadata import snapshot_registry, verdicts
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.progress import read_progress
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.json_values import to_json_value
from lakelog.model.log_state import ERASE, Intent
from lakelog.model.names import TableRef, format_json_key
from lakelog.model.retry import MAX_ATTEMPTS, Attempts
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning
from lakelog.publishing.ownership import find_owned
from lakelog.publishing.target import locate as locate_published
from lakelog.quality import quarantine
from lakelog.snapshots import take, time_travel
from lakelog.storage import catalog, frames, history, table_properties, tables
from lakelog.storage.statement import small_statement

RETRY_ADVICE = "Try again; the next write will resume the erasure."


@dataclass(frozen=True)
class KeyDigests:
    """The digest of the key to erase, and the digests of its text forms in verdicts and reports."""

    digest: str
    quoted: tuple[str, ...]

    @classmethod
    def from_key(cls, log: TopicLog, key: ParsedKey) -> KeyDigests:
        """Compute the digests of a key, with one single-row Spark job."""
        variants = _list_equivalent_keys(key.value)
        rows = keys.build_key_frame(log.spark, variants, key.kind)
        with small_statement(log.spark):
            collected = rows.selectExpr(
                f"{build_key_digest_sql(log.uuid, key.kind)} AS digest", "to_json(struct(key)) AS text"
            ).collect()
        texts = {format_json_key(row["text"]) for row in collected}
        texts |= {
            serialize(to_json_value(variant, key.kind)) for variant in variants for serialize in (json.dumps, str)
        }
        return cls(collected[0]["digest"], tuple(sorted(hash_key_text(log.uuid, text) for text in texts)))

    def build_match_sql(self, log: TopicLog) -> str:
        """Build the condition that a row of the topic has the key."""
        return f"{build_key_digest_sql(log.uuid, log.types.key)} = '{self.digest}'"


def _list_equivalent_keys(value: Any) -> list[Any]:
    """Return all values that a merge treats as the same key: each 0.0 in it can also be -0.0."""
    from pyspark.sql import Row

    if isinstance(value, Row):
        fields = value.asDict()
        return [
            Row(**dict(zip(fields, values, strict=True)))
            for values in itertools.product(*map(_list_equivalent_keys, fields.values()))
        ]
    return [0.0, -0.0] if isinstance(value, float) and value == 0 else [value]


@dataclass(frozen=True)
class KeyOccurrences:
    """The occurrences of a key.

    Attributes:
        log: the record count and last offset in each partition.
        silver: the number of silver rows.
        live: how many of those are not tombstones.
        quarantine: the number of quarantined rows.
        verdicts: the number of rule results that may quote the key.
        runs: the number of run reports that may quote the key.
        snapshots: the names or ids of the snapshots that must be copied without the key.
        copies: the existing separate tables of those snapshots.
        unread: the number of unparsed quarantine rows, which cannot be searched.
        published: the number of rows in the published table, or None if the topic has none.
    """

    log: Mapping[int, tuple[int, int]]
    silver: int
    live: int
    quarantine: int
    verdicts: int
    runs: int
    snapshots: tuple[str, ...]
    copies: tuple[str, ...]
    unread: int
    published: int | None = None

    @property
    def records(self) -> int:
        """The number of records in the log."""
        return sum(count for count, _ in self.log.values())

    @property
    def in_tables(self) -> bool:
        """Whether the key has records or rows, as opposed to only being quoted in verdicts and reports."""
        return bool(self.log or self.silver or self.quarantine or self.snapshots or self.published)


def find(log: TopicLog, target: KeyDigests) -> KeyOccurrences:
    """Find all occurrences of a key.

    Raises:
        Damaged: a snapshot that contains the key is not fully readable, so an erasure could not finish.

    Cost: scans the keys of the log, silver, the quarantine and each retained snapshot. Snapshots that contain the key
    are read in full.
    """
    hit = F.expr(target.build_match_sql(log))
    records = _count_in_log(log, target)
    with tables.translate_errors(log.silver):
        rows = tables.read(log.spark, log.silver).filter((F.col("bucket") >= 0) & hit)
        in_silver = frames.sum_columns(rows, held=F.lit(1), live=F.when(~F.col("tombstone"), 1).otherwise(0))
    in_quarantine = {"held": 0, "unread": 0}
    if quarantine.exists(log):
        with tables.translate_errors(log.quarantine):
            unread = F.col("key").isNull() & F.col("raw").isNotNull()
            in_quarantine = frames.sum_columns(
                tables.read(log.spark, log.quarantine),
                held=F.when(hit, 1).otherwise(0),
                unread=F.when(unread, 1).otherwise(0),
            )
    redactions = redaction.find(log, target.quoted)
    snapshots = _find_affected_snapshots(log, target)
    for entry in snapshots:
        time_travel.require_readable(log, entry)
    names = tuple(sorted(entry.name or entry.id.text for entry in snapshots))
    copies = tuple(sorted({entry.copy for entry in snapshots if entry.copy is not None}))
    owned = find_owned(log)
    return KeyOccurrences(
        records,
        in_silver["held"],
        in_silver["live"],
        in_quarantine["held"],
        len(redactions.verdicts),
        len(redactions.runs),
        names,
        copies,
        in_quarantine["unread"],
        None if owned is None else published.count_rows(log, owned, target.digest),
    )


def _count_in_log(log: TopicLog, target: KeyDigests) -> dict[int, tuple[int, int]]:
    rows = tables.read(log.spark, log.table).filter((F.col("segment") >= 0) & F.col("control").isNull())
    matches = rows.filter(target.build_match_sql(log)).groupBy("partition")
    with tables.translate_errors(log.table):
        counted = matches.agg(F.count(F.lit(1)), F.max("offset")).collect()
    return {partition: (records, last) for partition, records, last in sorted(counted)}


def _find_affected_snapshots(log: TopicLog, target: KeyDigests) -> list[SnapshotEntry]:
    """Return the snapshots that contain the key and are named, copied or the newest (which never expires)."""
    registered = snapshot_registry.read_entries(log.spark, log.root, log.uuid)
    newest = take.find_newest(registered, read_log_end(log))
    entries = [
        entry
        for entry in registered
        if entry.name is not None or entry.copy is not None or entry is newest or entry is registered[-1]
    ]
    condition = f"bucket >= 0 AND {target.build_match_sql(log)}"
    contains_key: dict[tuple[int, str | None], bool] = {}
    for entry in entries:
        location = (entry.version, entry.copy)
        if location not in contains_key:
            contains_key[location] = time_travel.has_matching_rows(log, entry, condition)
    return [entry for entry in entries if contains_key[(entry.version, entry.copy)]]


def begin(log: TopicLog, target: KeyDigests, copies: Sequence[str], end: LogEnd, *, now: int) -> Intent | None:
    """Commit the intent to every partition. If the log changed concurrently, write nothing and return None.

    ``copies`` names the snapshot copies that contain the key.

    Raises:
        Damaged: silver's control rows were modified, or it was manually restored to a state the log cannot update.
        Refused: the ordering rule has changed (RULE_CHANGED). A rebuild needs the complete log, so it must come first.
    """
    state.require_writable(log, end)
    # Silver cannot be fenced without valid merge progress, so check that before writing anything.
    merged = read_progress(log, from_rows=True)
    merge.require_rule(log, merged)
    merge.require_no_gap(log, merged, end)
    arguments = {"digest": target.digest, "quoted": list(target.quoted), "copies": list(copies), "at": now}
    return state.open_intent(log, end, ERASE, arguments, now=now)


def finish(log: TopicLog, end: LogEnd, intent: Intent, *, now: int) -> None:
    """Finish a pending erasure. Several processes can run this concurrently.

    Raises:
        Conflict: every attempt hit a commit conflict.
    """
    target = KeyDigests(intent.arguments["digest"], tuple(intent.arguments["quoted"]))
    # The open intent blocks appends, so every process sees the same end offsets.
    erasure = Erasure(log.uuid, intent.id, target.digest, end.epoch, end.ends(), intent.arguments["at"])
    erased.add(log.spark, log.root, erasure)
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    _erase_from_snapshots(log, target, intent)
    _erase_from_silver(log, intent, erasures, now=now)
    _erase_from_log(log, target, intent, now=now)
    _erase_from_published(log, target)
    _erase_from_other_tables(log, target, intent)
    purge(log)
    state.complete_intent(log, intent, now=now)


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
        for entry in _find_affected_snapshots(log, target):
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
    # The intent also lists copies that were unregistered before an interruption. Older intents have no such list.
    for name in sorted({*intent.arguments.get("copies", ()), *(copy for _, copy in new_copies if copy is not None)}):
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
        occurrences = _count_in_log(log, target)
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


def _erase_from_published(log: TopicLog, target: KeyDigests) -> None:
    """Delete the key from the published table. It is the user's, so a fault in it must not keep the intent open."""
    try:
        published.delete_key(log, target.digest)
    except LakelogError as error:
        log_warning("%s: the key stays in the published table for now: %s", log.name, error)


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
    redaction.redact(log, target.quoted)


def list_data_tables(log: TopicLog) -> dict[str, TableRef]:
    """Return the tables that store the topic's keys: bronze, silver and, if it exists, the quarantine."""
    main_tables = {"log": log.table, "silver": log.silver}
    return {**main_tables, "quarantine": log.quarantine} if quarantine.exists(log) else main_tables


def list_report_tables(log: TopicLog) -> dict[str, TableRef]:
    """Return those of the lake's verdicts and runs tables that exist."""
    candidates = {"verdicts": verdicts.locate_table(log.root), "runs": redaction.get_runs_table(log.root)}
    return {name: table for name, table in candidates.items() if table_properties.read(log.spark, table) is not None}


def find_restrictions(log: TopicLog) -> list[str]:
    """Return the reasons why the catalog will not let this session remove a key from the files. Writes nothing."""
    skipped: list[str] = []
    for table in filter(None, (log.table, locate_published(log))):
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
