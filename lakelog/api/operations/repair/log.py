"""The stage of a repair in which the latest table stands in for what the log has lost."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.repair import bookkeeping
from lakelog.api.operations.repair.plan import RepairPlan
from lakelog.errors import Damaged
from lakelog.log import reverted_input
from lakelog.metadata.pause import format_pause
from lakelog.model.topic_properties import PAUSED
from lakelog.publishing import survivors, target
from lakelog.recovery.repair import refill, topic_definition
from lakelog.recovery.repair.refill import Shortfall

REWIND_LOSS = "every later change is lost, including reverts and restores, unless a source delivers it again"
POSITIONS_LOST = (
    "a repair could not tell how far the sources were read, so they will deliver again what they still have."
    " First remove any input that was reverted since the last run, or that is older than input which is gone"
)
REVERTS_UNKNOWN = (
    "The topic has not run since its last revert, restore or repair. If the lost files recorded that a table version or"
    " a Kafka load was reverted, that input stays out now, but a replacement of the topic would load it again."
)


def describe_losses(shortfall: Shortfall, *, has_latest: bool) -> list[str]:
    """Say what a refill cannot bring back."""
    losses = [
        "of the records that the log lacks, the superseded and the unmerged ones are lost, so their history is gone"
        " and their loads may no longer be reverted, or only together under the id of the last"
        if has_latest
        else "the latest table is damaged too, so the records that the log lacks are lost unless they are published"
    ]
    if not has_latest:
        losses.append(survivors.LOSS)
    if shortfall.lacks_positions:
        losses.append("tokens and positions of sources may be lost, so the topic is paused until you have checked them")
    if shortfall.lacks_commits:
        losses.append("recent changes of the topic's settings may be lost")
    return losses


def refill_log(context: TopicContext, plan: RepairPlan) -> None:
    """Refill a log that has lost files or is older than the other tables, unless the user wants the older state."""
    log = context.log
    shortfall = refill.find_shortfall(log)
    # A RESTORE or DELETE is deliberate. It needs no question unless readers of a published table would lose rows.
    if shortfall is None or (shortfall.is_manual and not target.is_published(log)):
        return
    is_choice = not shortfall.losses
    problem = shortfall.problem + (refill.describe_missing_rows(log, shortfall) if is_choice else "")
    # A rewind takes effect with the rebuild, so the repair could not continue from a stop before that.
    erasure_losses = bookkeeping.find_unlisted(context).losses if is_choice else []
    if plan.rewind and is_choice:
        losses = [REWIND_LOSS, *erasure_losses]
        plan.approve([problem], "take the topic back to the state of its log", losses, is_choice=True)
        if refill.has_erased_records(log, shortfall.version):
            without_latest = replace(shortfall, merged=None)
            plan.done += refill.refill(log, without_latest, context.properties, now=context.clock(), rebuild=False)
        return
    has_latest = shortfall.merged is not None
    # The loss of the log's files was confirmed before it was salvaged, perhaps in an earlier repair.
    is_confirmed = not is_choice and has_latest
    losses = [] if is_confirmed else describe_losses(shortfall, has_latest=has_latest) + erasure_losses
    plan.approve([problem], "write the rows of the latest table back into the log", losses, is_choice=is_choice)
    write_log(context, plan, shortfall, context.properties)
    context.refresh()


def _recover_reverted_input(
    context: TopicContext, plan: RepairPlan, shortfall: Shortfall, known: Mapping[str, str]
) -> dict[str, str]:
    """Return the properties that keep out the input which was reverted as of the last run."""
    try:
        reported = topic_definition.read_schedule(context.spark, context.root, context.name, context.uuid)
    except Damaged:
        plan.warnings.append("The reports of the runs are damaged too, so reverted input may be loaded again.")
        return {}
    reverted = reported.get("reverted", {})
    # A revert may have been undone since an earlier epoch. That risk is worth taking only if sources start over.
    is_current = shortfall.merged is not None and shortfall.merged.log_epoch == reverted.get("epoch")
    if not (shortfall.lacks_positions or is_current):
        if shortfall.merged is not None and shortfall.merged.log_epoch:
            plan.warnings.append(REVERTS_UNKNOWN)
        return {}
    if not reverted:
        return {}
    properties = reverted_input.combine_properties(known, reverted["properties"])
    if shortfall.lacks_positions and (names := reverted_input.list_names(properties)):
        plan.warnings.append(f"What was reverted before the last run stays out: {', '.join(names)}.")
    return properties


def write_log(
    context: TopicContext, plan: RepairPlan, shortfall: Shortfall, known: Mapping[str, str], *, rebuild: bool = False
) -> None:
    """Refill the log. It gets the ``known`` properties, and the types and the ordering rule of the latest table."""
    properties = dict(known)
    merged = shortfall.merged
    if merged is not None and shortfall.lacks_commits:
        properties |= topic_definition.derive_properties(context.spark, context.silver, merged)
    if merged is not None and merged.rule != context.rule:
        properties |= topic_definition.describe_rule(merged.rule)
        plan.warnings.append(f"The topic has the ordering rule of its latest table, {merged.rule}.")
    if shortfall.lacks_positions:
        properties[PAUSED] = format_pause(POSITIONS_LOST, context.clock())
    properties |= _recover_reverted_input(context, plan, shortfall, known)
    planned = copy.copy(context)
    planned.apply_properties(properties)
    plan.done += refill.refill(planned.log, shortfall, properties, now=context.clock(), rebuild=rebuild)
