"""Offset assignment for mirrored logs, which keep their source's partitions, offsets and timestamps. No I/O.

The log end offset doubles as the source checkpoint and is committed atomically with the records. Offsets may have
gaps, caused by compaction at the source, transaction markers or quarantined records.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from lakelog.errors import NOTHING_WRITTEN, ExpectedOffsetMismatch, InvalidRequest, Refused
from lakelog.model.segments import OffsetAssignment, PartitionBatch, Tail, assign_offsets


@dataclass(frozen=True)
class MirroredRanges:
    """The offset ranges read from a source for one append.

    Attributes:
        source: The source's ID, as stored in the log state.
        spans: The [start, end) offsets read from each partition.
        ends: The log end offsets before the append, including partitions that were not read.
    """

    source: str
    spans: Mapping[int, tuple[int, int]]
    ends: Mapping[int, int] = field(default_factory=dict)

    @property
    def token(self) -> str:
        """The idempotency token. It depends only on start offsets, so a retry that reads further has the same one."""
        starts = {**self.ends, **{partition: first for partition, (first, _) in self.spans.items()}}
        offsets = ",".join(f"{partition}:{first}" for partition, first in sorted(starts.items()))
        return f"mirror of {self.source} from {offsets}"

    def assign(
        self, tails: Mapping[int, Tail], batches: Mapping[int, PartitionBatch], *, segment_bytes: int, segment_ms: int
    ) -> dict[int, OffsetAssignment]:
        """Assign segments, and advance each partition to the end of its range even if it has no records.

        Raises:
            ExpectedOffsetMismatch: Another process appended first, so a range does not start at the log end.
            InvalidRequest: There are records for a partition that has no range.
        """
        unexpected = sorted(set(batches) - set(self.spans))
        if unexpected:
            raise InvalidRequest(
                f"The batch contains records for partition {unexpected[0]}, which was not requested from the source.",
                effect=NOTHING_WRITTEN,
            )
        assignments = {}
        for partition, (first, end) in sorted(self.spans.items()):
            tail = tails[partition]
            if tail.end != first:
                raise ExpectedOffsetMismatch(
                    f"partition {partition} of the log ends at {tail.end}, but the source was read from offset"
                    f" {first}: another process appended first.",
                    effect=NOTHING_WRITTEN,
                    fix="Run it again.",
                    partition=partition,
                    record=0,
                    expected=first,
                    actual=tail.end,
                    duplicate_of=None,
                )
            if end > first:
                batch = batches.get(partition, PartitionBatch(partition, 0, 0, 0, 0))
                assignment = assign_offsets(tail, batch, segment_bytes=segment_bytes, segment_ms=segment_ms)
                if not batch.records:
                    # An empty batch must not set the segment's first timestamp.
                    assignment = replace(assignment, first_ms=None if assignment.rolls else tail.first_ms)
                assignments[partition] = replace(assignment, end=end, holes=end - first - batch.records)
        return assignments


def require_mirror_source(log: object, tails: Mapping[int, Tail], mirrored: MirroredRanges | None) -> None:
    """Check that a mirrored log is written only from its source, and that no other log is written as a mirror.

    Raises:
        Refused: The append could produce conflicting offsets (LOG_MIRRORED).
    """
    for tail in tails.values():
        current_source = tail.state.mirror
        if current_source == (None if mirrored is None else mirrored.source):
            continue
        if current_source is None:
            raise Refused(
                f"{log}: the log is not a mirror of {(mirrored.source if mirrored else '')} and assigns its own"
                " offsets.",
                effect=NOTHING_WRITTEN,
                fix="Mirror the source into a new, empty topic.",
                name="LOG_MIRRORED",
                expected=None,
                actual=None,
            )
        raise Refused(
            f"{log}: the log mirrors {current_source} and keeps its offsets, so it cannot accept other records.",
            effect=NOTHING_WRITTEN,
            fix="Append at the source, or to another topic.",
            name="LOG_MIRRORED",
            expected=current_source,
            actual=None if mirrored is None else mirrored.source,
        )
