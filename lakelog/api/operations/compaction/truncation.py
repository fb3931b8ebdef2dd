"""Advance the log start offsets and delete the records below them."""

from __future__ import annotations

import logging
from functools import partial

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.inspection import list_snapshot_positions, read_snapshot_entries
from lakelog.api.operations.merge import merge_all
from lakelog.compaction import retention, truncate
from lakelog.compaction.truncate import LogDependents
from lakelog.errors import Refused
from lakelog.latest import kept_history
from lakelog.metadata import positions
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.arguments import require_partition
from lakelog.model.ordering import OrderingRule
from lakelog.model.results import RecordsDeleted, Truncated
from lakelog.model.text import format_count
from lakelog.snapshots import time_travel

LOGGER = logging.getLogger("lakelog")


def truncate_log(context: TopicContext, to_snapshot: str, *, dry_run: bool) -> Truncated:
    """Move each partition's log start to a snapshot's end offset and delete the records below it."""
    if dry_run:
        context.refresh()
    else:
        context.prepare_write()
    kept_history.require_no_table(context.log)
    entry = time_travel.find_snapshot(context.log, to_snapshot)
    if entry.rule != context.log.rule.to_json():
        raise Refused(
            f"{context.name}: the snapshot {entry.name or entry.id.text} was made under the rule"
            f" {OrderingRule.from_json(entry.rule)}, but the topic now uses {context.log.rule}, so it cannot replace"
            " the log.",
            effect="Nothing was changed.",
            fix="Take a new snapshot and truncate to that.",
            name="RULE_CHANGED",
            expected=str(context.log.rule),
            actual=str(OrderingRule.from_json(entry.rule)),
        )
    # Raises if the snapshot that is to replace the records cannot be read.
    time_travel.read_stored(context.log, time_travel.locate(context.log, entry))
    place = time_travel.to_snapshot_position(entry)
    if not dry_run:
        # Reject the request before merging anything.
        truncate.require_truncatable(context.log, read_log_end(context.log, pin=True), place, read_log_holds(context))
        merge_all(context)
    truncated = truncate.truncate(
        context.log, place, partial(read_log_holds, context), dry_run=dry_run, now=context.clock()
    )
    if not dry_run:
        LOGGER.info(
            "%s: truncated to %s: %s removed",
            context.name,
            truncated.to_offsets,
            format_count(truncated.records, "record"),
        )
    kept_history.warn_of_truncation(context.log, truncated.records, dry_run=dry_run)
    return truncated


def delete_records(context: TopicContext, partition: int, offset: int, *, dry_run: bool) -> RecordsDeleted:
    """Advance a partition's log start offset and remove the records below it, like Kafka's DeleteRecords."""
    end = context.prepare_operation(dry_run=dry_run)
    require_partition(context.name, partition, context.partitions)
    kept_history.require_no_table(context.log)
    start = retention.require_deletable(context.log, end, read_log_holds(context), partition, offset)
    if dry_run:
        count = retention.count_records_below(context.log, partition, start)
        kept_history.warn_of_truncation(context.log, count, dry_run=True)
        return RecordsDeleted(context.name, partition, end.tails[partition].state.start, start, count, dry_run=True)
    merge_all(context)
    end = context.prepare_write(pin=True)
    start = retention.require_deletable(context.log, end, read_log_holds(context), partition, offset)
    before = end.tails[partition].state.start
    merged = read_progress(context.log, from_rows=True).next
    removed = retention.advance_log_start(
        context.log, end, {**end.starts(), partition: start}, merged, now=context.clock()
    )
    LOGGER.info(
        "%s: the log of partition %d starts at %d: %s removed",
        context.name,
        partition,
        start,
        format_count(removed, "record"),
    )
    kept_history.warn_of_truncation(context.log, removed, dry_run=False)
    return RecordsDeleted(context.name, partition, before, start, removed)


def read_log_holds(context: TopicContext) -> LogDependents:
    """Read the snapshots and consumer positions that limit how far the log can be truncated."""
    now = context.clock()
    kept = [
        time_travel.to_snapshot_position(entry)
        for entry in read_snapshot_entries(context.log)
        if entry.kept_until is not None and entry.kept_until > now
    ]
    return LogDependents(
        list_snapshot_positions(context),
        kept,
        [consumer for consumer in positions.read_groups(context.log) if consumer.is_active(now)],
    )
