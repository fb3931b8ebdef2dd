"""The results of snapshots, restores and table maintenance."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field
from typing import Any

from lakelog.model.results.publishing import Published
from lakelog.model.results.result import Result, label_lines


@dataclass(frozen=True)
class Snapshot(Result):
    """A state of the latest table that can be read and restored.

    Attributes:
        id: The epoch and end offsets as text, such as ``0@120,98``.
        ends: Partition to the end offset, exclusive.
        kept_until: When the name expires; 9999-12-31 means never. None for an unnamed snapshot, which follows
            ``snapshot.retention.ms`` and ``snapshot.retention.count``.
        rule: The ordering rule under which it was taken.
        form: ``version`` for a version of the latest table, or ``table`` for a separate copy named by ``table``.
        created: Whether this call created it. False if it existed or the log starts after it.
        lost: Whether its files were removed, so that it cannot be read or restored. Only `Topic.snapshots` checks.
    """

    _SHOWN = ("topic", "name", "id", "version", "created_at", "kept_until", "note")

    topic: str
    id: str
    epoch: int
    ends: dict[int, int]
    version: int
    name: str | None = None
    created_at: datetime.datetime | None = None
    kept_until: datetime.datetime | None = None
    note: str | None = None
    rule: str = ""
    form: str = "version"
    table: str | None = None
    automatic: bool = False
    created: bool = False
    lost: bool = False


@dataclass(frozen=True)
class SnapshotDeleted(Result):
    """A snapshot that was deleted, or would be in a dry run.

    Attributes:
        warning: Set if it holds records that are neither in the log nor in another snapshot.
    """

    topic: str
    id: str
    name: str | None
    dry_run: bool
    warning: str | None = None

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, filter(None, [self.warning]))


@dataclass(frozen=True)
class RemovedInput(Result):
    """A file, a source's position or a direct append whose records a restore takes out of the log.

    Attributes:
        name: The file's name in its directory, or a position such as ``version 7`` or ``partition 0 [5, 9)``.
        source: The source that loaded it, or None for a direct append.
        load: The id of its load.
        records: The number of its records.
        requeue: In a topic's status, the call or command that appends those records again. A dump has none.
    """

    _SHOWN = ("name", "records", "requeue")

    name: str
    source: str | None
    load: str
    records: int
    requeue: str | None = None


@dataclass(frozen=True)
class Restored(Result):
    """The result of a restore, or its plan in a dry run.

    Attributes:
        to: The requested state, which has the snapshot ``id`` and the latest table's ``version``.
        log: ``truncate`` or ``keep``.
        epoch: The log's epoch afterwards.
        ends: The log end offsets afterwards.
        leaving: Partition to the offset range [first, end) moved from the log to quarantine.
        anew: Partitions whose log restarts at the snapshot's end, because it no longer holds all the snapshot's rows.
        later: Snapshots after the restored state. They are kept.
        readers: Consumer groups that have read removed records. They are notified on their next read.
        repeated: The topic was already in this state, and nothing was done.
        records: In a dry run, the number of records that would leave the log.
        added: In a dry run, the number of keys that would be added.
        changed: In a dry run, the number of keys that would change.
        removed: In a dry run, the number of keys that would be removed.
        replay: If the log is kept, partition to the offset range [first, end) that the next merge applies again.
        replay_records: The number of records in those ranges.
        undo: The call or command that undoes it. None in a dry run, or if nothing was changed.
        published: The publish that followed, if the topic has a published table.
        publish_error: The error that prevented that publish, as JSON.
        warnings: Anything else that needs attention, as sentences.
        returning: Partition to the offset range [first, end) that an earlier version of the log supplies.
        reloading: The removed files and positions that their sources can read again, oldest first.
        accept: If runs hold that input, the id with which `Topic.resume` lets all of it load again.
        lost: The removed inputs that nothing will load again: files that have left their directory, expired Kafka
            offsets and table versions, the batches of a stream, and direct appends. The quarantine has their records.
        suspect: The name of the first removed input. The following commands assume that it is the bad one.
        keep_out: The calls or commands that keep it out of later runs.
        bring_back: The calls or commands that bring back all other removed inputs, if some of them are lost.
        view: The catalog view that readers query, if the topic has no published table.
    """

    _SHOWN = (
        "topic",
        "to",
        "version",
        "epoch",
        "records",
        "added",
        "changed",
        "removed",
        "readers",
        "dry_run",
        "repeated",
        "reloading",
        "lost",
        "keep_out",
        "accept",
        "bring_back",
        "view",
        "undo",
        "warnings",
    )

    topic: str
    to: str
    id: str
    version: int
    log: str
    epoch: int
    ends: dict[int, int]
    leaving: dict[int, tuple[int, int]]
    anew: list[int]
    later: list[str]
    readers: list[str]
    dry_run: bool = False
    repeated: bool = False
    records: int | None = None
    added: int | None = None
    changed: int | None = None
    removed: int | None = None
    replay: dict[int, tuple[int, int]] = field(default_factory=dict)
    replay_records: int = 0
    undo: str | None = None
    published: Published | None = None
    publish_error: dict[str, Any] | None = None
    warnings: list[str] = field(default_factory=list)
    returning: dict[int, tuple[int, int]] = field(default_factory=dict)
    reloading: list[RemovedInput] = field(default_factory=list)
    lost: list[RemovedInput] = field(default_factory=list)
    suspect: str | None = None
    keep_out: list[str] = field(default_factory=list)
    bring_back: list[str] = field(default_factory=list)
    accept: list[str] = field(default_factory=list)
    view: str | None = None

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, self.warnings)


@dataclass(frozen=True)
class Maintained(Result):
    """The result of table maintenance.

    Attributes:
        files: Table to the numbers of data files (removed, added). The lake's tables are named like ``_lakelog/runs``.
        expired: Names or ids of expired snapshots.
        promoted: Names or ids of snapshots copied to a separate table.
        dropped: Snapshot copies that were dropped.
        vacuumed: The topic's tables that were vacuumed.
        skipped: One sentence for each command that the catalog did not allow.
        erasures: The digests of the erasures that are now complete.
        expired_records: The number of quarantined records that were dropped under ``quarantine.retention.ms``.
    """

    topic: str
    files: dict[str, tuple[int, int]]
    expired: list[str]
    promoted: list[str]
    dropped: list[str]
    vacuumed: list[str]
    skipped: list[str] = field(default_factory=list)
    erasures: list[str] = field(default_factory=list)
    expired_records: int = 0
