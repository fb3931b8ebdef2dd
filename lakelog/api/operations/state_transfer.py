"""Pair a state of the latest table with the log that follows it, for a new consumer or an export."""

from __future__ import annotations

import os

from lakelog.api.binding.context import TopicContext
from lakelog.latest import bootstrap
from lakelog.latest.bootstrap import Bootstrap
from lakelog.latest.erasure import erased
from lakelog.maintenance.transfer import export
from lakelog.metadata.published_table import locate_history
from lakelog.model.names import resolve_root
from lakelog.model.ordering import OrderingRule
from lakelog.model.positions import SnapshotPosition
from lakelog.model.results import Exported
from lakelog.model.warning import warn
from lakelog.recovery.restore import plan
from lakelog.snapshots import time_travel
from lakelog.snapshots.time_travel import Point


def bootstrap_consumer(context: TopicContext, snapshot: Point) -> Bootstrap:
    """Return the starting state for a new consumer."""
    context.refresh()
    merged = bootstrap.read_current_progress(context.log)
    place = bootstrap.describe_latest(context.log, merged) if snapshot is None else _resolve_position(context, snapshot)
    return bootstrap.bootstrap(
        context.log,
        context.read_end(),
        merged,
        place,
        lambda start: time_travel.read_bootstrap_rows(context.log, start.point),
    )


def export_topic(context: TopicContext, directory: str | os.PathLike[str], snapshot: Point) -> Exported:
    """Export a snapshot, the log after it, and the topic's types, settings and epochs as Parquet files."""
    target = resolve_root(os.fspath(directory))
    context.refresh()
    at = _resolve_position(context, snapshot).point
    resolved = time_travel.resolve(context.log, at)
    stored = time_travel.read_stored(context.log, resolved)
    merged = plan.read_progress_from(context.log, resolved)
    start = bootstrap.describe_progress(merged, at) if isinstance(at, int) else _resolve_position(context, at)
    erasures = erased.read_erasures(context.spark, context.root, context.uuid)
    if (table := locate_history(context.log)) is not None:
        warn(
            "an export has no records from before its snapshot, so the history of an imported topic starts with that"
            f" snapshot's rows. To keep the earlier periods, back up {table} or the whole lake.",
            subject=context.name,
        )
    with time_travel.translate_read_errors(lambda _: [context.log], [at], context.name):
        return export.export(
            context.log,
            os.path.abspath(target) if "/" not in target else target,
            start,
            merged,
            stored,
            context.read_end(),
            erasures=erasures,
            now=context.clock(),
        )


def _resolve_position(context: TopicContext, at: Point) -> SnapshotPosition:
    """Resolve a snapshot name, version or time. Reject a state built under another ordering rule."""
    resolved = time_travel.resolve(context.log, at)
    if resolved.entry is not None:
        bootstrap.require_rule(
            context.log,
            OrderingRule.from_json(resolved.entry.rule),
            f"the snapshot {resolved.entry.name or resolved.entry.id.text}",
        )
        return time_travel.to_snapshot_position(resolved.entry)
    if resolved.version is None:
        return bootstrap.describe_latest(context.log, bootstrap.read_current_progress(context.log))
    return bootstrap.describe_version(context.log, resolved.version)
