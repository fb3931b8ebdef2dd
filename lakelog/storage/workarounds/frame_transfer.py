"""Move a DataFrame between a session and its clones, for which PySpark has no call. Runs no Spark job.

A Spark Connect server analyzes a plan again for each action, with the views, checkpoints and settings of the session
that sends it. Only a temporary view keeps a plan as it was analyzed, and only a global one crosses sessions.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

import contextlib
import functools
import uuid
import weakref
from collections import deque
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.storage.location import is_connect_session

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

VIEW_PREFIX = "lakelog_moved_"


class _View(NamedTuple):
    spark: SparkSession
    name: str
    # The source may own a checkpoint or temporary files.
    source: DataFrame


# A finalizer must not send a request, so the next move drops these.
_unused_views: deque[_View] = deque()


def move_frame(frame: DataFrame, spark: SparkSession) -> DataFrame:
    """Return a DataFrame as its own session has analyzed it, to be run under the settings of another."""
    from pyspark.errors import PySparkException

    if frame.sparkSession is spark:
        return frame
    if is_connect_session(spark):
        # The platform may reject global views. An invalid DataFrame fails again where it is read, which explains why.
        with contextlib.suppress(PySparkException):
            return _move_through_views(frame, spark)
    return _rebind(frame, spark)


def move_result(frame: DataFrame, spark: SparkSession) -> DataFrame:
    """Do what `move_frame` does, but without a view if the other session can analyze the plan itself.

    That is not so for time travel, which Delta's retention check may reject at any later action.
    """
    if frame.sparkSession is not spark and is_connect_session(spark):
        with contextlib.suppress(Exception):
            if not _has_time_travel(frame):
                moved = _rebind(frame, spark)
                moved.schema  # noqa: B018
                return moved
    return move_frame(frame, spark)


def keep_versions(frame: DataFrame) -> DataFrame:
    """Keep a Spark Connect DataFrame in its session, but spare its time travel any further retention check."""
    with contextlib.suppress(Exception):
        if _has_time_travel(frame):
            return _move_through_views(frame, frame.sparkSession)
    return frame


def pin_frame(frame: DataFrame) -> DataFrame:
    """Return a DataFrame that keeps its meaning when a temporary view that it reads is replaced."""
    spark = frame.sparkSession
    if not is_connect_session(spark):
        return frame
    name, always = _name_view()
    frame.filter(always).createTempView(name)
    return _read_view(_View(spark, name, frame), always)


def _has_time_travel(frame: Any) -> bool:
    return b" VERSION AS OF " in frame._plan.plan(frame.sparkSession.client).SerializeToString()


def _rebind(frame: Any, spark: Any) -> DataFrame:
    if is_connect_session(spark):
        plan = frame._plan
    else:
        dataset = getattr(spark._jvm, "org.apache.spark.sql.classic.Dataset")
        plan = dataset.ofRows(spark._jsparkSession, frame._jdf.logicalPlan())
    moved: DataFrame = type(frame)(plan, spark)
    return moved


def _name_view() -> tuple[str, str]:
    """Drop the unused views. Return a new name, and a true condition that no other plan has."""
    while _unused_views:
        # Its session may have ended.
        with contextlib.suppress(Exception):
            unused = _unused_views.popleft()
            unused.spark.catalog.dropTempView(unused.name)
    name = f"{VIEW_PREFIX}{uuid.uuid4().hex}"
    # Dropping a view uncaches every DataFrame with the same plan. A filter on each side makes that plan unique.
    return name, f"'{name}' IS NOT NULL"


def _move_through_views(frame: DataFrame, spark: SparkSession) -> DataFrame:
    name, always = _name_view()
    frame.filter(always).createGlobalTempView(name)
    try:
        schema = spark.conf.get("spark.sql.globalTempDatabase", "global_temp")
        # Unlike the global view, this one is private and ends with its session.
        spark.table(f"{schema}.{name}").createTempView(name)
    finally:
        spark.catalog.dropGlobalTempView(name)
    return _read_view(_View(spark, name, frame), always)


def _read_view(view: _View, always: str) -> DataFrame:
    moved = view.spark.table(view.name)
    weakref.finalize(moved._plan, _unused_views.append, view)
    return moved.filter(always)


def keep_sql_arguments(spark: Any) -> None:
    """Make the result of ``sql("… {rows}", rows=moved)`` refer to its arguments, so that their views stay."""
    if not is_connect_session(spark):
        return
    reference: Any = weakref.ref(spark)
    session_class = type(spark)

    @functools.wraps(session_class.sql)
    def sql(*arguments: Any, **options: Any) -> Any:
        result = session_class.sql(reference(), *arguments, **options)
        result._plan.lakelog_arguments = options
        return result

    vars(spark).setdefault("sql", sql)
