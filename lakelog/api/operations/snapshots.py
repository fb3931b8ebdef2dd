"""Take, delete, expire and maintain snapshots."""

from __future__ import annotations

import logging
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.operations.inspection import read_snapshot_entries
from lakelog.api.operations.merge import merge_topic
from lakelog.api.operations.retained_data import expire_quarantined
from lakelog.api.operations.topics import side_topics
from lakelog.erasure import completion
from lakelog.errors import Conflict, Damaged
from lakelog.maintenance import maintain
from lakelog.maintenance.small_files import combine_small_files
from lakelog.metadata import snapshot_registry
from lakelog.metadata.progress import read_progress
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model import positions
from lakelog.model.log_state import ERASE
from lakelog.model.results import Maintained, Snapshot, SnapshotDeleted
from lakelog.model.retry import Attempts
from lakelog.model.snapshot_id import find_expired
from lakelog.snapshots import take, time_travel
from lakelog.snapshots.time_travel import Point
from lakelog.storage import table_properties

LOGGER = logging.getLogger("lakelog")


@operation
def take_snapshot(
    context: TopicContext,
    name: str | None = None,
    *,
    lifetime_ms: int | None = None,
    note: str | None = None,
    at: Point = None,
) -> Snapshot:
    """Merge, then take a snapshot of the latest table that can be queried, compared and restored."""
    entries = None
    if at is None and name is not None:
        context.prepare_write()  # Reloads context.log if the topic was recreated.
        entries = read_snapshot_entries(context.log)
        take.require_name_available(context.log, name, entries, context.prepare_write)
    exhausted = Conflict(
        f"{context.name}: concurrent merges prevented the snapshot.", effect="Nothing was created.", fix="Try again."
    )
    attempts = Attempts(context.name, error=exhausted)
    while attempts.start_next():
        if at is None:
            if merge_topic(context).version is not None:
                entries = None  # The merge may have taken a snapshot itself.
            end = context.prepare_write()
            state = read_progress(context.log, from_rows=attempts.is_retry)
            version = state.version
        else:
            end = context.prepare_write()
            version = time_travel.resolve(context.log, at).version
            state = take.read_progress_at(context.log, version) if version is not None else read_progress(context.log)
            version = state.version if version is None else version
            if state.uuid != context.log.uuid:
                raise Damaged(
                    f"{context.name}: version {version} of {context.log.silver} is the latest table of another log.",
                    effect="Nothing was created.",
                    fix="Specify a later version, or omit it to snapshot the current state.",
                    expected=context.log.uuid,
                    actual=state.uuid,
                )
        if version is not None and state.uuid == context.log.uuid:
            break
    result = take.take_snapshot(
        context.log,
        state,
        version,
        end,
        name=name,
        keep=lifetime_ms,
        note=note,
        now=context.clock(),
        earlier=at is not None,
        entries=entries,
    )
    maintain.exclude_erased_keys(context.log, name)
    LOGGER.info(
        "%s: snapshot %s %s", context.name, result.name or result.id, "taken" if result.created else "already exists"
    )
    return result


def find_latest_snapshot(context: TopicContext) -> Snapshot | None:
    """Return the newest snapshot that the log has not diverged from, or None if there is none."""
    entries = snapshot_registry.filter_visible(read_snapshot_entries(context.log))
    newest = take.find_newest(entries, read_log_end(context.log)) if entries else None
    return None if newest is None else newest.to_result(context.log.root)


def delete_snapshot(context: TopicContext, name: str | Snapshot, *, dry_run: bool) -> SnapshotDeleted:
    """Delete a snapshot. Its version of the latest table stays readable for as long as Delta retains it."""
    context.refresh()
    if isinstance(name, Snapshot):
        entry = time_travel.find_exact_snapshot(context.log, name)
    else:
        entry = time_travel.find_snapshot(context.log, name)
    end = read_log_end(context.log)
    # Finish a pending restore first, since it may need this snapshot. Do not finish a pending erasure: it may be
    # blocked by the unreadable snapshot that is being deleted.
    if not dry_run and (end.intent is None or end.intent.operation != ERASE):
        end = context.prepare_write()
    warning = _check_sole_coverage(context, entry, end)
    if not dry_run:
        snapshot_registry.remove(context.log.spark, context.log.root, [entry])
    return SnapshotDeleted(context.name, entry.id.text, entry.name, dry_run, warning)


def _check_sole_coverage(context: TopicContext, entry: SnapshotEntry, end: LogEnd) -> str | None:
    """Return a warning if this is the only snapshot that covers records removed from the log."""
    states = end.states()
    removal = next((other.missing_description for other in states.values() if other.needs_snapshot), None)
    if removal is None:
        return None
    entries = read_snapshot_entries(context.log)
    others = [time_travel.to_snapshot_position(other) for other in entries if other.key != entry.key]
    if positions.find_covering_snapshots(states, end.ends(), others) or not positions.find_covering_snapshots(
        states, end.ends(), [time_travel.to_snapshot_position(entry)]
    ):
        return None
    return (
        f"{removal}, and no other snapshot holds them: verify and repair cannot recompute the latest table until"
        " you take a new snapshot"
    )


def expire_snapshots(context: TopicContext, *, dry_run: bool) -> list[SnapshotDeleted]:
    """Delete expired snapshots."""
    context.refresh()
    if not dry_run:
        table_properties.require_writable(context.name, context.properties)
    entries = read_snapshot_entries(context.log)
    if not entries:
        return []
    config = context.log.config
    newest = take.find_newest(entries, read_log_end(context.log))
    keys = find_expired(
        [entry.kept for entry in entries],
        newest.key if newest else None,
        now=context.clock(),
        retention_ms=config.number("snapshot.retention.ms"),
        count=config.number("snapshot.retention.count"),
    )
    deleted = [entry for entry in entries if entry.key in keys]
    if deleted and not dry_run:
        snapshot_registry.remove(context.log.spark, context.log.root, deleted, as_known=True)
        # A snapshot that was extended concurrently has not been deleted.
        remaining = {(entry.key, entry.created) for entry in read_snapshot_entries(context.log)}
        deleted = [entry for entry in deleted if (entry.key, entry.created) not in remaining]
    return [SnapshotDeleted(context.name, entry.id.text, entry.name, dry_run) for entry in deleted]


def compact_bookkeeping(context: TopicContext) -> Maintained:
    """Compact the small files that frequent runs leave. This is the cheap part of `maintain_topic`."""
    end = context.prepare_write()
    result = maintain.compact_bookkeeping(context.log, end)
    files = dict(result.files)
    for name, (removed, added) in combine_small_files(context.log, context.prepare_write()).items():
        earlier_removed, earlier_added = files.get(name, (0, 0))
        files[name] = (earlier_removed + removed, earlier_added + added)
    return replace(result, files=files)


def maintain_topic(
    context: TopicContext, *, full: bool = False, is_vacuum_due: bool = True, idle_ms: int = 0
) -> Maintained:
    """Expire snapshots, compact small files and vacuum the topic's tables. Readers and writers are not blocked."""
    end = context.prepare_write()
    expired_names = [snapshot.name or snapshot.id for snapshot in expire_snapshots(context, dry_run=False)]
    discarded = expire_quarantined(context)
    result = maintain.maintain(
        context.log, end, expired_names, now=context.clock(), full=full, is_vacuum_due=is_vacuum_due, idle_ms=idle_ms
    )
    erasures = completion.finish_due(context.log, context.properties, now=context.clock())
    if (earlier := side_topics.expire(context)) is not None:
        completion.finish_due(earlier.log, earlier.properties, now=context.clock())
    result = replace(result, erasures=erasures, expired_records=discarded)
    LOGGER.info("%s: maintained, expired %s, promoted %s", context.name, result.expired, result.promoted)
    return result
