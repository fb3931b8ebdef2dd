"""The plan of a clean, and its conversion to the public result."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from lakelog.compaction.removals import RemovalCounts, Removals
from lakelog.errors import LakelogError
from lakelog.metadata.segments import SegmentLayout
from lakelog.metadata.tail import LogEnd
from lakelog.model.cleaning_policy import Decision, PartitionLog, Segment
from lakelog.model.results import Cleaned, PartitionCleaning, SegmentCleaning


@dataclass(frozen=True)
class CleaningPlan:
    """Everything that a clean will do.

    Attributes:
        end: the log end that the plan is based on.
        held: the segments and checkpoint of each partition.
        decisions: whether and how far each partition is cleaned.
        removals: the records to remove.
        figures: the tombstone counts of each partition, from `winners.scan_winners`.
        now: the time in milliseconds.
        withheld: the offsets of deleted keys' versions that are past retention but must be kept. None keeps all.
        late: the same for expiring tombstones, when ``tombstone.version.retention.ms`` is 0.
        merged: the next offset to merge in each partition.
        errors: the error of each unreadable partition. Nothing is removed from those.
    """

    end: LogEnd
    held: SegmentLayout
    decisions: Mapping[int, Decision]
    removals: Removals
    figures: Mapping[int, Mapping[str, int]]
    now: int
    withheld: Mapping[int, Sequence[int]] | None
    late: Mapping[int, Sequence[int]] | None
    merged: Mapping[int, int]
    errors: Mapping[int, LakelogError]

    @property
    def drops(self) -> Mapping[tuple[int, int], RemovalCounts]:
        """What is removed from each (partition, segment)."""
        return self.removals.counts

    @property
    def to(self) -> dict[int, int]:
        """The end of the cleanable range of each selected partition."""
        return {index: decision.to for index, decision in self.decisions.items() if decision.selected}

    def count(self, name: str) -> int:
        """Return the total of ``expired``, ``stamped`` or ``forgotten`` tombstones."""
        return sum(counts[name] for counts in self.figures.values())

    @property
    def segments_to_rewrite(self) -> list[tuple[int, Segment]]:
        """The (partition, segment) pairs that lose records."""
        logs = sorted(self.held.logs.items())
        return [
            (index, segment) for index, log in logs for segment in log.segments if (index, segment.base) in self.drops
        ]

    def restrict_to_executed(self, rewritten: Collection[tuple[int, int]], failed: Collection[int]) -> CleaningPlan:
        """Reduce the plan to the rewritten segments and the tombstones of the partitions that did not fail."""
        counts = zero_failed_counts(self.figures, failed)
        drops = {key: dropped for key, dropped in self.drops.items() if key in rewritten}
        return replace(self, removals=Removals(drops), figures=counts)

    def to_result(
        self,
        topic: str,
        *,
        dry_run: bool,
        starts: Mapping[int, int],
        retired: Mapping[int, Sequence[Segment]],
        errors: Mapping[int, LakelogError],
        blocked: Mapping[int, list[str]],
    ) -> Cleaned:
        """Convert the plan to the public result.

        Args:
            starts: the log start offsets before retention.
            retired: the segments that retention deletes from each partition.
            errors: the error of each partition that failed during execution.
            blocked: the snapshots and consumer groups that block retention in each partition.
        """
        logs = self.held.logs
        errors = {**self.errors, **errors}
        partitions = [
            PartitionCleaning(
                index,
                decision.selected,
                decision.reason,
                decision.first_dirty,
                decision.to if decision.selected and index not in errors else decision.first_dirty,
                starts[index],
                logs[index].start,
                decision.clean_octets,
                decision.cleanable_octets,
                round(decision.dirty_ratio, 6),
                decision.delay_ms,
                [*_describe_deleted_segments(retired.get(index, [])), *self._describe_segments(logs[index], decision)],
                blocked.get(index, []),
                None if index not in errors else str(errors[index]),
                None if index not in errors else errors[index].exit_code,
            )
            for index, decision in sorted(self.decisions.items())
        ]
        before = sum(segment.octets for log in logs.values() for segment in log.segments if segment.end > log.start)
        after = before - sum(dropped.octets for dropped in self.drops.values())
        before += sum(segment.octets for deleted in retired.values() for segment in deleted)
        last = max(
            (checkpoint.at for checkpoint in self.held.checkpoints.values() if checkpoint.sequence), default=None
        )
        return Cleaned(
            topic,
            dry_run,
            partitions,
            self.count("stamped"),
            self.count("expired"),
            self.count("forgotten"),
            before,
            after,
            None if last is None else self.now - last,
        )

    def _describe_segments(self, log: PartitionLog, decision: Decision) -> list[SegmentCleaning]:
        results = []
        for segment in log.segments:
            if segment.end <= log.start:
                continue
            dropped = self.drops.get((log.partition, segment.base), RemovalCounts())
            results.append(
                SegmentCleaning(
                    segment.base,
                    segment.end,
                    segment.records,
                    segment.octets,
                    decision.get_skip_reason(segment, log.active),
                    dropped.superseded,
                    dropped.expired,
                    dropped.unkeyed,
                    dropped.octets,
                    0,
                    dropped.superseded_octets,
                    dropped.expired_octets,
                    dropped.unkeyed_octets,
                )
            )
        return results


def zero_failed_counts(
    tombstone_counts: Mapping[int, Mapping[str, int]], failed: Collection[int]
) -> dict[int, Mapping[str, int]]:
    """Zero the tombstone counts of the ``failed`` partitions."""
    zeros = {"expired": 0, "stamped": 0, "forgotten": 0}
    return {index: {**counts, **zeros} if index in failed else counts for index, counts in tombstone_counts.items()}


def _describe_deleted_segments(deleted: Sequence[Segment]) -> list[SegmentCleaning]:
    return [
        SegmentCleaning(
            segment.base,
            segment.end,
            segment.records,
            segment.octets,
            None,
            dropped_octets=segment.octets,
            past_retention=segment.records,
        )
        for segment in deleted
    ]
