"""Assign offsets and a segment to the records of a batch. No I/O."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.model.log_state import PartitionState

# A batch row names at most this many files. No batch of a source may have more, or they could not be reverted.
MAX_NAMED_FILES = 2000
# The field of a batch row that names a source without files, because its ledger entries do not last.
SOURCE_FIELD = "source"


@dataclass(frozen=True)
class Tail:
    """A partition's log end offset, and the base offset, size in bytes and first timestamp of its last segment.

    ``batch`` is the ID of the last append, or None if nothing was appended after the log start offset.
    """

    partition: int
    end: int
    segment: int
    octets: int
    first_ms: int | None
    batch: str | None
    state: PartitionState

    @property
    def active(self) -> int:
        """The base offset of the active segment, which is still empty after a roll."""
        return max(self.segment, min(self.state.rolled, self.end))

    @property
    def epoch(self) -> int:
        """The current log epoch."""
        return self.state.epoch

    def to_commit_metadata(self) -> list[int | None]:
        """Serialize the tail for an append's commit metadata."""
        return [self.end, self.segment, self.octets, self.first_ms]

    def advance(self, batch: str, metadata: Sequence[int | None]) -> Tail:
        """Return the tail after an append, given its commit metadata. An append never changes ``state``."""
        end, segment, size, first_ms = metadata
        return Tail(self.partition, end or 0, segment or 0, size or 0, first_ms, batch, self.state)

    @classmethod
    def empty(cls, state: PartitionState) -> Tail:
        """Create the tail of an empty log, which ends at its start offset."""
        return cls(state.partition, state.start, state.start, 0, None, None, state)


@dataclass(frozen=True)
class PartitionBatch:
    """The part of a batch that goes to one partition: record count, bytes, and first and largest timestamp.

    ``undated`` means that the first record has no timestamp (-1), so the append time is used. ``files`` has the path
    and record count of each input file, in offset order. ``dump`` is set for the differences of a dump, to its files.
    """

    partition: int
    records: int
    octets: int
    first_ms: int
    largest_ms: int
    undated: bool = False
    files: tuple[tuple[str, int], ...] = ()
    dump: tuple[str, ...] | None = None


@dataclass(frozen=True)
class OffsetAssignment:
    """The offsets [start, end) and the segment assigned to a `PartitionBatch`.

    ``rolls`` is whether it opens a new segment. ``octets`` and ``first_ms`` describe the segment after the append,
    while ``largest_ms``, ``undated``, ``files`` and ``dump`` describe the batch. ``holes`` counts a mirrored log's
    unused offsets.
    """

    partition: int
    start: int
    end: int
    segment: int
    rolls: bool
    octets: int
    first_ms: int | None
    records: int
    largest_ms: int
    undated: bool
    holes: int = 0
    files: tuple[tuple[str, int], ...] = ()
    dump: tuple[str, ...] | None = None

    def to_control(self, after: int) -> dict[str, Any]:
        """Build the content of the batch's control row. ``after`` is the log table version that the append read."""
        sizes = {"octets": self.octets, "first": self.first_ms, "largest": self.largest_ms, "records": self.records}
        optional = {**({"undated": True} if self.undated else {}), **({"holes": self.holes} if self.holes else {})}
        return {"type": "batch", "after": after, **sizes, **optional, **self._describe_input()}

    def _describe_input(self) -> dict[str, Any]:
        if self.dump is not None:
            return {"dump": self.dump[:MAX_NAMED_FILES]}
        if not self.files:
            return {}
        prefix = os.path.commonprefix([path for path, _ in self.files])
        directory = prefix[: prefix.rfind("/") + 1]
        files = [(path.removeprefix(directory), records) for path, records in self.files[:MAX_NAMED_FILES]]
        return {"directory": directory, "files": files}


def assign_offsets(tail: Tail, batch: PartitionBatch, *, segment_bytes: int, segment_ms: int) -> OffsetAssignment:
    """Assign offsets and a segment to one partition's records. A batch never spans segments.

    As in Kafka, a non-empty active segment rolls first if it would exceed ``segment_bytes``, or if the batch's largest
    timestamp is more than ``segment_ms`` after the segment's first. It also rolls if it was closed explicitly.
    """
    empty = tail.first_ms is None or tail.end == tail.segment
    too_large = tail.octets + batch.octets > segment_bytes
    too_old = tail.first_ms is not None and batch.largest_ms - tail.first_ms > segment_ms
    rolls = not empty and (too_large or too_old or tail.active > tail.segment)
    new_segment = rolls or empty
    return OffsetAssignment(
        partition=batch.partition,
        start=tail.end,
        end=tail.end + batch.records,
        segment=tail.end if rolls else tail.segment,
        rolls=rolls,
        octets=batch.octets + (0 if new_segment else tail.octets),
        first_ms=batch.first_ms if new_segment or tail.first_ms is None else tail.first_ms,
        records=batch.records,
        largest_ms=batch.largest_ms,
        undated=batch.undated,
        files=batch.files,
        dump=batch.dump,
    )
