"""Verify and repair a topic."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.inspection import list_snapshot_positions
from lakelog.latest import silver, verify
from lakelog.latest.verify import Snapshots
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import Repaired, Verified
from lakelog.publishing.verify import verify_published
from lakelog.recovery import intents
from lakelog.recovery.repair import repair
from lakelog.snapshots import time_travel
from lakelog.storage import table_properties
from lakelog.storage.lost_executors import survives_lost_executors
from lakelog.storage.tables import translate_errors

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@survives_lost_executors
def verify_topic(context: TopicContext, *, sample: float) -> Verified:
    """Check the log and recompute the latest table, then compare the published table. Changes nothing."""
    context.refresh()
    with translate_errors(context.name):
        result = verify.verify(context.log, _load_snapshots(context), sample)
        # Comparing with a damaged latest table would only repeat its problems.
        problems, warnings = verify_published(context.log, sample=sample) if result.ok else (result.problems, [])
        lost = time_travel.describe_lost_snapshots(context.log)
        return replace(result, problems=problems, warnings=[*result.warnings, *lost, *warnings])


def repair_topic(context: TopicContext, *, dry_run: bool = False) -> Repaired:
    """Repair a topic whose tables were changed outside lakelog. A healthy topic is left unchanged."""
    context.refresh()
    table_properties.require_writable(context.name, context.properties)
    context.cached_end = None
    with translate_errors(context.name):
        result = repair.preview(context.log, _load_snapshots(context)) if dry_run else _run_repair(context)
        return replace(result, warnings=time_travel.describe_lost_snapshots(context.log))


def _run_repair(context: TopicContext) -> Repaired:
    # Repair the log first: a pending operation can only be finished on a consistent log.
    begun = repair.start_new_epoch(context.log, _load_snapshots(context), now=context.clock())
    unfinished = intents.finish_before_repair(context.log, now=context.clock())
    context.refresh()
    return repair.repair(context.log, _load_snapshots(context), now=context.clock(), unfinished=unfinished, begun=begun)


def _load_snapshots(context: TopicContext) -> Snapshots:
    return Snapshots(list_snapshot_positions(context), partial(_read_snapshot_rows, context))


def _read_snapshot_rows(context: TopicContext, place: SnapshotPosition) -> DataFrame:
    """Read a snapshot's rows, after checking that its files exist where that is possible."""
    resolved = time_travel.resolve(context.log, place.point)
    rows = time_travel.read_stored(context.log, resolved)
    if resolved.version is not None:
        time_travel.require_files(context.log, resolved.version)
    return silver.select_visible_rows(context.log, rows)
