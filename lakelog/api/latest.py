"""Read the latest table through Spark."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.api.context import TopicContext
from lakelog.latest import status, views
from lakelog.log import bronze
from lakelog.snapshots import point
from lakelog.snapshots.point import Point

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def read_live(context: TopicContext, at: Point) -> DataFrame:
    """Return the live rows: one per partition and key, unordered."""
    context.refresh()
    if at is None:
        status.require_sound(context.log)
    return views.live(point.rows(context.log, at), context.types)


def read_deleted(context: TopicContext, at: Point) -> DataFrame:
    """Return the tombstones with their payload, in the columns of `read_live`."""
    context.refresh()
    if at is None:
        status.require_sound(context.log)
    return views.deleted(point.rows(context.log, at), context.types)


def register_views(context: TopicContext, at: Point) -> None:
    """Register the topic's temporary views, for example ``orders``, ``orders_deleted`` and ``orders_log``."""
    live, deleted, log = views.names(context.name)
    context.refresh()
    rows = point.rows(context.log, at)
    views.live(rows, context.types).createOrReplaceTempView(live)
    views.deleted(rows, context.types).createOrReplaceTempView(deleted)
    bronze.records(context.log).createOrReplaceTempView(log)
