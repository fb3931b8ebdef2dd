"""The snapshot registry: the table ``_lakelog/snapshots`` (``lakelog_snapshots`` in a catalog).

It has one row per snapshot name and one per unnamed snapshot. A row is committed after the state it refers to, so a
visible snapshot is always complete. Writes MERGE on (topic UUID, key), so only one of two concurrent writers inserts.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NotFound
from lakelog.model.arguments import validate_text
from lakelog.model.config import did_you_mean
from lakelog.model.names import TableRef, quote_literal
from lakelog.model.ordering import OrderingRule
from lakelog.model.point_in_time import EXAMPLE_TIMESTAMP
from lakelog.model.records import as_datetime
from lakelog.model.results import Snapshot
from lakelog.model.snapshot_id import RetainedSnapshot, SnapshotId
from lakelog.storage.reader import select_if_exists
from lakelog.storage.small_table import SmallTable

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

COLUMNS = (
    "uuid STRING, key STRING, topic STRING, name STRING, id STRING, epoch INT, ends STRING, version BIGINT,"
    " generation BIGINT, rule STRING, created_at TIMESTAMP, kept_until TIMESTAMP, note STRING, form STRING,"
    " copy STRING, automatic BOOLEAN"
)
# The columns of an entry, except for its timestamps.
ENTRY_COLUMNS = ("topic", "uuid", "name", "epoch", "ends", "version", "generation", "rule", "note", "copy", "automatic")
# The columns that locate a snapshot's data.
LOCATION_COLUMNS = ("version", "generation", "rule", "form", "copy")
# Distinguishes a snapshot from one that was created under the same name after a delete.
SAME_SNAPSHOT = "t.created_at = s.created_at"


@dataclass(frozen=True)
class SnapshotEntry:
    """A registry row: one snapshot of a topic, with or without a name.

    ``version`` and ``generation`` (`Progress.generation`) refer to silver. ``copy`` names the separate table that
    holds the snapshot (``snapshot_…``), or is None for a version of silver. Times are in milliseconds.
    """

    topic: str
    uuid: str
    name: str | None
    id: SnapshotId
    version: int
    generation: int
    rule: str
    created: int
    kept_until: int | None = None
    note: str | None = None
    copy: str | None = None
    automatic: bool = False

    @property
    def key(self) -> str:
        """The row's unique key within its topic."""
        return f"name {self.name}" if self.name is not None else f"id {self.id.text}"

    @property
    def kept(self) -> RetainedSnapshot:
        """The fields that snapshot expiry needs."""
        return RetainedSnapshot(self.key, self.id, self.created, self.kept_until)

    def table(self, root: str) -> TableRef | None:
        """Return the snapshot's separate table, or None if it is a version of silver."""
        return None if self.copy is None else TableRef.of(root, self.topic, self.copy)

    def to_result(self, root: str, *, created: bool = False) -> Snapshot:
        """Convert the entry to the public result type."""
        copy_table = self.table(root)
        return Snapshot(
            self.topic,
            self.id.text,
            self.id.epoch,
            dict(sorted(self.id.ends.items())),
            self.version,
            self.name,
            as_datetime(self.created),
            None if self.kept_until is None else as_datetime(self.kept_until),
            self.note,
            str(OrderingRule.from_json(self.rule)),
            "version" if copy_table is None else "table",
            None if copy_table is None else str(copy_table),
            self.automatic,
            created,
        )

    @classmethod
    def from_row(cls, row: Mapping[str, Any]) -> SnapshotEntry:
        """Build an entry from the `ENTRY_COLUMNS` columns plus ``created`` and ``kept_until`` in milliseconds."""
        ends = {int(index): end for index, end in json.loads(row["ends"]).items()}
        values = {name: row[name] for name in ENTRY_COLUMNS if name not in ("epoch", "ends")}
        return cls(id=SnapshotId(row["epoch"], ends), created=row["created"], kept_until=row["kept_until"], **values)

    def to_row(self) -> tuple[Any, ...]:
        """Return the values in the table's column order."""
        ends = json.dumps({str(index): end for index, end in sorted(self.id.ends.items())})
        times = [None if ms is None else as_datetime(ms) for ms in (self.created, self.kept_until)]
        return (
            self.uuid,
            self.key,
            self.topic,
            self.name,
            self.id.text,
            self.id.epoch,
            ends,
            self.version,
            self.generation,
            self.rule,
            *times,
            self.note,
            "version" if self.copy is None else "table",
            self.copy,
            self.automatic,
        )


def get_table(root: str) -> SmallTable:
    """Return the lake's table of snapshots."""
    return SmallTable(TableRef.of(root, "_lakelog", "snapshots"), COLUMNS)


def read_entries(spark: SparkSession | None, root: str, uuid: str | None = None) -> list[SnapshotEntry]:
    """List the snapshots of one topic or of all topics, sorted by epoch and end offsets."""
    query = f"""
        SELECT {", ".join(ENTRY_COLUMNS)}, unix_millis(created_at) AS created, unix_millis(kept_until) AS kept_until
        FROM t WHERE :uuid IN (uuid, '')
    """
    rows = select_if_exists(spark, get_table(root).table, query, uuid=uuid or "")
    return sorted(map(SnapshotEntry.from_row, rows), key=lambda entry: (entry.topic, entry.id.order, entry.name or ""))


def filter_visible(candidates: Sequence[SnapshotEntry]) -> list[SnapshotEntry]:
    """Drop the unnamed entries of snapshots that also have a name."""
    named_ids = {(entry.uuid, entry.id.text) for entry in candidates if entry.name is not None}
    return [entry for entry in candidates if entry.name is not None or (entry.uuid, entry.id.text) not in named_ids]


def find_entry(topic: str, candidates: Sequence[SnapshotEntry], text: str, *, any_point: bool = False) -> SnapshotEntry:
    """Find an entry by name or id, or the ``latest`` or ``earliest`` one.

    Args:
        any_point: mention in the error that a version or a time is also accepted.

    Raises:
        NotFound: there is no such snapshot.
    """
    validate_text("snapshot", text)
    visible = filter_visible(candidates)
    by_alias = {"latest": visible[-1:], "earliest": visible[:1]}.get(text.lower())
    matches = [entry for entry in visible if text in (entry.name, entry.id.text)] if by_alias is None else by_alias
    if matches:
        return matches[0]
    names = [entry.name or entry.id.text for entry in visible]
    hint = (
        f" You can also specify a version of the latest table, or a time like {EXAMPLE_TIMESTAMP}." if any_point else ""
    )
    raise NotFound(
        f"{topic}: there is no snapshot {text}.{did_you_mean(text, names)}"
        f" Snapshots: {', '.join(names) or 'none'}.{hint}",
        name="SNAPSHOT_NOT_FOUND",
        existing=names,
    )


def add(spark: SparkSession, root: str, entry: SnapshotEntry) -> bool:
    """Insert an entry unless its key exists. Return whether this call inserted it.

    Cost: one small MERGE. The first call creates the table.
    """
    return _merge_entries(spark, root, [entry], "WHEN NOT MATCHED THEN INSERT *")


def update(spark: SparkSession, root: str, *changed: SnapshotEntry, when: str, columns: Sequence[str] = ()) -> bool:
    """Update existing entries, preserving concurrent changes to other columns. ``kept_until`` can only increase.

    Args:
        changed: the new values. Entries that were deleted concurrently are skipped.
        when: a SQL condition on the stored row (``t``) and the new row (``s``).

    Returns:
        Whether any row was updated.
    """
    if not changed:
        return False
    values = ", ".join(
        [f"t.{name} = s.{name}" for name in columns] + ["t.kept_until = greatest(t.kept_until, s.kept_until)"]
    )
    return _merge_entries(spark, root, changed, f"WHEN MATCHED AND {SAME_SNAPSHOT} AND {when} THEN UPDATE SET {values}")


def extend_expiry(spark: SparkSession, root: str, entry: SnapshotEntry) -> bool:
    """Extend an entry's ``kept_until``. Return False if it was deleted, or extended as far, concurrently."""
    return update(spark, root, entry, when="t.kept_until < s.kept_until")


def repoint(spark: SparkSession, root: str, *changed: SnapshotEntry) -> bool:
    """Point entries at a rebuilt or restored silver state. Return False if none referred to an older state."""
    differs = "(t.generation <> s.generation OR t.rule <> s.rule)"
    older = "(t.generation < s.generation OR t.version < s.version)"
    return update(spark, root, *changed, when=f"{differs} AND {older}", columns=LOCATION_COLUMNS)


def register_copy(spark: SparkSession, root: str, before: SnapshotEntry, name: str) -> bool:
    """Record that a snapshot was copied to the table ``name``. Return False if it has moved since ``before``."""
    previous_copy = "NULL" if before.copy is None else quote_literal(before.copy)
    unchanged = f"t.version = s.version AND t.generation = s.generation AND t.copy <=> {previous_copy}"
    return update(spark, root, replace(before, copy=name), when=unchanged, columns=("form", "copy"))


def remove(spark: SparkSession, root: str, to_delete: Sequence[SnapshotEntry], *, as_known: bool = False) -> None:
    """Delete entries if they exist. With ``as_known``, skip those whose ``kept_until`` has changed."""
    if to_delete:
        unchanged = " AND t.kept_until <=> s.kept_until" if as_known else ""
        _merge_entries(spark, root, to_delete, f"WHEN MATCHED AND {SAME_SNAPSHOT}{unchanged} THEN DELETE")


def remove_topic(spark: SparkSession, root: str, uuid: str) -> None:
    """Delete all entries of a topic."""
    remove(spark, root, read_entries(spark, root, uuid))


def with_later_expiry(entry: SnapshotEntry, kept_until: int | None) -> SnapshotEntry:
    """Return the entry with the later of the two expiry times."""
    later = max(entry.kept_until or 0, kept_until or 0)
    return replace(entry, kept_until=later if entry.name is not None else None)


def _merge_entries(spark: SparkSession, root: str, changed: Sequence[SnapshotEntry], clauses: str) -> bool:
    return get_table(root).merge(
        spark, [entry.to_row() for entry in changed], on="t.uuid = s.uuid AND t.key = s.key", clauses=clauses
    )
