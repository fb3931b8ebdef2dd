"""Tell the offsets that a source has filled from those of direct appends, also after a copy or a truncation. No I/O.

A ledger entry has the offsets of its load, and outlasts the load's batch row. A copy has one batch row for all its
records and no offsets in its ledger, so that row lists the ranges that came from sources. Maintenance trims the old
entries of a source without files. Its batch rows name it, and those of earlier releases at least a table's versions.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from lakelog.log.loads import Appends
from lakelog.log.stored_rows import Span
from lakelog.model.loads import BatchRow, Load
from lakelog.model.names import parse_table_version
from lakelog.model.segments import SOURCE_FIELD

# The field of a copy's batch row. Without it, any of the records may be a direct append.
SOURCED = "sourced"


def list_sourced(appends: Appends, partition: int) -> list[Span]:
    """List the ranges of a partition that are known to have come from a source, in their order."""
    spans = [Span(*entry.offsets[partition]) for entry in appends.entries if partition in entry.offsets]
    for row in appends.rows:
        if row.partition == partition:
            spans += [Span(*span) for span in row.content.get(SOURCED, ())]
            if SOURCE_FIELD in row.content or _find_table([str(part.file) for part in row.file_ranges]):
                spans.append(Span(row.first, row.end))
    joined: list[Span] = []
    for span in sorted(spans):
        if joined and span.first <= joined[-1].end:
            joined[-1] = Span(joined[-1].first, max(span.end, joined[-1].end))
        else:
            joined.append(span)
    return joined


def trace_trimmed(loads: Sequence[Load], rows: Iterable[BatchRow]) -> list[Load]:
    """Give loads their source again. Without a ledger entry, they look like direct appends."""
    named = {row.batch: row.content[SOURCE_FIELD] for row in rows if SOURCE_FIELD in row.content}
    loads = [replace(load, source=load.source or named.get(load.id)) for load in loads]
    sources = {table: load.source for load in loads if load.source and (table := _find_table(load.files))}
    # A table that has moved, as with its checkout, is the same source under another path.
    only = next(iter(sources.values())) if len(set(sources.values())) == 1 else None
    traced = []
    for load in loads:
        if load.source is None and (table := _find_table(load.files)):
            load = replace(load, source=sources.get(table, only))
        traced.append(load)
    return traced


def _find_table(files: Sequence[str]) -> str | None:
    """Return the Delta table whose versions a load lists as its files, if it does."""
    if not files or parse_table_version(files[0]) is None:
        return None
    return files[0].rpartition("@v")[0]


def subtract(whole: Span, parts: Iterable[Span]) -> list[Span]:
    """List what is left of a range without some sorted ones."""
    left = []
    first = whole.first
    for part in parts:
        left.append(Span(first, min(part.first, whole.end)))
        first = max(first, part.end)
    left.append(Span(first, whole.end))
    return [span for span in left if span.first < span.end]
