"""What has a topic's name before a setup: the topic itself, or the tables that a deleted one has left."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics import inheritance
from lakelog.backfill.staging import ORDERING, find_orphans
from lakelog.backfill.switch import open_context
from lakelog.model.declared_types import format_declaration
from lakelog.model.toml_tables import flatten_table
from lakelog.model.topic_log import TopicLog


def has_topic(lake: LakeContext, topic: str) -> bool:
    """Return whether a topic exists and is not halfway through a deletion, in a lake that may not exist yet."""
    is_listed = lake.is_lake() and topic in lake.list_topics()
    return is_listed and inheritance.find_interrupted(lake, topic) is None


def open_existing(lake: LakeContext, topic: str) -> TopicContext | None:
    """Open a topic, or return None unless `has_topic`."""
    if not has_topic(lake, topic):
        return None
    # This reports a lost log, or a switch in progress.
    lake.open_registered(topic)
    return open_context(lake, topic)


def list_orphans(lake: LakeContext, topic: str) -> list[str]:
    """List the published tables of a deleted topic with this name."""
    return list(map(str, find_orphans(lake, topic)))


def has_inheritance(lake: LakeContext, topic: str) -> bool:
    """Return whether the next topic of this name continues a deleted one, whose tables it then takes over."""
    return lake.is_lake() and inheritance.find_interrupted(lake, topic) is not None


def complete_section(log: TopicLog, section: Mapping[str, Any]) -> dict[str, Any]:
    """Add the types and the ordering columns that a section leaves to its topic."""
    completed = dict(section)
    completed.setdefault("key", format_declaration(log.types.key))
    completed.setdefault("value", format_declaration(log.types.value))
    settings = dict(flatten_table(section.get("settings", {})))
    if log.rule.columns and settings.keys().isdisjoint(ORDERING):
        completed.setdefault("order_by", list(log.rule.columns))
    return completed
