"""Take a snapshot: identify a silver state by its control rows and add it to the registry."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace

from lakelog.errors import LakelogError, Refused
from lakelog.metadata import extent, snapshot_registry
from lakelog.metadata.control_rows import read_last_merge_time
from lakelog.metadata.progress import Progress, get_end_positions, read_progress, read_stored_progress
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.durations import FOREVER
from lakelog.model.records import as_datetime
from lakelog.model.results import Merged, Snapshot
from lakelog.model.retry import Attempts
from lakelog.model.snapshot_id import SnapshotId, check_name, compute_expiry, is_due, is_on_epoch_history
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import retention, time_travel
from lakelog.storage import tables

# No topic is rebuilt this often. A larger jump means that silver was lost and its generation was set to a timestamp.
MAX_REBUILD_COUNT = 1_000_000


def take_snapshot(
    log: TopicLog,
    state: Progress,
    version: int,
    end: LogEnd,
    *,
    name: str | None,
    keep: int | None,
    note: str | None,
    now: int,
    automatic: bool = False,
    earlier: bool = False,
    entries: Sequence[SnapshotEntry] | None = None,
) -> Snapshot:
    """Register a silver state as a snapshot.

    Args:
        state: the merge progress at ``version``.
        name: the snapshot name, or None for a snapshot that retention may remove.
        keep: how long to keep the name, in milliseconds. Defaults to ``snapshot.retention.ms``.
        automatic: whether a merge triggered the snapshot.
        earlier: ``version`` is a past version, so check that its files still exist.
        entries: the topic's snapshots, if the caller has just read them.

    Returns:
        The snapshot. An existing one with the same end offsets and epoch is returned under the requested name with
        ``created=False``, or replaced if silver was rebuilt since. Nothing is created below the log start offset.

    Raises:
        NotFound: files of the past version were removed.
        Conflict: the registry changed on every attempt.

    Cost: one registry read and write, whatever the number of keys. A name also needs silver's history, and a commit
    on silver if its retention must be extended.
    """
    kept_until = None
    if name is not None:
        check_name(name)
        configured = log.config.number("snapshot.retention.ms")
        kept_until = compute_expiry(now, (FOREVER if configured < 0 else configured) if keep is None else keep)
    entry = SnapshotEntry(
        log.name,
        log.uuid,
        name,
        state.snapshot_id,
        version,
        state.generation,
        state.rule.to_json(),
        now,
        kept_until,
        note,
        automatic=automatic,
    )
    below = [index for index, start in end.starts().items() if entry.id.ends[index] < start]
    if below:
        return _handle_below_log_start(log, entry, end, below[0])
    attempts = Attempts(log.name, "could not register the snapshot", effect="Nothing was created.")
    while attempts.start_next():
        if attempts.is_retry or entries is None:
            entries = snapshot_registry.read_entries(log.spark, log.root, log.uuid)
        same_id = [other for other in entries if other.id.text == entry.id.text]
        candidates = same_id if name is None else [other for other in entries if other.name == name]
        existing = next(iter(candidates), None)
        if existing is not None and existing.id.text != entry.id.text:
            raise _build_name_error(existing, entry.id)
        if existing is not None:
            snapshot = _reuse_existing(log, entries, existing, entry, now=now, earlier=earlier)
            if snapshot is not None:
                return snapshot
            continue
        if earlier:
            time_travel.require_files(log, version)
        if name is not None:
            retention.extend_retention(log, [*entries, entry], now=now)
        if snapshot_registry.add(log.spark, log.root, entry):
            older = [other for other in same_id if _is_older(other, entry, earlier=earlier)]
            snapshot_registry.repoint(log.spark, log.root, *[_repoint(other, entry) for other in older])
            return entry.to_result(log.root, created=not same_id or bool(older))


def require_name_available(
    log: TopicLog, name: str, entries: Sequence[SnapshotEntry], end: Callable[[], LogEnd]
) -> None:
    """Check before merging that ``name`` is unused, or already names the state that the merge will produce.

    Args:
        name: a name that has passed `check_name`.
        entries: the topic's snapshots.
        end: reads the log end. It is called after the registry read, so no registered snapshot is ahead of it.

    Raises:
        Refused: another snapshot has the name (SNAPSHOT_EXISTS).
        Damaged: the merge progress cannot be read.
    """
    existing = next((entry for entry in entries if entry.name == name), None)
    if existing is None:
        return
    requested = read_progress(log).after(get_end_positions(end()), {}).snapshot_id
    if existing.id.text != requested.text:
        raise _build_name_error(existing, requested)


def _build_name_error(existing: SnapshotEntry, requested: SnapshotId) -> Refused:
    return Refused(
        f"{existing.topic}: the name {existing.name} is taken by the snapshot {existing.id.text}, created at"
        f" {as_datetime(existing.created).isoformat()}.",
        effect="Nothing was created.",
        fix="Choose another name, or delete that snapshot first.",
        name="SNAPSHOT_EXISTS",
        expected=requested.text,
        actual=existing.id.text,
    )


def _handle_below_log_start(log: TopicLog, entry: SnapshotEntry, end: LogEnd, partition: int) -> Snapshot:
    """Handle a state below the log start offset: create nothing, as Kafka does, but raise if a name was requested."""
    if entry.name is not None:
        raise Refused(
            f"{log.name}: cannot snapshot a state that ends at offset {entry.id.ends[partition]} of partition"
            f" {partition}, because the log now starts at offset {end.starts()[partition]}.",
            effect="Nothing was created.",
            fix="Take a snapshot of the current state instead.",
            name="SNAPSHOT_BELOW_LOG_START",
            expected=entry.id.ends[partition],
            actual=end.starts()[partition],
        )
    return entry.to_result(log.root)


def _is_older(existing: SnapshotEntry, new: SnapshotEntry, *, earlier: bool) -> bool:
    """Return whether an entry with the same end offsets predates a rebuild of silver, or a restore that undid one.

    The versions decide, unless silver was recreated and they restarted at 0. A restore also rewinds the generation,
    so for an ``earlier`` state the generation is only used to detect a recreated table.
    """
    if (new.generation, new.rule) == (existing.generation, existing.rule):
        return False
    return new.version > existing.version or new.generation - existing.generation > (
        MAX_REBUILD_COUNT if earlier else 0
    )


def _repoint(existing: SnapshotEntry, new: SnapshotEntry) -> SnapshotEntry:
    """Point an entry at the rebuilt state, keeping its name, expiry time and note."""
    return replace(existing, version=new.version, generation=new.generation, rule=new.rule, copy=None)


def _reuse_existing(
    log: TopicLog,
    entries: Sequence[SnapshotEntry],
    existing: SnapshotEntry,
    requested: SnapshotEntry,
    *,
    now: int,
    earlier: bool,
) -> Snapshot | None:
    """Reuse an existing snapshot: keep the later expiry time, and repoint it if silver was rebuilt.

    Return None if the entry was changed or deleted concurrently.
    """
    older = _is_older(existing, requested, earlier=earlier)
    updated = snapshot_registry.with_later_expiry(
        _repoint(existing, requested) if older else existing, requested.kept_until
    )
    if updated != existing:
        retention.extend_retention(log, [*entries, updated], now=now)
        write = snapshot_registry.repoint if older else snapshot_registry.extend_expiry
        if not write(log.spark, log.root, updated):
            return None
    return updated.to_result(log.root, created=older)


def snapshot_if_due(log: TopicLog, merged: Merged, end: LogEnd, *, now: int) -> Merged:
    """Take a snapshot after a merge if enough time or log bytes have accumulated, and add its id to the result.

    A failure is logged and reported in ``snapshot_error``. It does not fail the merge.

    Cost: none if automatic snapshots are off. Otherwise reads the registry and the log's recent control rows.
    """
    if merged.version is None or not has_automatic_snapshots(log):
        return merged
    try:
        snapshot = _take_if_due(log, merged.version, end, merged_at=now, now=now)
        return merged if snapshot is None else replace(merged, snapshot=snapshot.id)
    except LakelogError as error:
        logging.getLogger("lakelog").warning("%s: no snapshot was taken after the merge: %s", log.name, error)
        return replace(
            merged, snapshot_error={"error": error.name, "message": str(error), "exit_code": error.exit_code}
        )


def take_missed_snapshot(log: TopicLog, *, now: int) -> Snapshot | None:
    """Take the snapshot that was due at the last merge, if it failed, was interrupted or has been deleted.

    Return None if none was due at the time of that merge, however long ago it was. Errors of `take_snapshot` propagate.
    """
    if not has_automatic_snapshots(log):
        return None
    version = tables.read_latest_version(log.spark, log.silver)
    merged_at = read_last_merge_time(log.spark, log.silver, version)
    if merged_at is None:
        return None
    return _take_if_due(log, version, read_log_end(log), merged_at=merged_at, now=now, moved=False)


def is_snapshot_missed(log: TopicLog) -> bool:
    """Return whether `take_missed_snapshot` would take one. This needs no Spark."""
    state = read_progress(log)
    merged_at = read_last_merge_time(log.spark, log.silver, state.version)
    return merged_at is not None and _is_due(log, state, read_log_end(log), merged_at=merged_at, moved=False)


def has_automatic_snapshots(log: TopicLog) -> bool:
    """Return whether automatic snapshots are enabled."""
    return bool(
        log.config.number("max.snapshot.interval.ms") or log.config.number("max.record.bytes.between.snapshots")
    )


def _take_if_due(
    log: TopicLog, version: int, end: LogEnd, *, merged_at: int, now: int, moved: bool = True
) -> Snapshot | None:
    """Snapshot ``version`` if one was due at ``merged_at``. Unless ``moved``, skip it if no offset has advanced."""
    state = read_stored_progress(log.spark, log.silver, version)
    if not _is_due(log, state, end, merged_at=merged_at, moved=moved):
        return None
    return take_snapshot(log, state, version, end, name=None, keep=None, note=None, now=now, automatic=True)


def _is_due(log: TopicLog, state: Progress, end: LogEnd, *, merged_at: int, moved: bool) -> bool:
    interval = log.config.number("max.snapshot.interval.ms")
    max_bytes = log.config.number("max.record.bytes.between.snapshots")
    last = find_newest(snapshot_registry.read_entries(log.spark, log.root, log.uuid), end)
    before = last.id.ends if last is not None else {index: tail.state.origin for index, tail in end.tails.items()}
    if not moved and state.next == before:
        return False
    since = last.created if last is not None else extent.read_creation_time(log)
    new_bytes = extent.count_bytes_between(log, before, state.next) if max_bytes else 0
    return is_due(since_ms=merged_at - since, octets=new_bytes, interval_ms=interval, most_octets=max_bytes)


def find_newest(entries: Sequence[SnapshotEntry], end: LogEnd) -> SnapshotEntry | None:
    """Return the snapshot with the highest id among those that the log has not diverged from."""
    states = end.states()
    candidates = [
        entry
        for entry in entries
        if all(
            is_on_epoch_history(states[index].epochs, entry.id.epoch, stop, forgotten=states[index].forgotten)
            for index, stop in entry.id.ends.items()
        )
    ]
    return max(candidates, key=lambda entry: (entry.id.order, entry.created), default=None)


def read_progress_at(log: TopicLog, version: int) -> Progress:
    """Read the merge progress at a table version, with a metadata query."""
    with tables.translate_errors(log.silver):
        return read_stored_progress(log.spark, log.silver, version)
