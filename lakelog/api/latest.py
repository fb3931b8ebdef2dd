"""Read the latest table through Spark."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.api.context import TopicContext
from lakelog.latest import checks, views
from lakelog.log import bronze
from lakelog.snapshots import time_travel
from lakelog.snapshots.time_travel import Point

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def read_live(context: TopicContext, at: Point) -> DataFrame:
    """Return the live rows: one per partition and key, unordered."""
    context.refresh()
    if at is None:
        checks.require_valid_progress(context.log)
    return views.select_live(time_travel.read_rows(context.log, at), context.types)


def read_deleted(context: TopicContext, at: Point) -> DataFrame:
    """Return the tombstones with their payload, in the columns of `read_live`."""
    context.refresh()
    if at is None:
        checks.require_valid_progress(context.log)
    return views.select_deleted(time_travel.read_rows(context.log, at), context.types)


def register_views(context: TopicContext, at: Point) -> None:
    """Register the topic's temporary views, for example ``orders``, ``orders_deleted`` and ``orders_log``."""
    live, deleted, log = views.list_view_names(context.name)
    context.refresh()
    rows = time_travel.read_rows(context.log, at)
    views.select_live(rows, context.types).createOrReplaceTempView(live)
    views.select_deleted(rows, context.types).createOrReplaceTempView(deleted)
    bronze.read_records(context.log).createOrReplaceTempView(log)
