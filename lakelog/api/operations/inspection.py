"""Describe a topic and list its snapshots, with or without a Spark session."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.metadata import snapshot_registry
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.model.arguments import validate_int
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import ResultList, Snapshot, TopicDescription, TopicVersion
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots import time_travel, timeline


def describe_topic(context: TopicContext) -> TopicDescription:
    """Return the topic's id, types, and each setting with its effective value and origin."""
    context.refresh()
    settings = [
        {"name": setting.name, "value": setting.value, "origin": setting.origin, "says": setting.description}
        for setting in context.config.effective()
    ]
    return TopicDescription(
        context.name,
        context.uuid,
        context.types.key.simpleString(),
        context.types.value.simpleString(),
        context.partitions,
        str(context.rule),
        str(context.bronze),
        str(context.silver),
        settings,
        context.config.warnings(),
    )


def list_snapshots(context: TopicContext) -> list[Snapshot]:
    """List the topic's snapshots, sorted by epoch and then by end offsets."""
    context.refresh()
    return describe_snapshots(context.log, snapshot_registry.filter_visible(read_snapshot_entries(context.log)))


def read_snapshot_entries(log: TopicLog) -> list[SnapshotEntry]:
    """Read a topic's rows of the snapshot registry."""
    return snapshot_registry.read_entries(log.spark, log.root, log.uuid)


def describe_snapshots(log: TopicLog, entries: Sequence[SnapshotEntry]) -> list[Snapshot]:
    """Return a topic's registry entries as results, marking the lost ones."""
    lost = time_travel.find_lost_snapshots(log, entries)
    return [replace(entry.to_result(log.root), lost=entry in lost) for entry in entries]


def list_snapshot_positions(context: TopicContext) -> list[SnapshotPosition]:
    """List the live snapshots that a consumer can start from: those taken under the current ordering rule."""
    rule = context.log.rule.to_json()
    entries = read_snapshot_entries(context.log)
    return [time_travel.to_snapshot_position(entry) for entry in entries if entry.rule == rule]


@operation
def list_versions(context: TopicContext, limit: int | None) -> ResultList[TopicVersion]:
    """List the versions of the latest table. See `Topic.versions`."""
    validate_int("limit", limit, least=1)
    context.refresh()
    return timeline.list_versions(context.log, limit)
