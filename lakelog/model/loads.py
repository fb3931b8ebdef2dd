"""Loads, which are the appends that a log's batch rows describe, and the result of reverting them. No I/O."""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from lakelog.model.results import Published, Result

# The length to which terminal output shortens the id of a load.
SHORT_ID_LENGTH = 8


@dataclass(frozen=True)
class Load(Result):
    """One append, as `Topic.loads` lists it.

    Attributes:
        id: The `Appended.batch` of the append.
        time: When it was appended.
        source: The directory, table, Kafka topic or stream that it came from, ``copy of TOPIC``, or None for a
            direct append.
        files: The files that its records came from, in the order in which they were loaded.
        position: What it read from a source without files: a table version, Kafka offsets or a micro-batch.
        token: Its idempotency token, until that is removed.
        records: The number of records appended, including any that were reverted.
        offsets: Partition to the offset range [first, end) of the records.
        merged: A merge has processed it.
        version: The version of the latest table that merged it, if the table's history still shows that.
        reverted: All of its records were reverted.
        reverted_files: The files whose records were reverted.
        reverted_at: When it, or the last of those files, was reverted.
    """

    _SHOWN = ("id", "time", "records", "files", "version", "reverted")

    id: str
    time: datetime.datetime
    source: str | None
    files: list[str]
    position: str | None
    token: str | None
    records: int
    offsets: dict[int, tuple[int, int]]
    merged: bool = False
    version: int | None = None
    reverted: bool = False
    reverted_files: list[str] = field(default_factory=list)
    reverted_at: datetime.datetime | None = None


@dataclass(frozen=True)
class Reverted(Result):
    """The result of a revert, or its plan in a dry run.

    Attributes:
        loads: The ids of the loads.
        files: The files that were reverted.
        records: The number of records that the loads or files had appended.
        added: The number of keys that return, because the load had deleted them.
        changed: The number of keys that get another row.
        removed: The number of keys that go.
        samples: Up to 20 of those keys, each with ``key``, ``change``, and its value ``before`` and ``after``.
        derived: The number of keys for which a later partial update, corrected file or sync of some keys relied on
            the load's values, or whose kept, insert-only or change-only columns did. Their rows may still be wrong.
        derived_keys: Up to 10,000 of those keys.
        readers: Consumer groups that have read the load. They are notified on their next read.
        snapshots: Snapshots that contain the load. They are kept, and restoring one brings the load back.
        epoch: The log's epoch afterwards.
        version: The version of the latest table afterwards, or None if nothing was written.
        source: The ``source`` of the records in the quarantine, or None if nothing was written.
        repeated: Everything was already reverted, and nothing was done.
        dumps: The full dumps that followed, by file or id. The table still equals the newest of them.
        kept: The number of records that stay in the log, because those dumps had the same rows.
        reloads: The files that the next run loads again.
        undo: The call or command that undoes it. None in a dry run, or if nothing was changed.
        published: The publish that followed, if the topic has a published table.
        publish_error: The error that prevented that publish, as JSON.
        view: The catalog view that readers query, if the topic has no published table.
        periods: In a dry run, the numbers of periods that would be ``added``, ``changed`` and ``removed`` in the
            history table. None if the topic has no such table, or the load has no records.
    """

    _SHOWN = (
        "topic",
        "loads",
        "records",
        "added",
        "changed",
        "removed",
        "derived",
        "version",
        "dry_run",
        "view",
        "undo",
    )

    topic: str
    loads: list[str]
    files: list[str]
    records: int
    epoch: int
    added: int = 0
    changed: int = 0
    removed: int = 0
    samples: list[dict[str, Any]] = field(default_factory=list)
    derived: int = 0
    derived_keys: list[Any] = field(default_factory=list)
    readers: list[str] = field(default_factory=list)
    snapshots: list[str] = field(default_factory=list)
    version: int | None = None
    source: str | None = None
    dry_run: bool = False
    repeated: bool = False
    dumps: list[str] = field(default_factory=list)
    kept: int = 0
    reloads: list[str] = field(default_factory=list)
    undo: str | None = None
    published: Published | None = None
    publish_error: dict[str, Any] | None = None
    view: str | None = None
    periods: dict[str, int] | None = None


@dataclass(frozen=True)
class OffsetRange:
    """The offsets [first, end) of a load in one partition. In a mirror, there can be fewer ``records`` than offsets.

    A reverted range has only the records that later dumps agreed with. ``kept_by`` has the ids of those dumps.
    """

    batch: str
    partition: int
    first: int
    end: int
    records: int
    file: str | None = None
    kept_by: tuple[str, ...] = ()


@dataclass(frozen=True)
class BatchRow:
    """The part of a load that went to one partition. ``content`` is the row's control JSON."""

    batch: str
    partition: int
    segment: int
    end: int
    epoch: int
    appended_ms: int
    content: Mapping[str, Any]

    @property
    def records(self) -> int:
        """The number of records, without those that a revert removed."""
        return int(self.content.get("records", 0))

    @property
    def holes(self) -> int:
        """The number of offsets that never had a record, or whose record was reverted."""
        return int(self.content.get("holes", 0))

    @property
    def first(self) -> int:
        """The first offset."""
        return self.end - self.records - self.holes

    @property
    def reverts(self) -> list[Mapping[str, Any]]:
        """The reverted ranges, each with ``first``, ``end``, ``records`` and the time ``at``."""
        return list(self.content.get("reverted", ()))

    @property
    def kept_ranges(self) -> list[OffsetRange]:
        """The reverted ranges in which some records stay for later dumps."""
        return [
            OffsetRange(self.batch, self.partition, item["first"], item["end"], item["kept"], kept_by=tuple(item["by"]))
            for item in self.reverts
            if "kept" in item
        ]

    @property
    def kept(self) -> int:
        """The number of those records."""
        return sum(part.records for part in self.kept_ranges)

    @cached_property
    def file_ranges(self) -> list[OffsetRange]:
        """The offsets of each file, if the append recorded them."""
        ranges = []
        first = self.first
        for name, records in self.content.get("files", ()):
            path = self.content.get("directory", "") + name
            ranges.append(OffsetRange(self.batch, self.partition, first, first + records, records, path))
            first += records
        return ranges

    def is_reverted(self, offset: int) -> bool:
        """Return whether the record at an offset was reverted."""
        return any(revert["first"] <= offset < revert["end"] for revert in self.reverts)

    def select(self, files: Iterable[str] | None) -> list[OffsetRange]:
        """Return the ranges of these files, or of all records, that are not reverted yet."""
        if files is not None:
            wanted = set(files)
            return [part for part in self.file_ranges if part.file in wanted and not self.is_reverted(part.first)]
        if not self.reverts:
            return [OffsetRange(self.batch, self.partition, self.first, self.end, self.records)] if self.records else []
        ranges = []
        first = self.first
        for start, stop in [*sorted((revert["first"], revert["end"]) for revert in self.reverts), (self.end, self.end)]:
            if first < start:
                ranges.append(OffsetRange(self.batch, self.partition, first, start, start - first))
            first = stop
        return ranges

    def revert(self, ranges: Iterable[OffsetRange], at: int, kept: Iterable[OffsetRange] = ()) -> dict[str, Any]:
        """Return the content after a revert, which turns the records of these ranges into holes, except ``kept``."""
        reverts = {revert["first"]: revert for revert in self.reverts}
        staying = {part.first: part for part in kept if (part.batch, part.partition) == (self.batch, self.partition)}
        removed = 0
        for part in ranges:
            before = reverts.get(part.first, {"records": part.records, "at": at})
            revert: dict[str, Any] = {
                "first": part.first,
                "end": part.end,
                "records": before["records"],
                "at": before["at"],
            }
            if rest := staying.get(part.first):
                revert |= {"kept": rest.records, "by": list(rest.kept_by)}
            reverts[part.first] = revert
            removed += part.records - revert.get("kept", 0)
        counts = {"records": self.records - removed, "holes": self.holes + removed}
        return {**self.content, **counts, "reverted": list(reverts.values())}


def find_origin(rows: Iterable[BatchRow], partition: int, offset: int) -> tuple[str | None, str | None]:
    """Return the load and the file of a record, as far as they are known. A kept record is its dump's."""
    for row in rows:
        if row.partition == partition and row.first <= offset < row.end:
            for kept in row.kept_ranges:
                if kept.first <= offset < kept.end and len(kept.kept_by) == 1:
                    return kept.kept_by[0], None
            return row.batch, next((part.file for part in row.file_ranges if part.first <= offset < part.end), None)
    return None, None
