"""Upgrade a lake to the current storage format, and list the rules that change for its topics.

The lake's own table is converted last, and no run starts before that. So the call that ends an interrupted upgrade
still lists the rules of every topic, before any of them has had an effect.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.errors import Damaged, NotFound
from lakelog.maintenance.upgrade import ledger_rules, rules, steps
from lakelog.maintenance.upgrade.rules import Change, OldTopic, list_texts
from lakelog.model.hints import lake_repair_hint
from lakelog.model.results import Upgraded
from lakelog.model.warning import log_warning
from lakelog.storage import table_properties
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, get_format

if TYPE_CHECKING:
    from lakelog.api.binding.lake_context import LakeContext

# Describes the changed rules of a topic's sources, or returns None if the configuration does not have the topic.
SourceRules = Callable[[TopicContext], list[str] | None]


def upgrade_lake(context: LakeContext, describe_sources: SourceRules, *, dry_run: bool) -> Upgraded:
    """Convert the lake's tables and catalog views. See `Lake.upgrade`."""
    is_old_lake = get_format(context.table.require_lake()) < FORMAT_VERSION
    result = Upgraded(context.root, FORMAT_VERSION, [], dry_run=dry_run)
    undeclared = []
    for name in context.list_topics():
        try:
            topic = TopicContext(context.session, context.root, name, context.clock, context.table.defaults)
            changes = []
            if is_old_lake or is_old(topic):
                changes = list_changes(topic)
                result.rules[name] = list_texts(changes)
                source_rules = describe_sources(topic)
                if source_rules is None:
                    undeclared.append(name)
                result.rules[name] += source_rules or []
            if not dry_run:
                result.done.extend(steps.upgrade(topic.log, changes, now=context.clock()))
        except (Damaged, NotFound) as error:
            # A repair needs an upgraded lake, so one damaged topic must not hold that back.
            result.warnings.append(
                f"{name} cannot be upgraded until {lake_repair_hint(name)} has repaired it, which also upgrades it."
                f" {error}"
            )
    if is_old_lake and not dry_run:
        table_properties.change(context.spark, context.table.table, {FORMAT: str(FORMAT_VERSION)})
        result.done.append(f"{context.table.table}: format {FORMAT_VERSION}")
    if undeclared:
        result.warnings.append(
            f"No configuration was found for {', '.join(undeclared)}, so the list lacks the rules of their sources, if"
            " they have any. The manual's upgrade page has all of those."
        )
    return result


def is_old(context: TopicContext) -> bool:
    """Return whether a topic's log has an earlier format."""
    return get_format(context.properties) < FORMAT_VERSION


def list_changes(context: TopicContext) -> list[Change]:
    """List what an upgrade changes for one topic, apart from the rules of its sources."""
    changes = rules.list_changes(OldTopic(context.name, context.properties, context.lake_defaults(), context.clock()))
    # A repair converts a log before it has made the rows readable.
    with contextlib.suppress(Damaged):
        changes += ledger_rules.list_changes(context.log, now=context.clock())
    return changes


def upgrade_imported(context: TopicContext) -> None:
    """Upgrade a topic that was imported from the export of an earlier format, and warn of the rules that change."""
    if is_old(context):
        changes = list_changes(context)
        for text in list_texts(changes):
            log_warning("%s: %s", context.name, text)
        steps.upgrade(context.log, changes, now=context.clock())
        context.refresh()
