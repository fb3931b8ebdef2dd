"""The results of cleaning the log and deleting records."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from lakelog.errors import Conflict, Damaged, LakelogError
from lakelog.model.results.result import Result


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
            ``below-ratio``, ``max-bytes``, ``policy``, ``postponed`` if a run would remove too little, or ``error`` if
            it could not be read).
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

    _SHOWN = ("topic", "records", "expired", "octets_before", "octets_after", "dry_run")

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
