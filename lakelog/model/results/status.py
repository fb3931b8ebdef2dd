"""The status of a topic and its partitions."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from lakelog.model.results.erasure import OpenErasure
from lakelog.model.results.pauses import Pause
from lakelog.model.results.publishing import PublishedStatus
from lakelog.model.results.result import Result
from lakelog.model.results.snapshots import RemovedInput
from lakelog.model.text import format_size


@dataclass(frozen=True)
class PartitionStatus(Result):
    """A partition's log start and end, its first unmerged offset, and the base and size of its active segment."""

    partition: int
    log_start_offset: int
    log_end_offset: int
    merged_offset: int
    active_segment: int
    segment_bytes: int


@dataclass(frozen=True)
class CleaningStatus(Result):
    """The log cleaner's backlog. Sizes count the bytes of keys, values and headers.

    Attributes:
        log_bytes: The size of all segments above the log start.
        dirty_ratio: The share of the closed segments that was never cleaned, in the dirtiest partition.
        overdue_ms: How long a segment has waited beyond ``max.compaction.lag.ms``.
        tombstones_due: The tombstones that have reached their delete horizon.
        cleaned_age_ms: The time since the last clean, or None if there was none.
        bytes_before: The log size before the last clean; likewise ``bytes_after``.
        past_retention_bytes: The size of the segments past ``retention.ms`` or ``retention.bytes``.
    """

    log_bytes: int
    dirty_ratio: float
    overdue_ms: int
    tombstones_due: int
    cleaned_age_ms: int | None = None
    bytes_before: int | None = None
    bytes_after: int | None = None
    past_retention_bytes: int = 0

    @property
    def to_clean(self) -> str | None:
        """A short description of the backlog, or None if only tombstones are due."""
        parts = [f"dirty ratio {self.dirty_ratio:.0%}"] if self.dirty_ratio else []
        if self.past_retention_bytes:
            parts.append(f"{format_size(self.past_retention_bytes)} past retention")
        if parts:
            return ", ".join(parts)
        return None if self.tombstones_due else "nothing to clean now"


@dataclass(frozen=True)
class TableStorage(Result):
    """The storage that one table takes.

    Attributes:
        live_bytes: The data files of its current version.
        retained_bytes: Everything else in its directory: files of older versions, change files and the Delta log.
            None unless it is on a local or mounted disk and has at most 200,000 files.
    """

    live_bytes: int
    retained_bytes: int | None


@dataclass(frozen=True)
class TopicStatus(Result):
    """The current state of a topic.

    Attributes:
        counts: Merge totals since the topic was created or rebuilt.
        intent: A multi-table operation that was started but not finished. The next write finishes it.
        last_verdict: The newest quality verdict: ``run``, ``door``, ``outcome``, ``version`` and ``at``.
        good_version: The newest version of the latest table that passed an audit.
        cleaning: The log cleaner's backlog.
        published: The lag of the published table, if the topic has one.
        storage: The bytes of the ``log``, ``latest``, ``published``, ``history`` and ``quarantine`` tables, if they
            were asked for.
        lost_files: The files whose records a restore removed, and which have left their source's directory.
        pause: Since when and why runs skip the topic, if it is paused.
        view: The catalog view that readers query, if the topic has no published table.
        erasures: The erasures whose keys may still be in old files, oldest first.
        quarantined: The number of records in the quarantine.
        quarantined_age_ms: How long the oldest of those records has been there.
        history: The lag of the history table, if the topic has one.
    """

    _SHOWN = (
        "topic",
        "live",
        "tombstones",
        "records",
        "unmerged_records",
        "silver_version",
        "epoch",
        "intent",
        "last_verdict",
        "lost_files",
        "pause",
        "view",
        "erasures",
    )

    topic: str
    rule: str
    records: int
    keys: int
    live: int
    tombstones: int
    unmerged_records: int
    unmerged_age_ms: int | None
    bronze_version: int
    silver_version: int
    epoch: int
    partitions: list[PartitionStatus]
    counts: dict[str, int]
    intent: str | None = None
    last_verdict: dict[str, Any] | None = None
    good_version: int | None = None
    cleaning: CleaningStatus | None = None
    published: PublishedStatus | None = None
    storage: dict[str, TableStorage] | None = None
    pause: Pause | None = None
    lost_files: list[RemovedInput] = field(default_factory=list)
    view: str | None = None
    erasures: list[OpenErasure] = field(default_factory=list)
    quarantined: int = 0
    quarantined_age_ms: int | None = None
    history: PublishedStatus | None = None

    @property
    def publish_lag(self) -> PublishedStatus | None:
        """Of ``published`` and ``history``, the one that needs attention first."""
        urgency = ["changed", "behind", "unpublished", "unknown", "current"]
        return min(filter(None, (self.published, self.history)), key=lambda lag: urgency.index(lag.state), default=None)
