"""Delete the ledger entries that neither a source nor a restore can need any more.

A restore withdraws the entries after its target, and the others give each source's position. Entries are therefore kept
while time travel reaches them. Of the older ones, those stay that make up a position at a snapshot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from lakelog.latest import silver
from lakelog.log import truncation
from lakelog.log.loads import Appends
from lakelog.log.source_positions import find_superseded
from lakelog.log.stored_rows import LedgerRow, select_entries
from lakelog.log.tokens import TOKEN_PARTITION, TOKEN_SEGMENTS, read_token_rows
from lakelog.metadata import snapshot_registry
from lakelog.metadata.commit_metadata import build_metadata
from lakelog.metadata.log_rows import build_control_frame
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots.retention import DAY_MS, read_required_retention_ms

# Delta expires versions by whole days, and a version may be older than the merge that follows an append.
MARGIN_MS = 2 * DAY_MS
# Fewer entries are not worth a commit.
MIN_ENTRIES = 100


def trim_ledger(log: TopicLog, *, now: int) -> int:
    """Delete old, superseded entries in one commit, and return their number. After a conflict, return 0."""
    # An entry also turns away a writer that has stalled since it read the position, as a token does.
    kept_ms = max(silver.compute_retention(log.config), log.config.number("producer.id.expiration.ms"))
    if len(_read_entries(log, before_ms=now - kept_ms - MARGIN_MS)) < MIN_ENTRIES:
        return 0
    end = read_log_end(log, pin=True)
    snapshots = snapshot_registry.read_entries(log.spark, log.root, log.uuid)
    kept_ms = max(kept_ms, read_required_retention_ms(log, now=now, entries=snapshots))
    restore_points = [read_progress(log).next, *(snapshot.id.ends for snapshot in snapshots)]
    rows = select_unneeded(_read_entries(log, before_ms=now - kept_ms - MARGIN_MS), restore_points)
    # A replacement of the topic learns from these entries which input to keep out.
    reverted = {row.batch for row in Appends(log).rows if row.reverts}
    rows = [row for row in rows if row.batch not in reverted]
    if len(rows) < MIN_ENTRIES:
        return 0
    removed = [(TOKEN_PARTITION, row.segment, row.offset, row.offset, row.batch, True) for row in rows]
    nothing = build_control_frame(log.spark, log.types, [], now)
    metadata = build_metadata("maintain", checked=end.version, ends=end.ends())
    return len(rows) if truncation.replace_rows(log, end, removed, nothing, user_metadata=metadata) else 0


def _read_entries(log: TopicLog, *, before_ms: int) -> Sequence[LedgerRow]:
    """Read the entries that hold a position and were written before a time."""
    condition = f"segment >= {TOKEN_SEGMENTS} AND unix_millis(appended_at) < {max(before_ms, 0)}"
    return [entry for entry in select_entries(read_token_rows(log, condition)) if entry.position]


def select_unneeded(entries: Sequence[LedgerRow], restore_points: Sequence[Mapping[int, int]]) -> list[LedgerRow]:
    """Return the rows that are superseded by entries which no restore can separate from them.

    Args:
        entries: Entries of any sources.
        restore_points: The end offsets of the states that can be restored.
    """
    points = [dict(ends) for ends in {tuple(sorted(point.items())) for point in restore_points}]
    groups = defaultdict(list)
    for entry in sorted(entries, key=lambda entry: entry.appended_ms):
        # A comparison that appended nothing has no other trace, and a revert looks for it.
        is_only_trace = entry.compared and not entry.records
        # An entry that a restore has reinstated may belong to several epochs.
        if not is_only_trace and not entry.lives:
            within = sum(1 << number for number, ends in enumerate(points) if _is_within(entry, ends))
            groups[entry.source, entry.epoch, within].append(entry)
    return [
        group[index] for group in groups.values() for index in sorted(find_superseded([row.position for row in group]))
    ]


def _is_within(entry: LedgerRow, ends: Mapping[int, int]) -> bool:
    return all(span.end <= ends.get(index, 0) for index, span in entry.spans.items())
