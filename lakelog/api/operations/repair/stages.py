"""Repair a topic: make its tables readable, and then derive what each lacks from the others.

Every stage looks at the tables as they are, so a repair that was interrupted is simply run again.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.recovery.integrity import load_snapshots
from lakelog.api.operations.recovery.restore import snapshot_restored_state
from lakelog.api.operations.repair import bookkeeping, files, log, published
from lakelog.api.operations.repair.plan import PreviewEnded, RepairPlan
from lakelog.api.operations.topics import upgrading
from lakelog.errors import Damaged, LogIncomplete
from lakelog.maintenance.upgrade import steps as upgrade_steps
from lakelog.maintenance.upgrade.rules import list_texts
from lakelog.model.results import Repaired
from lakelog.model.targets import TARGETS
from lakelog.model.text import hints_for_topic
from lakelog.recovery import intents
from lakelog.recovery.repair import repair
from lakelog.snapshots import time_travel
from lakelog.storage import tables


def repair_topic(context: TopicContext, plan: RepairPlan) -> Repaired:
    """Repair a topic that could be opened. A healthy topic is left unchanged."""
    with contextlib.suppress(PreviewEnded), hints_for_topic(context.name), tables.translate_errors(context.name):
        files.salvage_tables(context.spark, context.root, plan)
        return repair_rows(context, plan)
    return build_preview(plan)


def build_preview(plan: RepairPlan) -> Repaired:
    """Build the result of a dry run that ended at a step without which the log may be unreadable."""
    return plan.add_to(Repaired(plan.topic, [], [], epoch=0, ends={}, records=0, version=None, dry_run=True))


def repair_rows(context: TopicContext, plan: RepairPlan) -> Repaired:
    """Run the stages that need a readable log."""
    context.refresh()
    LakeTable(context.spark, context.root).require_writable()
    is_old = upgrading.is_old(context)
    if is_old:
        _upgrade_log(context, plan)
    context.cached_end = None
    files.salvage_latest_table(context.log, plan)
    log.refill_log(context, plan)
    bookkeeping.relist_erasures(context, plan)
    lacks_snapshot = False
    try:
        result = repair.preview(context.log, load_snapshots(context)) if plan.dry_run else _rebuild(context)
    except LogIncomplete:
        if not (lacks_snapshot := published.stand_in_for_snapshot(context, plan)):
            raise
        result = Repaired(context.name, [], [], context.read_end().epoch, ends={}, records=0, version=None)
    plan.problems += result.problems
    plan.done += result.done
    if not (plan.dry_run and result.problems):
        for target in TARGETS:
            with contextlib.suppress(PreviewEnded):
                published.repair_published(context, plan, target)
    if lacks_snapshot:
        snapshot_restored_state(context)
    with contextlib.suppress(PreviewEnded):
        bookkeeping.recreate_lost_tables(context, plan)
    if is_old:
        plan.done += upgrade_steps.upgrade(context.log, [], now=context.clock())
    plan.warnings += time_travel.describe_lost_snapshots(context.log)
    if plan.problems != result.problems and not plan.dry_run:
        version = tables.read_latest_version(context.spark, context.silver)
        result = replace(result, ends=context.read_end().ends(), version=version)
    if plan.problems and context.pause is not None:
        plan.warnings.append(f"The topic is {context.pause.describe()}")
    return plan.add_to(result)


def _upgrade_log(context: TopicContext, plan: RepairPlan) -> None:
    """Make a log of an earlier format writable. The other steps need whole tables, so they follow the repair."""
    changes = upgrading.list_changes(context)
    plan.warnings += list_texts(changes)
    plan.approve([f"{context.bronze} has an earlier format"], "upgrade it")
    with contextlib.suppress(Damaged):
        upgrade_steps.write_state_rows(context.log, now=context.clock())
    upgrade_steps.convert_properties(context.log, changes)
    plan.done.append("the log was upgraded")
    context.refresh()


def _rebuild(context: TopicContext) -> Repaired:
    # Repair the log first: a pending operation can only be finished on a consistent log.
    begun = repair.start_new_epoch(context.log, load_snapshots(context), now=context.clock())
    unfinished = intents.finish_before_repair(context.log, now=context.clock())
    context.refresh()
    return repair.repair(context.log, load_snapshots(context), now=context.clock(), unfinished=unfinished, begun=begun)
