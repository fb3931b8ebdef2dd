"""Tell the offsets that a source has filled from those of direct appends, also after a copy or a truncation. No I/O.

A ledger entry has the offsets of its load, and outlasts the load's batch row. A copy has one batch row for all its
records and no offsets in its ledger, so that row lists the ranges that came from sources.
"""

from __future__ import annotations

from collections.abc import Iterable

from lakelog.log.loads import Appends
from lakelog.log.stored_rows import Span

# The field of a copy's batch row. Without it, any of the records may be a direct append.
SOURCED = "sourced"


def list_sourced(appends: Appends, partition: int) -> list[Span]:
    """List the ranges of a partition that are known to have come from a source, in their order."""
    spans = [Span(*entry.offsets[partition]) for entry in appends.entries if partition in entry.offsets]
    for row in appends.rows:
        if row.partition == partition:
            spans += [Span(*span) for span in row.content.get(SOURCED, ())]
    joined: list[Span] = []
    for span in sorted(spans):
        if joined and span.first <= joined[-1].end:
            joined[-1] = Span(joined[-1].first, max(span.end, joined[-1].end))
        else:
            joined.append(span)
    return joined


def subtract(whole: Span, parts: Iterable[Span]) -> list[Span]:
    """List what is left of a range without some sorted ones."""
    left = []
    first = whole.first
    for part in parts:
        left.append(Span(first, min(part.first, whole.end)))
        first = max(first, part.end)
    left.append(Span(first, whole.end))
    return [span for span in left if span.first < span.end]
