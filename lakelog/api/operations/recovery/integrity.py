"""Verify a topic."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.operations.inspection import list_snapshot_positions
from lakelog.errors import Damaged
from lakelog.latest import silver, verify
from lakelog.latest.verify import Snapshots
from lakelog.metadata.tail import read_log_end
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import Verified
from lakelog.model.text import hints_for_topic
from lakelog.publishing.verify import verify_all_published
from lakelog.recovery.repair import damage
from lakelog.snapshots import time_travel
from lakelog.storage.lost_executors import survives_lost_executors
from lakelog.storage.tables import translate_errors

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@survives_lost_executors
def verify_topic(context: TopicContext, *, sample: float) -> Verified:
    """Check the tables' files and the log, recompute the latest table and compare what is published. Read-only."""
    with hints_for_topic(context.name), translate_errors(context.name):
        for topic in (None, context.name):
            damage.require_undamaged(damage.find_damage(context.spark, context.root, topic).values())
        context.refresh()
        log = context.log
        damage.require_undamaged(damage.list_published_damage(log))
        result = verify.verify(log, load_snapshots(context), sample)
        # Comparing with a damaged latest table would only repeat its problems.
        problems, warnings = verify_all_published(log, sample=sample) if result.ok else (result.problems, [])
        if result.ok:
            try:
                damage.require_bookkeeping(log, read_log_end(log, pin=True), context.properties)
            except Damaged as error:
                problems.append(str(error))
        lost = time_travel.describe_lost_snapshots(log)
        return replace(result, problems=problems, warnings=[*result.warnings, *lost, *warnings])


def load_snapshots(context: TopicContext) -> Snapshots:
    """Return the topic's snapshots, as a verification or a rebuild takes them."""
    return Snapshots(list_snapshot_positions(context), partial(_read_snapshot_rows, context))


def _read_snapshot_rows(context: TopicContext, place: SnapshotPosition) -> DataFrame:
    """Read a snapshot's rows, after checking that its files exist where that is possible."""
    resolved = time_travel.resolve(context.log, place.point)
    rows = time_travel.read_stored(context.log, resolved)
    if resolved.version is not None:
        time_travel.require_files(context.log, resolved.version)
    return silver.select_visible_rows(context.log, rows)


@operation
def require_whole(context: TopicContext) -> None:
    """Raise `Damaged` if the topic's tables disagree or have lost a file. Checks each file's size."""
    # Imported lazily because it loads the write paths.
    from lakelog.recovery.repair import damage

    damage.require_whole(context.log, context.properties)
