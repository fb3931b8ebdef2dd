"""The results of truncation, export and import."""

from __future__ import annotations

from dataclasses import dataclass

from lakelog.model.results.result import Result
from lakelog.model.results.status import TopicStatus
from lakelog.model.results.topics import TopicDescription


@dataclass(frozen=True)
class Truncated(Result):
    """The result of truncating the log to a snapshot, or with ``dry_run`` its plan.

    Attributes:
        from_offsets: The log start by partition before.
        to_offsets: The log start by partition after.
        octets: The size of the removed files in bytes.
        segments: The number of segments removed entirely.
        blockers: The snapshots and consumer groups that still need the records.
        refusal: In a dry run, the error that the truncation would raise.
    """

    _SHOWN = ("topic", "snapshot", "to_offsets", "records", "blockers", "refusal", "dry_run")

    topic: str
    snapshot: str
    from_offsets: dict[int, int]
    to_offsets: dict[int, int]
    records: int
    octets: int
    segments: int
    blockers: list[str]
    dry_run: bool
    refusal: str | None = None


@dataclass(frozen=True)
class Exported(Result):
    """An export: the ``rows`` of ``snapshot``, tombstones included, and the log from ``starts`` to ``ends``."""

    topic: str
    directory: str
    snapshot: str
    starts: dict[int, int]
    ends: dict[int, int]
    epoch: int
    rows: int
    records: int
    files: int
    octets: int


@dataclass(frozen=True)
class Imported(TopicDescription):
    """An imported topic: its description, its row counts, and its log from ``starts`` to ``ends``."""

    live: int
    tombstones: int
    starts: dict[int, int]
    ends: dict[int, int]
    unmerged_records: int

    @classmethod
    def of(cls, description: TopicDescription, status: TopicStatus) -> Imported:
        """Combine the topic's description and status right after the import."""
        starts = {partition.partition: partition.log_start_offset for partition in status.partitions}
        ends = {partition.partition: partition.log_end_offset for partition in status.partitions}
        return cls(
            **vars(description),
            live=status.live,
            tombstones=status.tombstones,
            starts=starts,
            ends=ends,
            unmerged_records=status.unmerged_records,
        )
