"""The stages of a repair that list lost erasures again, and create the lost tables that have no other copy."""

from __future__ import annotations

from typing import NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations import pausing
from lakelog.api.operations.repair.plan import RepairPlan
from lakelog.errors import Damaged
from lakelog.latest.erasure import lost_erasures
from lakelog.latest.erasure.missing_limits import save_missing_limits
from lakelog.metadata.tail import scan_log_end
from lakelog.model.log_state import Intent
from lakelog.model.text import format_count
from lakelog.model.topic_properties import INHERITED_ERASURES
from lakelog.recovery.repair import damage, lost_tables
from lakelog.storage import table_properties

KEYS_LOST = (
    "the list of erased keys was lost. Repeat each erasure of several keys, and each from before a copy or replacement"
)


class Unlisted(NamedTuple):
    """The erasures that the list lacks: the intents of the topic's ``own``, and the number of its ancestors'."""

    own: list[Intent]
    inherited: int

    @property
    def without_keys(self) -> int:
        """The number of erasures whose keys the log does not have."""
        return self.inherited + sum("digest" not in intent.arguments for intent in self.own)

    @property
    def losses(self) -> list[str]:
        """What listing them again cannot bring back."""
        losses = []
        if self.own:
            losses.append(
                "the last versions of the erased keys are lost, so an old record in new input can bring such a key back"
            )
        if self.without_keys:
            losses.append(
                f"the keys of {format_count(self.without_keys, 'erasure')} are lost, and must be erased again"
            )
        return losses


def find_unlisted(context: TopicContext) -> Unlisted:
    """Find the erasures that apply to the topic, and that the list lacks."""
    try:
        end = scan_log_end(context.log)
    except Damaged:
        # The rebuild names the commit that has deleted the state rows.
        return Unlisted([], 0)
    inherited = lost_erasures.count_lost_inherited(context.log, context.properties)
    return Unlisted(lost_erasures.find_lost(context.log, end), inherited)


def relist_erasures(context: TopicContext, plan: RepairPlan) -> None:
    """List the lost erasures again, and pause the topic if the keys of any are unknown."""
    log = context.log
    unlisted = find_unlisted(context)
    if not unlisted.losses:
        return
    problem = lost_erasures.build_error(log, len(unlisted.own) + unlisted.inherited).problem.removesuffix(".")
    plan.approve([problem], "list the erasures that the log has", unlisted.losses)
    if unlisted.without_keys:
        pausing.pause_topic(context, KEYS_LOST)
    if unlisted.own:
        end = scan_log_end(log)
        lost_erasures.relist(log, end, unlisted.own)
        save_missing_limits(log, end, [log.uuid])
        plan.done.append(f"listed {format_count(len(unlisted.own), 'erasure')} again")
    if unlisted.inherited:
        remaining = (INHERITED_ERASURES.read(context.properties) or 0) - unlisted.inherited
        table_properties.change(log.spark, log.table, {INHERITED_ERASURES: str(remaining)})
        context.refresh()
        plan.done.append(f"gave up {format_count(unlisted.inherited, 'erasure')} from before a copy or replacement")


def recreate_lost_tables(context: TopicContext, plan: RepairPlan) -> None:
    """Create the tables of `find_lost_tables` again, so that checks stop reporting them."""
    lost = lost_tables.find_lost_tables(context.log, context.properties)
    if not lost:
        return
    losses = [f"{table} loses all its rows: {damage.CONTENTS[name]}" for name, table in lost.items()]
    plan.approve([lost_tables.describe(table) for table in lost.values()], "create each again, empty", losses)
    for name, table in lost.items():
        lost_tables.create_empty(context.log, name)
        plan.done.append(f"{table} was created again")
