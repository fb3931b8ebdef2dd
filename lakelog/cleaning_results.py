"""Results of cleaning, explaining and erasing."""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from lakelog.errors import Conflict, Damaged, LakelogError
from lakelog.results import Result


@dataclass(frozen=True)
class SegmentCleaning(Result):
    """What a clean did to one segment, with the dropped records and their bytes by reason.

    Attributes:
        end: The end offset, exclusive.
        octets: The size in bytes.
        kept_because: Why the segment is not cleaned: ``active``, ``min-compaction-lag`` or ``not-selected``.
        past_retention: The number of records, if the entire segment is deleted under ``cleanup.policy=delete``.
    """

    base: int
    end: int
    records: int
    octets: int
    kept_because: str | None
    superseded: int = 0
    expired: int = 0
    unkeyed: int = 0
    dropped_octets: int = 0
    past_retention: int = 0
    superseded_octets: int = 0
    expired_octets: int = 0
    unkeyed_octets: int = 0

    @property
    def dropped(self) -> int:
        """The number of records that compaction drops, excluding those past retention."""
        return self.superseded + self.expired + self.unkeyed


def still_overdue_ms(partition: Mapping[str, Any]) -> int:
    """Return ``overdue_ms`` of a `PartitionCleaning` dict if the partition was skipped or failed, otherwise 0."""
    return int(partition["overdue_ms"]) if partition["error"] is not None or not partition["selected"] else 0


@dataclass(frozen=True)
class PartitionCleaning(Result):
    """What a clean did to one partition, with its first dirty offset and log start before and after.

    Attributes:
        reason: Why it was selected (``forced``, ``dirty-ratio``, ``max-compaction-lag``) or not (``nothing-dirty``,
            ``below-ratio``, ``max-bytes``, ``policy``, or ``error`` if it could not be read).
        overdue_ms: How long a segment has waited beyond ``max.compaction.lag.ms``.
        blocked_by: The snapshots and consumer groups that need records past retention.
        error: Why cleaning stopped. Records dropped until then are counted, and other partitions continue.
        error_code: The exit code of that error.
    """

    partition: int
    selected: bool
    reason: str
    from_dirty: int
    to_dirty: int
    from_start: int
    to_start: int
    clean_octets: int
    cleanable_octets: int
    dirty_ratio: float
    overdue_ms: int
    segments: list[SegmentCleaning] = field(default_factory=list)
    blocked_by: list[str] = field(default_factory=list)
    error: str | None = None
    error_code: int | None = None

    def total(self, name: str) -> int:
        """Sum a count over the segments."""
        return sum(getattr(segment, name) for segment in self.segments)


@dataclass(frozen=True)
class Cleaned(Result):
    """The result of a clean, or with ``dry_run`` its plan.

    Attributes:
        stamped: Tombstones that were given a delete horizon.
        expired: Tombstones that were removed.
        forgotten: Remembered versions of deleted keys that were removed.
        octets_before: The log size before, in bytes of keys, values and headers.
        octets_after: The log size after.
        idle_ms: The time since the previous clean.
    """

    topic: str
    dry_run: bool
    partitions: list[PartitionCleaning]
    stamped: int
    expired: int
    forgotten: int
    octets_before: int
    octets_after: int
    idle_ms: int | None

    @property
    def records(self) -> int:
        """The number of records that compaction drops, excluding those past retention."""
        return sum(partition.total("dropped") for partition in self.partitions)

    @property
    def past_retention(self) -> int:
        """The number of records in segments past ``retention.ms`` or ``retention.bytes``."""
        return sum(partition.total("past_retention") for partition in self.partitions)

    @property
    def blocked(self) -> list[str]:
        """The snapshots and consumer groups that need records past retention."""
        return sorted({text for partition in self.partitions for text in partition.blocked_by})

    @property
    def failure(self) -> LakelogError | None:
        """One error that covers all failed partitions, or None if none failed."""
        stopped = [partition for partition in self.partitions if partition.error is not None]
        if not stopped:
            return None
        causes = "; ".join(f"partition {partition.partition}: {partition.error}" for partition in stopped)
        codes = {partition.error_code for partition in stopped}
        if Damaged.exit_code in codes:
            return Damaged(
                f"{self.topic}: not every partition could be cleaned: {causes} Inspect the table before the next clean."
            )
        if codes <= {Conflict.exit_code}:
            return Conflict(
                f"{self.topic}: not every partition could be cleaned: {causes} The next clean retries them."
            )
        error = LakelogError(f"{self.topic}: not every partition could be cleaned: {causes}", name="NOT_CLEANED")
        error.exit_code = max(code for code in codes if code not in (None, Conflict.exit_code))
        return error

    @property
    def metrics(self) -> dict[str, int]:
        """The metrics of Kafka's log cleaner, under Kafka's names."""
        return {
            "max-dirty-percent": max((int(100 * partition.dirty_ratio) for partition in self.partitions), default=0),
            "uncleanable-partitions-count": sum(partition.error is not None for partition in self.partitions),
            "max-compaction-delay-secs": max(
                (partition.overdue_ms // 1000 for partition in self.partitions), default=0
            ),
            "time-since-last-run-ms": -1 if self.idle_ms is None else self.idle_ms,
        }

    def to_dict(self) -> dict[str, object]:
        """Return the fields and ``metrics`` as plain JSON types."""
        return {**super().to_dict(), "metrics": self.metrics}


@dataclass(frozen=True)
class Rolled(Result):
    """Partitions whose active segment was closed, each with the base offset of the next one."""

    topic: str
    segments: dict[int, int]


@dataclass(frozen=True)
class RecordsDeleted(Result):
    """A partition's log start before and after, and the number of records deleted (or, in a dry run, to delete)."""

    topic: str
    partition: int
    from_offset: int
    to_offset: int
    records: int
    dry_run: bool = False


@dataclass(frozen=True)
class ExplainedRecord(Result):
    """One record of a key, with why it won or lost and what the cleaner will do with it.

    Attributes:
        segment: The base offset of its segment, or None if the record is no longer ``in_log``.
        version: Its version under the ordering rule.
        invalid: It has a version that cannot be decoded.
        merged: A merge has processed it.
        reason: Why it lost: ``older-version``, ``no-version``, ``earlier-offset`` (equal or no versions) or
            ``before-unversioned-delete``. None for the winner.
        lost_to: The winner's offset.
        late_behind: For a late record, the offset of the record that was winning when it was appended.
        cleaner: ``latest-stays``, ``tombstone-waits-for-a-clean``, ``tombstone-goes-at``, ``goes-with-the-next-clean``,
            ``goes-when-dirty-enough``, ``active``, ``min-compaction-lag``, ``policy`` or ``gone``.
        cleaner_at: When that takes effect, if it depends on time.
    """

    offset: int
    epoch: int
    segment: int | None
    timestamp: datetime.datetime
    tombstone: bool
    value: Any
    headers: list[Any]
    version: Any
    invalid: bool
    merged: bool
    in_log: bool
    reason: str | None
    lost_to: int | None
    late_behind: int | None
    cleaner: str
    cleaner_at: datetime.datetime | None


@dataclass(frozen=True)
class ExplainedPartition(Result):
    """A key's records in one partition, by offset.

    Attributes:
        merged_to: The first unmerged offset.
        latest_offset: The offset of the key's row in the latest table, or None if it has none.
        cleaned: Below this offset, superseded records may have been removed from the log.
    """

    partition: int
    merged_to: int
    latest_offset: int | None
    cleaned: int
    records: list[ExplainedRecord]


@dataclass(frozen=True)
class Explained(Result):
    """Why a key has its current row.

    Attributes:
        hypothetical: The explanation uses another ordering rule than the topic's.
        partitions: The key's records by partition. Empty for an unknown key.
    """

    topic: str
    key: Any
    rule: str
    hypothetical: bool
    partitions: list[ExplainedPartition]


@dataclass(frozen=True)
class WhatIf(Result):
    """How another ordering rule would change the latest table.

    Attributes:
        changed: Keys that would have a different record.
        deleted: Of those, live keys that would be deleted.
        live_again: Of those, deleted keys that would be live.
        examples: The first changed keys.
        incomplete: Partitions whose log no longer has every record. Only the remaining records were compared.
    """

    topic: str
    from_rule: str
    to_rule: str
    keys: int
    changed: int
    deleted: int
    live_again: int
    examples: list[dict[str, Any]]
    incomplete: Sequence[int]


@dataclass(frozen=True)
class Holder(Result):
    """A place that still contains an erased key: how many files (None if not counted), until when, and the remedy."""

    where: str
    files: int | None
    until: datetime.datetime | None
    remedy: str


@dataclass(frozen=True)
class Erased(Result):
    """The receipt for an erased key, identified only by its digest. With ``dry_run``, what would be removed.

    Attributes:
        erased_at: When the key was first erased, or None if it never was.
        removed: Row counts for ``log``, ``silver``, ``quarantine`` and ``exports``, and for the ``verdicts`` and
            ``runs`` whose texts may have quoted the key.
        was_live: The key had a live row.
        snapshots: The snapshots that were rewritten as separate tables without the key.
        held: The places that still contain the key.
        unread: Unparsed quarantine rows, which are not searched.
    """

    topic: str
    digest: str
    dry_run: bool
    erased_at: datetime.datetime | None
    removed: dict[str, int]
    was_live: bool
    snapshots: list[str]
    held: list[Holder]
    unread: int

    @property
    def complete(self) -> bool:
        """Whether the key is gone from every table, snapshot and old file that lakelog knows of."""
        return self.erased_at is not None and not self.dry_run and not self.held

    def to_dict(self) -> dict[str, object]:
        """Return the fields and ``complete`` as plain JSON types."""
        return {**super().to_dict(), "complete": self.complete}
