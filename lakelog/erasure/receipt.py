"""Build the receipt of an erasure: what was removed, and which files still contain the keys until when."""

from __future__ import annotations

import gc
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from lakelog.erasure import published, redaction
from lakelog.erasure.commit_files import count_commit_files, has_keys_in_commits
from lakelog.erasure.occurrences import KeyOccurrences, list_data_tables, list_report_tables
from lakelog.erasure.old_files import OldFiles, count_matching_files, describe_old_files, list_recoverable_tables
from lakelog.erasure.targets import KeyDigests
from lakelog.errors import Damaged, NotFound
from lakelog.ingest.inputs.keys import ParsedKey
from lakelog.latest.erasure import erased
from lakelog.maintenance import maintain
from lakelog.maintenance.transfer.export_registry import ExportOccurrences
from lakelog.metadata import snapshot_registry
from lakelog.model.names import TableRef
from lakelog.model.records import as_datetime
from lakelog.model.results import Erased, Holder
from lakelog.model.targets import TARGETS
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct
from lakelog.publishing.ownership import find_owned
from lakelog.storage import scratch, tables
from lakelog.storage.catalog import Restriction, get_reason
from lakelog.storage.reader import read_commit_ages

OLD_FILES_REMEDY = "The first maintenance after that removes them."
COPIES_REMEDY = (
    "Run maintain to remove unused copies. In a catalog or on an object store, a copy must be an hour old first."
)
IN_STATISTICS = "the key appears in min/max file statistics"
COMMIT_FILES_REMEDY = "Delta removes them at the first checkpoint after delta.logRetentionDuration."
PUBLISHED_REMEDY = "The row could not be deleted. Correct the cause that was logged, and run erase again."
RESTRICTED_REMEDY = "Run erase again on compute that may maintain the table."
DROPPED_REMEDY = "The catalog removes it after its recovery period."
SCRATCH_REMEDY = "The process that wrote them removes them. If it has crashed, delete the directory."
DAY_MS = 86_400_000
# The year 9999. A table's retention can reach beyond it.
MAX_TIME_MS = 253_370_764_800_000
# How far the times of commits may differ from this process's clock.
CLOCK_SKEW_MS = 3_600_000


@dataclass(frozen=True)
class Search:
    """What to look for in old files.

    Attributes:
        at: The time of the last erasure of the keys, in milliseconds.
        purged_at: When their rows left the live files.
        key: The key, if it is the only key and is known. Digests cannot find the shortened keys in commit files.
        redacted: The lake's tables that were redacted just now.
        is_partial: ``target`` lacks some erased keys, so the data files count until their retention has passed.
    """

    target: KeyDigests
    at: int
    purged_at: int
    key: ParsedKey | None = None
    redacted: Collection[str] = ()
    is_partial: bool = False


@dataclass
class Places:
    """The places that may still contain a key at the time ``now``, and the places that could not be searched."""

    now: int
    held: list[Holder] = field(default_factory=list)
    unsearched: list[str] = field(default_factory=list)

    def add(
        self,
        place: str,
        files: OldFiles,
        matches: int | None,
        *,
        since: int,
        remedy: str,
        detail: str = "",
        is_suspect: bool = False,
    ) -> None:
        """Report one kind of a table's files. ``is_suspect`` means that they may have a key despite no ``matches``."""
        expires_at = since + files.retention_ms
        until = as_datetime(min(expires_at, MAX_TIME_MS))
        described = f"{place}, {files.obstacle}" if files.obstacle else place
        if files.obstacle:
            self.unsearched.append(described)
        if matches:
            self.held.append(Holder(place + detail, matches, until, remedy))
        elif is_suspect or (files.obstacle and expires_at > self.now):
            self.held.append(Holder(f"{described}: not searched", None, until, remedy))


def start_retention(log: TopicLog, target: KeyDigests, *, now: int) -> None:
    """Record that the last erasure of each key is purged. Files that cannot be searched expire from then on."""
    last = {erasure.digest: erasure.id for erasure in _read_erasures(log, target)}
    erased.record_purge(log, last.values(), target.digest, now=now)


def _read_erasures(log: TopicLog, target: KeyDigests) -> list[erased.Erasure]:
    erasures = erased.read_erasures(log.spark, log.root, log.uuid)
    return [erasure for erasure in erasures if erasure.digest in target.digests]


def build_receipt(
    log: TopicLog,
    key: ParsedKey | None,
    target: KeyDigests,
    occurrences: KeyOccurrences,
    in_exports: ExportOccurrences,
    *,
    dry_run: bool,
    now: int,
    skipped: Sequence[str] = (),
) -> Erased:
    """Build the result of an erasure. A dry run searches the old files for the keys that were erased before.

    Args:
        key: the key, if there is only one.
        occurrences: where the keys occurred before the erasure.
        in_exports: their occurrences in exports, and the exports that may still contain them.
        skipped: the purges and vacuums that the catalog does not allow.
    """
    erasures = _read_erasures(log, target)
    removed = {
        "log": occurrences.records,
        "silver": occurrences.silver,
        "quarantine": occurrences.quarantine,
        "verdicts": occurrences.verdicts,
        "runs": occurrences.runs,
        "exports": in_exports.rows,
        **occurrences.published,
    }
    places = Places(now)
    if erasures and not (dry_run and occurrences.in_tables):
        at = erasures[-1].at
        purged_at = max([at, *erased.read_purge_times(log, {erasure.id for erasure in erasures})])
        redacted = [name for name in ("verdicts", "runs") if removed[name]]
        places = find_places(log, Search(target, at, purged_at, key, redacted), now=now)
        places.held += in_exports.held
    return Erased(
        topic=log.name,
        digest=target.digest,
        dry_run=dry_run,
        erased_at=as_datetime(erasures[0].at) if erasures else None,
        removed=removed,
        was_live=occurrences.live > 0,
        snapshots=list(occurrences.snapshots),
        held=places.held + describe_restrictions(skipped),
        unread=occurrences.unread,
        unsearched=places.unsearched,
        keys=len(target.digests),
        found=occurrences.keys,
    )


def describe_restrictions(skipped: Sequence[str]) -> list[Holder]:
    """Name the files that stay because the catalog does not allow a purge or a vacuum."""
    places = [Restriction(f"files of {message.rstrip('.')}", get_reason(message)) for message in skipped]
    return [Holder(place, None, None, RESTRICTED_REMEDY) for place in places]


def find_places(log: TopicLog, search: Search, *, now: int) -> Places:
    """Search the files and snapshots of a topic, its published tables and the lake's reports."""
    target = search.target
    topic_tables = list_data_tables(log)
    copies = list_topic_copies(log)
    files = count_data_files(log, target) | redaction.count_files(log, target.quoted, search.at)
    commits = {} if search.key is None else count_commit_files(log, topic_tables | copies, search.key, search.at)
    places = Places(now)

    def add_data(
        place: str, old: OldFiles, matches: int | None, detail: str = "", since: int = search.purged_at
    ) -> None:
        is_suspect = search.is_partial and since + old.retention_ms > now
        places.add(place, old, matches, since=since, remedy=OLD_FILES_REMEDY, detail=detail, is_suspect=is_suspect)

    def add_commits(table: TableRef, old: OldFiles, matches: int | None) -> None:
        is_searched = search.key is not None and not old.obstacle
        places.add(
            f"commit files of {table}",
            old,
            matches,
            since=search.purged_at,
            remedy=COMMIT_FILES_REMEDY,
            detail=f": {IN_STATISTICS}",
            is_suspect=not is_searched and _has_older_commit(log, table, now - search.purged_at),
        )

    for name, table in topic_tables.items():
        data, commit_log = describe_old_files(log.spark, table)
        add_data(f"old files of {table}", data, files.get(name), ": readable by time travel")
        if has_keys_in_commits(log, table):
            add_commits(table, commit_log, commits.get(name))
    for aimed in map(log.aim_at, TARGETS):
        if (owned := find_owned(aimed)) is None:
            places.held += published.describe_unreached(aimed)
        else:
            data, commit_log = published.describe_files(aimed, owned)
            if published.has_erased_rows(aimed, owned, target.digests):
                places.held.append(Holder(f"the {aimed.target.noun} {owned}", None, None, PUBLISHED_REMEDY))
            add_data(
                f"old files and change files of {owned}", data, published.count_files(aimed, owned, target.digests)
            )
            add_commits(owned, commit_log, None)
        places.held += published.describe_former(aimed, target.digests)
    places.held += [
        Holder(f"the table {table}, a copy of a snapshot", files.get(name, commits.get(name)), None, COPIES_REMEDY)
        for name, table in copies.items()
        if name in files or name in commits or _contains_key(log, table, target)
    ]
    for name, table in list_report_tables(log).items():
        data, _ = describe_old_files(log.spark, table)
        since = now if name in search.redacted else search.purged_at
        add_data(f"old files of the lake's {name}", data, files.get(name), since=since)
    if "silver" in files:
        places.held += _list_earlier_snapshots(log, search.at)
    places.held += [*_find_dropped_copies(log, search.at), *_find_scratch_files(log, search.at)]
    return places


def _has_older_commit(log: TopicLog, table: TableRef, age_ms: int) -> bool:
    """Return whether a table still has a commit of this age. Delta keeps expired commits until its next checkpoint."""
    return max(read_commit_ages(log.spark, table).values()) >= age_ms - CLOCK_SKEW_MS


def _list_earlier_snapshots(log: TopicLog, at: int) -> list[Holder]:
    """List the snapshots that keep a version of the latest table from before the erasure."""
    return [
        Holder(
            f"snapshot {entry.id.text}, table version {entry.version}",
            None,
            None if entry.kept_until is None else as_datetime(entry.kept_until),
            "It expires according to snapshot.retention.ms. Delete it to finish sooner.",
        )
        for entry in snapshot_registry.read_entries(log.spark, log.root, log.uuid)
        if entry.copy is None and entry.created <= at
    ]


def _find_dropped_copies(log: TopicLog, at: int) -> list[Holder]:
    """List the snapshot copies from before the erasure that the catalog can still recover."""
    if log.table.path is not None:
        return []
    # The extra day covers the catalog's time zone.
    names = list_recoverable_tables(log.spark, log.root, as_datetime(at + DAY_MS).date())
    return [
        Holder(
            f"the dropped table {log.root}.{name}, which UNDROP can recover: not searched", None, None, DROPPED_REMEDY
        )
        for name in names
        if re.fullmatch(f"{log.name}_{maintain.COPY_NAME.pattern}", name)
    ]


def _find_scratch_files(log: TopicLog, at: int) -> list[Holder]:
    """List the temporary directories from before the erasure."""
    space = scratch.current.get()
    if not space.list_directories(log.spark):
        return []
    # This removes the directories of this process's finished operations.
    gc.collect()
    return [
        Holder(f"temporary files in {location}: not searched", None, None, SCRATCH_REMEDY)
        for location, created in space.list_directories(log.spark).items()
        if created <= at
    ]


def list_topic_copies(log: TopicLog) -> dict[str, TableRef]:
    """List the topic's snapshot copies, including unused ones."""
    return maintain.list_copies(log.spark, log.root, log.name, log.uuid)


def _contains_key(log: TopicLog, table: TableRef, target: KeyDigests) -> bool:
    """Scan a snapshot copy whose files cannot be searched. An unreadable one is a match if it still exists."""
    try:
        if not describe_old_files(log.spark, table)[0].obstacle:
            return False
        with tables.translate_errors(table):
            rows = tables.read(log.spark, table)
            return not rows.filter(f"bucket >= 0 AND {target.build_match_sql(log)}").isEmpty()
    except (Damaged, NotFound):
        return table in list_topic_copies(log).values()


def count_data_files(log: TopicLog, target: KeyDigests) -> dict[str, int]:
    """Count each table's current and old data files that may contain the key. Catalog tables are skipped."""
    schema = build_struct({"key": log.types.key})
    counts = {
        name: count_matching_files(log.spark, table.path, schema, target.build_match_sql(log))
        for name, table in {**list_data_tables(log), **list_topic_copies(log)}.items()
        if table.path is not None
    }
    return {name: count for name, count in counts.items() if count}
