"""Snapshot and restore all topics of a lake."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Iterable
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.inspection import describe_snapshots
from lakelog.api.operations.pausing import pause_for_restore
from lakelog.api.operations.recovery import republishing
from lakelog.api.operations.recovery.restore import restore_topic
from lakelog.api.operations.snapshots import take_snapshot
from lakelog.errors import NOTHING_WRITTEN, Damaged, InvalidRequest, NotFound, Refused
from lakelog.metadata import snapshot_registry
from lakelog.metadata.pause import is_stopped
from lakelog.metadata.progress import is_changed_by_hand, read_progress
from lakelog.model.durations import parse_duration_ms
from lakelog.model.point_in_time import (
    EXAMPLE_TIMESTAMP,
    At,
    is_snapshot_reference,
    parse_published_version,
    parse_version_or_time,
)
from lakelog.model.results import Restored, Snapshot
from lakelog.model.snapshot_id import Keep, check_name
from lakelog.model.warning import log_warning
from lakelog.recovery.restore import plan
from lakelog.snapshots import time_checks, time_travel

# Called with the name of a topic that is left out, and the reason.
OnSkip = Callable[[str, str], None]


def log_skipped(topic: str, reason: str) -> None:
    """Warn that a topic was left out."""
    log_warning("%s: skipped, because %s", topic, reason)


def parse_time(point: At) -> datetime.datetime:
    """Parse a time for all topics. A version number is rejected, because each topic counts its own."""
    when = (
        None
        if is_snapshot_reference(point) or parse_published_version(point) is not None
        else parse_version_or_time(point)
    )
    if not isinstance(when, datetime.datetime):
        raise InvalidRequest(
            f"{point!r} is not a time, and each topic has its own versions. For all topics, give a time such as"
            f" {EXAMPLE_TIMESTAMP}.",
            effect=NOTHING_WRITTEN,
        )
    return when


@operation
def snapshot_lake(
    context: LakeContext, name: str, *, keep: Keep, note: str | None, at: At = None, on_skip: OnSkip = log_skipped
) -> list[Snapshot]:
    """Take a snapshot of every topic under the same name, of the current state or as of a time."""
    check_name(name)
    lifetime_ms = parse_duration_ms(keep)
    when = None if at is None else parse_time(at)
    time_checks.warn_about_zone(context.session, at)
    existing = {
        entry.uuid: entry for entry in snapshot_registry.read_entries(context.spark, context.root) if entry.name == name
    }
    topics = context.open_all(context.open_registered)
    if topics and all(topic.uuid in existing for topic in topics):
        raise Refused(
            f"{context.root}: every topic already has a snapshot named {name}.",
            effect=NOTHING_WRITTEN,
            fix="Choose another name, or delete those snapshots first.",
            name="SNAPSHOT_EXISTS",
        )
    points = {topic.name: None for topic in topics} if when is None else _find_versions(context, topics, when, on_skip)
    for topic in topics:
        # The snapshot of a run would merge what a restore has left in the log.
        if topic.name in points and is_stopped(topic.properties):
            on_skip(topic.name, "it is paused.")
            del points[topic.name]
    return [
        existing[topic.uuid].to_result(context.root)
        if topic.uuid in existing
        else take_snapshot(topic, name, lifetime_ms=lifetime_ms, note=note, at=points[topic.name])
        for topic in topics
        if topic.name in points
    ]


@operation
def restore_lake(
    context: LakeContext,
    to: At,
    *,
    log: str,
    dry_run: bool,
    publish: bool,
    pause: bool = False,
    on_skip: OnSkip = log_skipped,
) -> list[Restored]:
    """Restore every topic to a named snapshot or a time. A topic that has not changed since is left alone."""
    if log not in (plan.TRUNCATE, plan.KEEP):
        raise InvalidRequest(f"log must be truncate or keep, not {log!r}.", effect="Nothing was changed.")
    republishing.check_option(publish)
    when = None if is_snapshot_reference(to) else parse_time(to)
    time_checks.require_past(to)
    time_checks.warn_about_zone(context.session, to)
    topics = context.open_all(context.open_registered)
    points = (
        _find_snapshots(context, topics, str(to), on_skip)
        if when is None
        else _find_versions(context, topics, when, on_skip)
    )
    # Check every target first, so that one that is unreadable leaves the whole lake as it is.
    targets = [(topic, plan.resolve_target(topic.log, points[topic.name])) for topic in topics if topic.name in points]
    results = []
    for topic, target in targets:
        with pause_for_restore(topic, to, pause=pause, dry_run=dry_run):
            results.append(
                _report_unchanged(topic, target, log=log, dry_run=dry_run)
                or restore_topic(topic, when or points[topic.name], log=log, dry_run=dry_run)
            )
    contexts = [topic for topic, _ in targets]
    return republishing.conclude_all(list(zip(contexts, results, strict=True)), publish=publish)


def _find_snapshots(context: LakeContext, topics: list[TopicContext], name: str, on_skip: OnSkip) -> dict[str, str]:
    """Return ``name`` for each topic that has a snapshot of that name."""
    uuids = {entry.uuid for entry in snapshot_registry.read_entries(context.spark, context.root) if entry.name == name}
    if not any(topic.uuid in uuids for topic in topics):
        raise NotFound(
            f"{context.root}: no topic has a snapshot named {name}.", effect=NOTHING_WRITTEN, name="SNAPSHOT_NOT_FOUND"
        )
    for topic in topics:
        if topic.uuid not in uuids:
            on_skip(topic.name, f"it has no snapshot named {name}.")
    return {topic.name: name for topic in topics if topic.uuid in uuids}


def _find_versions(
    context: LakeContext, topics: Iterable[TopicContext], when: datetime.datetime, on_skip: OnSkip
) -> dict[str, int | None]:
    """Return the version that each topic's latest table had at a time, if it had one that is still readable."""
    versions = {}
    for topic in topics:
        try:
            place = time_travel.resolve(topic.log, when)
            time_travel.read_stored(topic.log, place)
            versions[topic.name] = place.version
        except NotFound:
            on_skip(topic.name, f"it did not exist at {when.isoformat()}, or that version has expired.")
    if not versions:
        raise NotFound(
            f"{context.root}: no topic has a version from {when.isoformat()}.",
            effect=NOTHING_WRITTEN,
            fix="Give a later time.",
            name="SNAPSHOT_NOT_FOUND",
        )
    return versions


def _report_unchanged(topic: TopicContext, target: plan.RestoreTarget, *, log: str, dry_run: bool) -> Restored | None:
    """Return the result for a topic that is still at the target, or None. A restore would only fence its readers."""
    try:
        end = topic.read_end()
        state = read_progress(topic.log)
    except Damaged:
        return None
    if end.intent is not None or end.epoch != target.id.epoch or not state.next == target.state.next == end.ends():
        return None
    if state.snapshot_id != target.id or is_changed_by_hand(topic.log, state):
        return None
    result = plan.build_result(topic.log, target, {}, end, {}, mode=log)
    return replace(result, epoch=end.epoch, repeated=True, dry_run=dry_run)


@operation
def list_lake_snapshots(context: LakeContext) -> list[Snapshot]:
    """List the snapshots of all topics, sorted by topic, epoch and end offsets."""
    entries = snapshot_registry.filter_visible(snapshot_registry.read_entries(context.session, context.root))
    return [
        snapshot
        for topic in sorted(context.open_all(context.open_registered), key=lambda topic: topic.name)
        for snapshot in describe_snapshots(topic.log, [entry for entry in entries if entry.uuid == topic.uuid])
    ]
