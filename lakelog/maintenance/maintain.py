"""Table maintenance: sort and compact files, and vacuum old ones without breaking a retained snapshot.

A snapshot that outlives ``snapshot.retention.ms`` would force silver to retain every file removed since. It is
promoted (copied to a separate table) so that silver's retention can return to the configured value.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import CATALOG_RESTRICTED, Conflict, Damaged, InvalidRequest, NotFound
from lakelog.latest import silver
from lakelog.latest.erasure import erased
from lakelog.log.tokens import TOKEN_PARTITION
from lakelog.maintenance import small_files, vacuuming
from lakelog.maintenance.facts import TableFacts
from lakelog.maintenance.keyed_tables import LatestTable, PublishedTable
from lakelog.maintenance.ledger_trimming import trim_ledger
from lakelog.maintenance.rewrites import Rewrites
from lakelog.metadata import snapshot_registry
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.metadata.tail import LogEnd
from lakelog.model import limits
from lakelog.model.names import TableRef
from lakelog.model.results import Maintained
from lakelog.model.retry import MAX_ATTEMPTS
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import CHOSEN_RETENTION
from lakelog.model.warning import log_warning
from lakelog.publishing.expiry import renew_cursor
from lakelog.publishing.ownership import list_owned
from lakelog.publishing.vacuum import vacuum_published
from lakelog.snapshots import retention, time_travel
from lakelog.storage import filesystem, history, table_properties, tables
from lakelog.storage.catalog import skip_if_restricted
from lakelog.storage.lock import get_lock_path, table_lock
from lakelog.storage.reader import open_table, read_commit_ages
from lakelog.storage.table_properties import IDENTITY

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

COPY_PREFIX = "snapshot_"
COPY_NAME = re.compile("snapshot_[0-9a-f]{12}")
# The lake's system tables. Every run, verdict and offset commit adds a small file to one of them.
SYSTEM_TABLES = ("runs", "snapshots", "verdicts", "positions", "erased", "exports", "streams", "versions")
MIN_FILES_TO_COMPACT = 32
# Each run commits twice to the runs table. Every commit that Delta keeps makes the table slower to open.
BUSY_RUNS_VERSION = 1000
BUSY_RUNS_RETENTION = "interval 1 hour"
# From this version on, the log and the published table keep commits no longer than Delta keeps their data files.
BUSY_LOG_VERSION = 10_000
DATA_RETENTION_MS = 7 * retention.DAY_MS
# The path of a file in a segment of records. Some catalogs use random paths, and their files never match.
RECORD_FILE = re.compile(r"/partition(=|%3D)\d+/segment(=|%3D)\d+/[^/]+$")
# Grace period for an unregistered copy on storage without locks.
COPY_GRACE_MS = 3_600_000


def maintain(
    log: TopicLog,
    end: LogEnd,
    expired: Sequence[str],
    *,
    now: int,
    full: bool = False,
    is_vacuum_due: bool = True,
    idle_ms: int = 0,
) -> Maintained:
    """Run the steps of `Topic.maintain` that follow snapshot expiry. Each step is idempotent.

    Unless ``is_vacuum_due``, only the tables that cannot wait are vacuumed (see `vacuuming`), and the ledger is
    not trimmed. A run passes the time since its last maintenance as ``idle_ms``, so that a purge is not late.
    """
    bronze = TableFacts(log.spark, log.table)
    compacted: dict[str, tuple[int, int]] = {}
    skipped: list[str] = []
    with skip_if_restricted(skipped):
        compacted["bronze"] = _maintain_log(log, bronze, end, full=full)
    latest = LatestTable(log)
    published = [PublishedTable(aimed, table) for aimed, table in list_owned(log)]
    rewrites = Rewrites(log, now=now, full=full, idle_ms=idle_ms)
    rewrites.run([latest, *published])
    compacted |= rewrites.files
    skipped += rewrites.skipped
    promoted = promote(log, now=now)
    retention.apply_retention(log, log.config, now=now)
    with skip_if_restricted(skipped), contextlib.suppress(Conflict):
        _shorten_busy_history(log, end, [one.table for one in published])
    dropped = drop_unused_copies(log)
    own = [bronze, latest.facts]
    vacuumed = []
    if (table_properties.read(log.spark, log.quarantine) or {}).get(IDENTITY) == log.uuid:
        own.append(TableFacts(log.spark, log.quarantine))
    for facts in own:
        with skip_if_restricted(skipped):
            if is_vacuum_due or not vacuuming.can_wait(facts):
                metadata = _build_commit_metadata(end) if facts is bronze else None
                history.vacuum(log.spark, facts.table, user_metadata=metadata)
                vacuumed.append(str(facts.table))
    for one in published:
        with skip_if_restricted(skipped):
            if is_vacuum_due or not vacuuming.can_wait(one.facts):
                vacuum_published(log.spark, one.table)
                vacuumed.append(str(one.table))
        renew_cursor(one.log, one.table)
    with skip_if_restricted(skipped):
        compacted |= _compact_system_tables(log)
        # A busy topic's runs table keeps its old files for only an hour.
        if is_vacuum_due or end.version >= BUSY_RUNS_VERSION:
            _vacuum_runs(log)
    if is_vacuum_due:
        trim_ledger(log, now=now)
    files = {name: (removed, added) for name, (removed, added) in compacted.items() if removed}
    return Maintained(log.name, files, list(expired), promoted, dropped, vacuumed, skipped)


def compact_bookkeeping(log: TopicLog, end: LogEnd) -> Maintained:
    """Compact the log's control rows and the lake's system tables, where they have many files."""
    compacted: dict[str, tuple[int, int]] = {}
    skipped: list[str] = []
    with skip_if_restricted(skipped):
        compacted["bronze"] = _optimize_log(log, end, closed=False)
        compacted |= _compact_system_tables(log)
        _shorten_runs_history(log)
    return Maintained(log.name, {name: files for name, files in compacted.items() if files[0]}, [], [], [], [], skipped)


def _build_commit_metadata(end: LogEnd) -> str:
    """Build the metadata for a bronze commit that changes no records."""
    return build_metadata("maintain", checked=end.version, ends=end.ends())


def _maintain_log(log: TopicLog, facts: TableFacts, end: LogEnd, *, full: bool) -> tuple[int, int]:
    """Combine the log's small files. If it is tiny, or with ``full``, also compact its closed segments whole."""
    is_whole = full or facts.size <= limits.REWRITTEN_TABLE_BYTES
    try:
        removed, added = small_files.combine_records(facts, end)
    except InvalidRequest as error:
        if error.name != CATALOG_RESTRICTED:
            raise
        # The platform rejects the size limit. A closed segment is then rewritten once, whatever its size.
        return _optimize_log(log, end, closed=True)
    if not is_whole and facts.files < MIN_FILES_TO_COMPACT:
        return removed, added
    other_removed, other_added = _optimize_log(log, end, closed=is_whole)
    return removed + other_removed, added + other_added


def _optimize_log(log: TopicLog, end: LogEnd, *, closed: bool) -> tuple[int, int]:
    """Compact bronze's ``closed`` segments, which receive no appends, and its tokens, ledger and state rows.

    Every row is kept. Appends read the control rows and have to retry if those are compacted under them, so that
    happens only once they have many files.
    """
    chosen = [
        f"(partition = {index} AND segment >= 0 AND segment < {tail.active})"
        for index, tail in sorted(end.tails.items())
        if closed and tail.active
    ]
    has_many = TableFacts(log.spark, log.table).files >= MIN_FILES_TO_COMPACT
    uris = open_table(log.spark, log.table).files() if has_many else []
    if sum(not RECORD_FILE.search(uri) for uri in uris) >= MIN_FILES_TO_COMPACT:
        chosen.append(f"partition = {TOKEN_PARTITION} OR segment < 0")
    if not chosen:
        return 0, 0
    return history.optimize(log.spark, log.table, " OR ".join(chosen), user_metadata=_build_commit_metadata(end))


def _vacuum_runs(log: TopicLog) -> None:
    """Delete the files that runs leave behind in the tables that they rewrite."""
    for table in (TableRef.of(log.root, "_lakelog", name) for name in ("runs", "streams")):
        exists = table_properties.read(log.spark, table) is not None
        if exists and tables.read_latest_version(log.spark, table) >= MIN_FILES_TO_COMPACT:
            with contextlib.suppress(Conflict):
                history.vacuum(log.spark, table)


def _shorten_busy_history(log: TopicLog, end: LogEnd, published: Sequence[TableRef]) -> None:
    """Keep a week of a busy log's and published table's versions, or ``snapshot.retention.ms`` if that is shorter.

    Snapshots and time travel read versions of the latest table, whose retention this leaves alone.
    """
    if end.version < BUSY_LOG_VERSION:
        return
    # Files must outlive the queries that read them, however briefly snapshots are kept.
    days = max(1, -(-min(silver.compute_retention(log.config), DATA_RETENTION_MS) // retention.DAY_MS))
    interval = f"interval {days} days"
    chosen = (table_properties.read(log.spark, log.table) or {}).get(CHOSEN_RETENTION)
    for table in (*published, log.table):
        stored = table_properties.read(log.spark, table) or {}
        wanted: dict[str, str] = {CHOSEN_RETENTION: interval} if table == log.table else {}
        if all(stored.get(name) in (None, chosen) for name in silver.RETENTION_PROPERTIES):
            wanted |= dict.fromkeys(silver.RETENTION_PROPERTIES, interval)
        if not wanted.items() <= stored.items():
            table_properties.change(log.spark, table, wanted)


def _shorten_runs_history(log: TopicLog) -> None:
    """Keep a busy runs table's old versions only briefly, unless the user has chosen a time. Nothing reads them."""
    table = TableRef.of(log.root, "_lakelog", "runs")
    stored = table_properties.read(log.spark, table)
    if stored is None or any(name in stored for name in silver.RETENTION_PROPERTIES):
        return
    if tables.read_latest_version(log.spark, table) >= BUSY_RUNS_VERSION:
        with contextlib.suppress(Conflict):
            table_properties.change(log.spark, table, dict.fromkeys(silver.RETENTION_PROPERTIES, BUSY_RUNS_RETENTION))


def _compact_system_tables(log: TopicLog) -> dict[str, tuple[int, int]]:
    """Compact and vacuum the system tables that have many files. Skip a table after a commit conflict."""
    compacted = {}
    for name in SYSTEM_TABLES:
        table = TableRef.of(log.root, "_lakelog", name)
        if table_properties.read(log.spark, table) is None or TableFacts(log.spark, table).files < MIN_FILES_TO_COMPACT:
            continue
        try:
            compacted[f"_lakelog/{name}"] = history.optimize(log.spark, table)
            history.vacuum(log.spark, table)
        except Conflict as error:
            log_warning("%s: skipped compacting %s because of a concurrent write: %s", log.name, table, error)
    return compacted


def promote(log: TopicLog, *, now: int) -> list[str]:
    """Copy snapshots older than ``snapshot.retention.ms`` to separate tables. Return their names or ids."""
    entries = [entry for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid) if entry.copy is None]
    if not entries:
        return []
    ages = read_commit_ages(log.spark, log.silver)
    retention = silver.compute_retention(log.config)
    promoted = []
    for entry in entries:
        if ages.get(entry.version, 0) <= retention:
            continue
        # The name depends on the number of erasures, so a leftover copy from before an erasure is never reused.
        erasure_count = len(erased.read_erasures(log.spark, log.root, log.uuid))
        identity = f"{entry.uuid} {entry.id.text} {entry.version} {erasure_count or ''}".rstrip()
        try:
            if materialize_snapshot(log, entry, derive_copy_name(identity)):
                promoted.append(entry.name or entry.id.text)
        except NotFound as error:
            log_warning("%s", error)
    return promoted


def exclude_erased_keys(log: TopicLog, name: str | None) -> None:
    """If a newly named snapshot contains erased keys, copy it to a separate table without them."""
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    if name is None or not erasures:
        return
    for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid):
        if entry.name == name and entry.copy is None:
            rows = history.read_pinned(log.spark, log.silver, entry.version).filter("bucket >= 0")
            with tables.translate_errors(log.silver):
                if rows.count() > erased.exclude_erased(rows, log.uuid, erasures).count():
                    materialize_snapshot(
                        log, entry, derive_copy_name(f"{entry.uuid} {entry.id.text} {entry.version} {len(erasures)}")
                    )


def derive_copy_name(text: str) -> str:
    """Derive the table name of a snapshot copy from text that uniquely identifies it."""
    return f"{COPY_PREFIX}{hashlib.sha256(text.encode()).hexdigest()[:12]}"


def materialize_snapshot(log: TopicLog, entry: SnapshotEntry, name: str) -> bool:
    """Copy a snapshot to a separate table and register it. Return False if it was changed or deleted concurrently.

    A concurrent `drop_copy` that read the registry earlier may still remove the table. After registering, check under
    the lock that the table exists, and copy it again if not.

    Raises:
        NotFound: the snapshot cannot be read.
        Conflict: the copy was removed on every attempt.
    """
    table = TableRef.of(log.root, log.name, name)
    _copy(log, entry, table)
    if not snapshot_registry.register_copy(log.spark, log.root, entry, name):
        return False
    for _ in range(MAX_ATTEMPTS):
        with table_lock(log.spark, table):
            if _copy_exists(log, table):
                return True
        _copy(log, entry, table)
    raise Conflict(
        f"{log.name}: another process removed the copy of snapshot {entry.name or entry.id.text} {MAX_ATTEMPTS} times."
        " Try again."
    )


def _copy_exists(log: TopicLog, table: TableRef) -> bool:
    return (table_properties.read(log.spark, table) or {}).get(IDENTITY) == log.uuid


def _copy(log: TopicLog, entry: SnapshotEntry, table: TableRef) -> None:
    """Copy a snapshot without its erased keys. This takes one commit, so an existing copy is complete."""
    if _copy_exists(log, table):
        return
    rows = time_travel.read_stored(log, time_travel.locate(log, entry))
    rows = erased.exclude_erased(rows, log.uuid, erased.read_erasures(log.spark, log.root, log.uuid))
    try:
        tables.create(rows, table, partitioned_by=("bucket",), properties=silver.build_table_properties(log))
    except Conflict:
        table_properties.wait_for(log.spark, table, IDENTITY, log.uuid)


def list_copies(spark: SparkSession, root: str, topic: str, uuid: str) -> dict[str, TableRef]:
    """List a topic's snapshot copies (``snapshot_…``) by name, whether or not they are registered.

    In a catalog, an unrelated table or another topic's view can have a matching name. There, only tables that carry
    the topic's identity or cannot be read are included, at the cost of one properties read per matching table.
    """
    if "/" in root:
        names = [name for name in filesystem.list_directory(spark, f"{root}/{topic}") if COPY_NAME.fullmatch(name)]
        return {name: TableRef.of(root, topic, name) for name in names}
    names = [name.removeprefix(f"{topic}_") for name in tables.list_tables(spark, root, f"{topic}_{COPY_PREFIX}")]
    candidates = {name: TableRef.of(root, topic, name) for name in names if COPY_NAME.fullmatch(name)}
    return {name: table for name, table in candidates.items() if _may_belong_to(spark, table, uuid)}


def _may_belong_to(spark: SparkSession, table: TableRef, uuid: str) -> bool:
    try:
        return (table_properties.read(spark, table) or {}).get(IDENTITY) == uuid
    except Damaged:
        return True


def drop_unused_copies(log: TopicLog) -> list[str]:
    """Drop unused snapshot copies and return their names. Warn about and keep a copy whose age cannot be read."""
    # List the copies first, so that the registry read includes any that are registered in between.
    existing = list_copies(log.spark, log.root, log.name, log.uuid)
    needed = {entry.copy for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid)}
    dropped = []
    for name in existing:
        try:
            if name not in needed and drop_copy(log, name):
                dropped.append(name)
        except Damaged as error:
            log_warning("%s: could not drop an unused snapshot copy: %s", log.name, error)
    return dropped


def drop_copy(log: TopicLog, name: str) -> bool:
    """Drop a copy and its files unless a snapshot uses it. Return whether it was dropped.

    In a catalog or an object store, writers may have no lock. There, keep a copy that is incomplete or less than an
    hour old, because `materialize_snapshot` may be about to register it.
    """
    table = TableRef.of(log.root, log.name, name)
    try:
        with table_lock(log.spark, table), tables.translate_errors(table):
            if name in {entry.copy for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid)}:
                return False
            has_lock = table.path is not None and get_lock_path(log.spark, table) is not None
            if not has_lock and min(read_commit_ages(log.spark, table).values()) < COPY_GRACE_MS:
                return False
            if table.path is None:
                tables.drop(log.spark, table)
            else:
                filesystem.remove(log.spark, table.path)
    except NotFound:
        return False
    return True
