"""Snapshot and restore all topics of a lake."""

from __future__ import annotations

from lakelog.api.lake_context import LakeContext
from lakelog.errors import NotFound, Refused
from lakelog.metadata import snapshot_registry
from lakelog.model.results import Restored, Snapshot
from lakelog.model.snapshot_id import Keep


def snapshot_lake(context: LakeContext, name: str, *, keep: Keep, note: str | None) -> list[Snapshot]:
    """Take a snapshot of every topic under the same name."""
    existing = {
        entry.uuid: entry for entry in snapshot_registry.read_entries(context.spark, context.root) if entry.name == name
    }
    topics = context.open_all(context.open_registered)
    if topics and all(topic.uuid in existing for topic in topics):
        raise Refused(
            f"{context.root}: every topic already has a snapshot named {name}. Nothing was written."
            " Choose another name, or delete those snapshots first.",
            name="SNAPSHOT_EXISTS",
        )
    return [
        existing[topic.uuid].to_result(context.root)
        if topic.uuid in existing
        else topic.snapshot(name, keep=keep, note=note)
        for topic in topics
    ]


def restore_lake(context: LakeContext, name: str, *, log: str, dry_run: bool) -> list[Restored]:
    """Restore every topic that has the named snapshot. Other topics are not changed."""
    uuids = {entry.uuid for entry in snapshot_registry.read_entries(context.spark, context.root) if entry.name == name}
    topics = [topic for topic in context.open_all(context.open_registered) if topic.uuid in uuids]
    if not topics:
        raise NotFound(
            f"{context.root}: no topic has a snapshot named {name}. Nothing was written.", name="SNAPSHOT_NOT_FOUND"
        )
    return [topic.restore(name, log=log, dry_run=dry_run, unless_there=True) for topic in topics]


def list_lake_snapshots(context: LakeContext) -> list[Snapshot]:
    """List the snapshots of all topics, sorted by topic, epoch and end offsets."""
    uuids = {topic.uuid for topic in context.open_all(context.open_registered)}
    entries = snapshot_registry.read_entries(context.session, context.root)
    return [entry.to_result(context.root) for entry in snapshot_registry.filter_visible(entries) if entry.uuid in uuids]
