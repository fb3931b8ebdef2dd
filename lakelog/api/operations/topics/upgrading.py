"""Upgrade a lake to the current storage format, and list the rules that change for its topics.

The lake's own table is converted last, and no run starts before that. So the call that ends an interrupted upgrade
still lists the rules of every topic, before any of them has had an effect.
"""

from __future__ import annotations

from collections.abc import Callable

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.maintenance.upgrade import rules, steps
from lakelog.maintenance.upgrade.rules import Change, OldTopic
from lakelog.model.results import Upgraded
from lakelog.storage import table_properties
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, get_format

# Describes the changed rules of a topic's sources, or returns None if the configuration does not have the topic.
SourceRules = Callable[[TopicContext], list[str] | None]


def upgrade_lake(context: LakeContext, describe_sources: SourceRules, *, dry_run: bool) -> Upgraded:
    """Convert the lake's tables and catalog views. See `Lake.upgrade`."""
    is_old_lake = get_format(context.table.require_lake()) < FORMAT_VERSION
    listed = {}
    undeclared = []
    done = []
    for topic in context.open_all(context.open_topic):
        changes = []
        if is_old_lake or get_format(topic._context.properties) < FORMAT_VERSION:
            changes = list_changes(topic._context)
            source_rules = describe_sources(topic._context)
            if source_rules is None:
                undeclared.append(topic.name)
            listed[topic.name] = [change.text for change in changes if change.text] + (source_rules or [])
        if not dry_run:
            done += steps.upgrade(topic.log, changes, now=context.clock())
    if is_old_lake and not dry_run:
        table_properties.change(context.spark, context.table.table, {FORMAT: str(FORMAT_VERSION)})
        done.append(f"{context.table.table}: format {FORMAT_VERSION}")
    warnings = []
    if undeclared:
        warnings.append(
            f"No configuration was found for {', '.join(undeclared)}, so the list lacks the rules of their sources, if"
            " they have any. The manual's upgrade page has all of those."
        )
    return Upgraded(context.root, FORMAT_VERSION, done, rules=listed, dry_run=dry_run, warnings=warnings)


def list_changes(context: TopicContext) -> list[Change]:
    """List what an upgrade changes for one topic, apart from the rules of its sources."""
    return rules.list_changes(OldTopic(context.name, context.properties, context.lake_defaults(), now=context.clock()))
