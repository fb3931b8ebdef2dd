"""Verify a topic, and a latest table that may be an older copy."""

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
from lakelog.model.hints import repair_hint
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import Verified
from lakelog.model.text import hints_for_topic
from lakelog.publishing.verify import verify_all_published
from lakelog.recovery.repair import damage, repair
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


def require_latest_from_log(context: TopicContext) -> None:
    """Raise `Damaged` unless the log gives the rows of the latest table. Cost: that of `verify_topic`."""
    with hints_for_topic(context.name), translate_errors(context.name):
        problems = verify.verify(context.log, load_snapshots(context), 1.0).problems
    if problems:
        raise Damaged(
            f"{context.name}: the latest table is not the one that was last published, and does not match the log. An"
            " older copy lacks the erasures, reverts and deletes since it was made.",
            effect="Nothing was published.",
            fix=f"Run {repair_hint(context.name)}.",
            problems=problems,
        )


def rebuild_older_copy(context: TopicContext) -> bool:
    """Rebuild a latest table that has gone back in time, unless merges can catch up. Return whether it was rebuilt."""
    context.prepare_write()
    with hints_for_topic(context.name), translate_errors(context.name):
        repaired = repair.repair_silver(context.log, load_snapshots(context), now=context.clock(), is_older_copy=True)
    return bool(repaired.problems)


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
