"""Bind, seal and free local checkpoints, over whose life PySpark gives no control.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from lakelog.model.spark_functions import F
from lakelog.storage.location import is_connect_session

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


@contextlib.contextmanager
def activate_session(spark: SparkSession) -> Iterator[None]:
    """Temporarily make a Spark Connect session this thread's active session. Does nothing for classic sessions.

    pyspark 4.1.3 binds checkpointed DataFrames to the active session, whose server may not know them, and also uses
    that session to parse type strings.
    """
    session: Any = spark
    if not is_connect_session(session):
        yield
        return
    active = type(session)._active_session
    before = getattr(active, "session", None)
    active.session = session
    try:
        yield
    finally:
        active.session = before


def seal_checkpoint(rows: DataFrame) -> None:
    """Make lost blocks of an evaluated checkpoint an error, because its source might return other rows next time.

    Spark does that after any job except a Spark Connect ``collect``, so only there does this run a statement: that of
    ``show``, without printing.
    """
    if is_connect_session(rows.sparkSession) and type(get_plan(rows)).__name__ == "CachedRemoteRelation":
        first: Any = rows.select(F.lit(1))
        first._show_string(0)


def get_plan(rows: DataFrame) -> object:
    """Return the plan of a Spark Connect DataFrame, which lives as long as any DataFrame that is derived from it."""
    return rows._plan


def release_checkpoint(checkpoint: DataFrame) -> None:
    """Free the blocks of a classic session's checkpoint, which ``DataFrame.unpersist`` does not reach."""
    # Where this call is not allowed, garbage collection frees it.
    with contextlib.suppress(Exception):
        blocks = checkpoint._jdf.queryExecution().logical().rdd()
        blocks.context().unpersistRDD(blocks.id(), False)
