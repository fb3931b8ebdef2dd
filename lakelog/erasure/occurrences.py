"""Find the rows, snapshots and reports that have the keys of an erasure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from lakelog.erasure import published, redaction
from lakelog.erasure.targets import KeyDigests
from lakelog.metadata import snapshot_registry, verdicts
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.metadata.tail import read_log_end
from lakelog.model.names import TableRef
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.ownership import list_owned
from lakelog.quality import quarantine
from lakelog.quality.selection import has_unknown_key
from lakelog.snapshots import take, time_travel
from lakelog.storage import frames, table_properties, tables


@dataclass(frozen=True)
class KeyOccurrences:
    """The occurrences of some keys.

    Attributes:
        keys: the number of keys that the log, silver or the quarantine has.
        records: the number of records in the log.
        silver: the number of silver rows.
        live: how many of those are not tombstones.
        quarantine: the number of quarantined rows.
        verdicts: the number of rule results that may quote the key.
        runs: the number of run reports that may quote the key.
        snapshots: the names or ids of the snapshots that must be copied without the key.
        copies: the existing separate tables of those snapshots.
        unread: the number of quarantine rows whose key is unknown.
        published: the number of rows in each of the topic's published tables, by its name in reports.
    """

    keys: int
    records: int
    silver: int
    live: int
    quarantine: int
    verdicts: int
    runs: int
    snapshots: tuple[str, ...]
    copies: tuple[str, ...]
    unread: int
    published: Mapping[str, int]

    @property
    def in_tables(self) -> bool:
        """Whether the key has records or rows, as opposed to only being quoted in verdicts and reports."""
        return bool(self.records or self.silver or self.quarantine or self.snapshots or any(self.published.values()))


def find_occurrences(log: TopicLog, target: KeyDigests) -> KeyOccurrences:
    """Find all occurrences of the keys.

    Raises:
        Damaged: a snapshot that contains the key is not fully readable, so an erasure could not finish.

    Cost: scans the keys of the log, silver, the quarantine and each retained snapshot. Snapshots that contain the key
    are read in full.
    """
    counts = _count_rows(log, target)
    unread = 0
    if quarantine.exists(log):
        with tables.translate_errors(log.quarantine):
            unread = quarantine.read_rows(log).filter(has_unknown_key(log.types.key)).count()
    redactions = redaction.find(log, target.quoted) if target.digests else redaction.Redactions([], [])
    snapshots = find_affected_snapshots(log, target)
    for entry in snapshots:
        time_travel.require_readable(log, entry)
    names = tuple(sorted(entry.name or entry.id.text for entry in snapshots))
    copies = tuple(sorted({entry.copy for entry in snapshots if entry.copy is not None}))
    return KeyOccurrences(
        **counts,
        verdicts=len(redactions.verdicts),
        runs=len(redactions.runs),
        snapshots=names,
        copies=copies,
        unread=unread,
        published={
            aimed.target.directory: published.count_rows(aimed, table, target.digests)
            for aimed, table in list_owned(log)
        },
    )


def _count_rows(log: TopicLog, target: KeyDigests) -> dict[str, int]:
    """Count the ``keys``, and their rows in each table, with one query."""
    with tables.translate_errors(log.name):
        parts = [
            tables.read(log.spark, table).selectExpr("key", "tombstone", f"'{name}' AS place")
            for name, table in list_data_tables(log).items()
        ]
        rows = frames.union_all(parts).filter(target.build_match_sql(log))
        (counts,) = rows.selectExpr(
            "count(DISTINCT key) AS keys",
            "count_if(place = 'log') AS records",
            "count_if(place = 'silver') AS silver",
            "count_if(place = 'silver' AND NOT tombstone) AS live",
            "count_if(place = 'quarantine') AS quarantine",
        ).collect()
    return counts.asDict()


def count_in_log(log: TopicLog, target: KeyDigests) -> dict[int, tuple[int, int]]:
    """Return the number of the keys' records and their last offset, by partition."""
    rows = tables.read(log.spark, log.table).filter((F.col("segment") >= 0) & F.col("control").isNull())
    matches = rows.filter(target.build_match_sql(log)).groupBy("partition")
    with tables.translate_errors(log.table):
        counted = matches.agg(F.count(F.lit(1)), F.max("offset")).collect()
    return {partition: (records, last) for partition, records, last in sorted(counted)}


def list_lasting_snapshots(log: TopicLog) -> list[SnapshotEntry]:
    """Return the snapshots that are named, copied or the newest (which never expires)."""
    registered = snapshot_registry.read_entries(log.spark, log.root, log.uuid)
    newest = take.find_newest(registered, read_log_end(log))
    return [
        entry
        for entry in registered
        if entry.name is not None or entry.copy is not None or entry is newest or entry is registered[-1]
    ]


def find_affected_snapshots(log: TopicLog, target: KeyDigests) -> list[SnapshotEntry]:
    """Return the lasting snapshots that contain any of the keys."""
    entries = list_lasting_snapshots(log)
    condition = f"bucket >= 0 AND {target.build_match_sql(log)}"
    contains_key: dict[tuple[int, str | None], bool] = {}
    for entry in entries:
        location = (entry.version, entry.copy)
        if location not in contains_key:
            contains_key[location] = time_travel.has_matching_rows(log, entry, condition)
    return [entry for entry in entries if contains_key[(entry.version, entry.copy)]]


def list_data_tables(log: TopicLog) -> dict[str, TableRef]:
    """Return the tables that store the topic's keys: bronze, silver and, if it exists, the quarantine."""
    main_tables = {"log": log.table, "silver": log.silver}
    return {**main_tables, "quarantine": log.quarantine} if quarantine.exists(log) else main_tables


def list_report_tables(log: TopicLog) -> dict[str, TableRef]:
    """Return those of the lake's verdicts and runs tables that exist."""
    candidates = {"verdicts": verdicts.locate_table(log.root), "runs": redaction.get_runs_table(log.root)}
    return {name: table for name, table in candidates.items() if table_properties.read(log.spark, table) is not None}
