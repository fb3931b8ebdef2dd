"""Plan the control rows of a refilled log, so that every offset belongs to a batch again. No I/O."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.log.batch_rows import build_batch_row
from lakelog.model.log_state import REPAIR, RESTORE


class ControlRow(NamedTuple):
    """A control row of the log, with the time at which it was appended."""

    partition: int
    segment: int
    offset: int
    tombstone: bool
    epoch: int
    batch: str
    control: str
    ms: int

    @property
    def content(self) -> dict[str, Any]:
        """The row's JSON."""
        return dict(json.loads(self.control))

    @property
    def first(self) -> int:
        """For a batch row, the first offset of its batch."""
        content = self.content
        return int(self.offset + 1 - content.get("records", 0) - content.get("holes", 0))

    @property
    def is_marker(self) -> bool:
        """Whether a batch row covers no offsets. A restore ends the log with one, under the id of its last batch."""
        return self.first > self.offset


class Merged(NamedTuple):
    """How far the latest table has merged a partition: up to ``end``, which ``batch`` ended at, at the time ``ms``."""

    end: int
    batch: str | None
    ms: int


class Layout(NamedTuple):
    """The batches of one partition.

    Attributes:
        rows: The batch rows in order. A batch has the offsets after the row before it.
        shifts: For each batch that has reused offsets, how far its records move.
        dropped: The batches whose records leave the log.
    """

    rows: list[ControlRow]
    shifts: dict[str, int]
    dropped: set[str]


def plan_layout(
    partition: int,
    stored: Iterable[ControlRow],
    *,
    offsets: range,
    merged: Merged | None,
    epoch: int,
    now: int,
    tokens: Iterable[ControlRow] = (),
    commits: Sequence[Mapping[str, Any]] = (),
    is_mirror: bool = False,
    lacks_restore: bool = False,
) -> Layout:
    """Keep the batches that agree with the latest table, and add a batch for each gap between them.

    Args:
        stored: The batch rows that survived.
        offsets: From the log start to the end of the records that survived.
        merged: The progress of the latest table, if that stands in for lost records.
        epoch: The epoch that the repair starts.
        tokens: The tokens and ledger entries, which show where some of the lost batches began and ended.
        commits: The metadata of the log's commits, newest first. It shows where a load without a token began.
        is_mirror: The offsets are Kafka's, so an offset that is used again has the same record.
        lacks_restore: The log is from before a restore, which has removed its records beyond the merged ones.
    """
    distinct = {(row.batch, row.offset, row.is_marker): row for row in stored}
    rows = sorted(distinct.values(), key=lambda row: (row.offset, row.is_marker, row.segment))
    shifts: dict[str, int] = {}
    dropped: set[str] = set()
    ends = {offsets.stop: uuid.uuid4().hex} if not rows or rows[-1].offset + 1 < offsets.stop else {}
    if merged is not None:
        ends |= _find_lost_ends(partition, tokens, rows, merged.end)
        if lacks_restore:
            dropped = {row.batch for row in rows if row.offset >= merged.end and row.ms <= merged.ms}
            rows = [row for row in rows if row.batch not in dropped]
        if not any(row.offset + 1 == merged.end and merged.batch in (None, row.batch) for row in rows):
            # An older copy of the log gives the merged offsets to whatever is appended to it.
            later = [] if is_mirror else [row for row in rows if row.ms > merged.ms]
            if later and later[0].first < merged.end:
                shifts = {row.batch: merged.end - later[0].first for row in later}
            rows = [
                row._replace(offset=row.offset + shifts[row.batch], segment=merged.end, epoch=epoch)
                if row.batch in shifts
                else row
                for row in rows
            ]
            ends |= {row.offset + 1: uuid.uuid4().hex for row in rows if row.first < merged.end <= row.offset}
            rows = [row for row in rows if not row.first < merged.end <= row.offset + 1]
            ends[merged.end] = merged.batch or uuid.uuid4().hex
    firsts = [*(row.first for row in rows), *_find_lost_firsts(partition, commits, rows, ends)]
    ends = {first: uuid.uuid4().hex for first in firsts} | ends
    return Layout(_fill_gaps(partition, rows, ends, start=offsets.start, now=now), shifts, dropped)


def _find_lost_ends(
    partition: int, tokens: Iterable[ControlRow], rows: Sequence[ControlRow], limit: int
) -> dict[int, str]:
    """Return the bounds of the merged loads without a batch row, so that a revert of one takes no other's records."""
    known = {row.batch for row in rows if not row.is_marker}
    spans = {row.batch: row.content.get("offsets", {}).get(str(partition)) for row in tokens if row.batch not in known}
    lost = {batch: span for batch, span in spans.items() if span and span[0] < span[1] <= limit}
    return {first: uuid.uuid4().hex for first, _ in lost.values()} | {end: batch for batch, (_, end) in lost.items()}


def _find_lost_firsts(
    partition: int, commits: Sequence[Mapping[str, Any]], rows: Sequence[ControlRow], ends: Mapping[int, str]
) -> list[int]:
    """Return the first offsets of the loads that lend their id to a gap, which may have had earlier loads too."""
    named = {*ends.items(), *((row.offset + 1, row.batch) for row in rows if row.is_marker)}
    firsts = []
    first = 0
    for commit in reversed(commits):
        end = commit.get("ends", {}).get(str(partition), first)
        if first < end and (end, commit.get("batch")) in named:
            firsts.append(first)
        # A clean may report an end that a concurrent append has passed.
        first = end if commit.get("lakelog") in (RESTORE, REPAIR) else max(first, end)
    return [first for first in firsts if not any(row.first < first <= row.offset for row in rows)]


def _fill_gaps(
    partition: int, rows: Sequence[ControlRow], ends: Mapping[int, str], *, start: int, now: int
) -> list[ControlRow]:
    """Add a batch with the given id for each of the ``ends`` at which no batch ends. A marker lends its id."""
    by_end: dict[int, list[ControlRow]] = {}
    for row in rows:
        by_end.setdefault(row.offset + 1, []).append(row)
    filled: list[ControlRow] = []
    for end in sorted({*by_end, *(end for end in ends if end > start)}):
        stored = by_end.get(end, [])
        first = filled[-1].offset + 1 if filled else start
        if first < end and all(row.is_marker for row in stored):
            segment = filled[-1].segment if filled else min([start, *(row.segment for row in rows)])
            epoch = filled[-1].epoch if filled else 0
            batch = stored[0].batch if stored else ends[end]
            # The batch claims every offset, so a revert that needs its records notices the ones that are lost.
            values: list[Any] = [*build_batch_row(partition, segment, end - 1, epoch, end - first, batch), now]
            filled.append(ControlRow(*values))
        filled += stored
    return filled


def move_token(row: ControlRow, layouts: Mapping[int, Layout]) -> ControlRow:
    """Return a token or ledger entry with the offsets that its records have after the refill."""
    shifts = {str(index): layout.shifts[row.batch] for index, layout in layouts.items() if row.batch in layout.shifts}
    if not shifts:
        return row
    spans = {index: [at + shifts.get(index, 0) for at in span] for index, span in row.content["offsets"].items()}
    return row._replace(control=json.dumps({**row.content, "offsets": spans}, sort_keys=True))
