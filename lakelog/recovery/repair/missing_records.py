"""Find the records missing from a manually modified log, and the snapshots and tokens that still refer to them."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from lakelog.errors import Damaged, NotFound
from lakelog.latest import merge, silver
from lakelog.latest.erasure import erased
from lakelog.latest.soft_deletes import find_flag, is_soft
from lakelog.latest.verify import Snapshots
from lakelog.log import batch_rows, bronze, withdrawn
from lakelog.metadata import inspection
from lakelog.metadata.inspection import Problem, ProblemKind
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import LogEnd
from lakelog.model import positions
from lakelog.model.config import LONG_MAX
from lakelog.model.log_state import PartitionState
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.restore.plan import RestoreTarget
from lakelog.storage import joins, tables

OffsetRanges = Mapping[int, tuple[int, int]]
# The maximum number of tokens listed in a message.
MAX_LISTED_TOKENS = 20


@dataclass(frozen=True)
class MissingRanges:
    """The offset range that encloses all missing records, for each partition.

    Attributes:
        counted: ranges detected from the record counts of appends. These only apply above the cleaned offset.
        unheld: ranges below the cleaned offset, detected from rows of the latest table that are not in the log. A
            clean never removes those.
    """

    counted: OffsetRanges = field(default_factory=dict)
    unheld: OffsetRanges = field(default_factory=dict)

    @property
    def all(self) -> OffsetRanges:
        """The ranges that enclose both kinds."""
        combined = dict(self.counted)
        for index, (first, stop) in self.unheld.items():
            before = combined.get(index, (first, stop))
            combined[index] = (min(first, before[0]), max(stop, before[1]))
        return combined


def find_missing_ranges(log: TopicLog, end: LogEnd, problems: Sequence[Problem]) -> MissingRanges:
    """Locate the records missing from a manually modified log.

    Args:
        end: the log end according to its rows.
        problems: the result of `inspection.classify_problems`.
    """
    incomplete = any(problem.kind is ProblemKind.MISSING_RECORDS for problem in problems)
    return MissingRanges(inspection.find_missing_ranges(log) if incomplete else {}, _find_missing_winners(log, end))


def _find_missing_winners(log: TopicLog, end: LogEnd) -> OffsetRanges:
    """Compute `MissingRanges.unheld`. Return no ranges if the latest table is unreadable or was modified manually."""
    cleaned = {
        index: (tail.state.complete_from, min(tail.state.cleaned, tail.end)) for index, tail in end.tails.items()
    }
    if all(first >= stop for first, stop in cleaned.values()):
        return {}
    join_columns = ["partition", "offset"]
    with contextlib.suppress(Damaged, NotFound), tables.translate_errors(log.silver):
        merged = read_progress(log, from_rows=True)
        if merged.external:
            return {}
        first, stop = (
            build_lookup([cleaned[index][part] for index in range(log.partitions)], F.col("partition"))
            for part in (0, 1)
        )
        is_lasting = ~F.col("tombstone")
        if find_flag(log) is not None:
            is_lasting |= is_soft() & F.col("delete_horizon").isNull()
        rows = silver.read_rows(log).filter(is_lasting & (F.col("offset") >= first) & (F.col("offset") < stop))
        rows = erased.exclude_erased(rows, log.uuid, erased.read_erasures(log.spark, log.root, log.uuid)).select(
            join_columns
        )
        in_log = joins.hint_shuffle(bronze.read_records(log).select(join_columns))
        lost = rows.join(in_log, join_columns, "left_anti").groupBy("partition")
        ranges = lost.agg(F.min("offset").alias("first"), (F.max("offset") + 1).alias("below")).collect()
        return {row["partition"]: (row["first"], row["below"]) for row in ranges}
    return {}


@dataclass(frozen=True)
class MissingRecords:
    """The records missing from a log, and the source from which its latest table will be rebuilt.

    Attributes:
        spans: the ranges of the missing records.
        base: the snapshot to start from, if any.
        alone: without a snapshot, whether to rebuild from the log or to leave the latest table unchanged.
    """

    spans: MissingRanges
    base: RestoreTarget | None
    alone: bool = True

    @property
    def keeps_latest_table(self) -> bool:
        """Whether the latest table is left unchanged."""
        return self.base is None and not self.alone

    def find_first_gap(self, index: int) -> int | None:
        """Return the first offset of a partition that the rebuilt latest table may be missing, if any."""
        first, stop = self.spans.all.get(index, (0, 0))
        snapshot_end = 0 if self.base is None else self.base.id.ends[index]
        return None if self.keeps_latest_table or snapshot_end >= stop else max(first, snapshot_end)

    def records_from(self, index: int) -> int:
        """Return the offset from which a partition has every record that the latest table is built from, or 0."""
        first, stop = self.spans.all.get(index, (0, 0))
        snapshot_end = 0 if self.base is None else self.base.id.ends[index]
        return stop if self.keeps_latest_table else snapshot_end if first < min(snapshot_end, stop) else 0

    def batch_rows(self, log: TopicLog, end: LogEnd) -> batch_rows.BatchRows:
        """Return the lost batch rows to rewrite, including those at the end of ``base``, where merges resume."""
        last = {}
        if self.base is not None:
            for index, mismatch in merge.find_mismatched_batches(log, self.base.state, end).items():
                offset = self.base.id.ends[index] - 1
                last[index] = (offset, mismatch.merged, end.tails[index].state.epoch_at(offset))
        return batch_rows.rebuild_missing_rows(log, last)

    def describe(self, log: TopicLog, end: LogEnd, snapshots: Snapshots, *, now: int) -> list[str]:
        """Describe the missing records, the snapshots that contain them and the tokens that still claim them."""
        lost = self.spans.all
        messages = [
            f"records are missing from partition {index}; the latest table was left unchanged"
            for index in sorted(lost)
            if self.keeps_latest_table
        ]
        holes = {index: hole for index in sorted(lost) if (hole := self.find_first_gap(index)) is not None}
        for index, hole in holes.items():
            names = [str(snapshot.point) for snapshot in snapshots.live if snapshot.ends.get(index, 0) > hole]
            suffix = f"; they are in the snapshots {', '.join(names)}" if names else ""
            messages.append(
                f"records are missing from offset {hole} of partition {index} onward, and the latest table does not"
                f" include them{suffix}"
            )
        for index, tail in sorted(end.tails.items()):
            names = [
                str(snapshot.point)
                for snapshot in snapshots.live
                if _extends_past_end(tail.state, tail.end, snapshot, index)
            ]
            if names:
                messages.append(
                    f"records past the end of partition {index} (offset {tail.end}) are in the snapshots"
                    f" {', '.join(names)}"
                )
        # Skip mirrored partitions, where users cannot append the missing records.
        writable_ends = {index: tail.end for index, tail in end.tails.items() if tail.state.mirror is None}
        firsts = {
            index: max(hole, self.spans.counted[index][0])
            for index, hole in holes.items()
            if index in self.spans.counted
        }
        claimed = withdrawn.describe_orphaned_tokens(
            log, {index: (firsts.get(index, at), LONG_MAX) for index, at in writable_ends.items()}, now=now
        )
        if claimed:
            messages.append(
                f"records written under {_format_names(claimed)} are missing,"
                " but repeating those appends would be skipped as a duplicate."
                " Append the missing records under a new token"
            )
        return messages


def _extends_past_end(state: PartitionState, end: int, snapshot: positions.SnapshotPosition, index: int) -> bool:
    """Return whether a snapshot contains records of this partition's history past the current log end."""
    stop = snapshot.ends.get(index, 0)
    return stop > end and positions.find_divergence(state, stop, stop, snapshot.epoch) is None


def _format_names(names: Sequence[str]) -> str:
    return (
        f"{', '.join(names[:MAX_LISTED_TOKENS])}"
        f"{f' and {len(names) - MAX_LISTED_TOKENS} more' if len(names) > MAX_LISTED_TOKENS else ''}"
    )
