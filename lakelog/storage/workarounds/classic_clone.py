"""Clone a classic session, for which PySpark has no call.

With artifact isolation, each session has its own class loader, generated code and Python workers on every executor.
A clone for each operation would compile and start all of those again, so ours use the artifacts of the user's session.

Affects: Spark 4.0 to 4.2.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import weakref
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, cast

from lakelog.model.names import quote_identifier
from lakelog.storage.workarounds.frame_transfer import move_frame

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


def clone_session(spark: SparkSession) -> SparkSession:
    """Return a session with a copy of the settings, views, functions, tags and current schema. It needs no release."""
    original = spark._jsparkSession
    java = original.cloneSession()
    # Without these, a clone is slower, and `interruptAll` misses it.
    with contextlib.suppress(Exception):
        _share_field(original.sessionState(), java.sessionState(), "artifactManager")
    with contextlib.suppress(Exception):
        _share_field(original, java, "sessionJobTag")
    # Spark does not copy SQL variables.
    with contextlib.suppress(Exception):
        managers = [session.sessionState().catalogManager() for session in (original, java)]
        _share_field(managers[0], managers[1], "tempVariableManager")
    # Spark's copy is in the default catalog, where the same names mean other tables.
    catalog, schema = _load_catalogs(original)
    if _load_catalogs(java) != (catalog, schema):
        java.sql(f"USE {quote_identifier(catalog)}.{schema}".removesuffix("."))
    clone = _wrap(spark, java)
    # On a platform with other Java classes, fail here, where the caller can still do without a clone.
    move_frame(clone.range(0), spark)
    return clone


def _load_catalogs(java: Any) -> tuple[str, str]:
    """Load a session's catalogs, and return its current catalog and schema.

    Delta's catalog keeps the session that is active when it loads, and takes all settings from that one.
    """
    with _activate(java):
        java.sessionState().catalogManager().catalog("spark_catalog")
        return java.catalog().currentCatalog(), java.catalog().currentDatabase()


@contextlib.contextmanager
def _activate(java: Any) -> Iterator[None]:
    """Make a session the active one of this thread in the JVM."""
    before = java.getActiveSession()
    try:
        java.setActiveSession(java)
        yield
    finally:
        if before.isDefined():
            java.setActiveSession(before.get())
        else:
            java.clearActiveSession()


def _share_field(source: Any, target: Any, name: str) -> None:
    """Give one Scala object the value of another's field."""
    # Otherwise the first use of a lazy field would overwrite the value.
    getattr(target, name)()
    field = target.getClass().getDeclaredField(name)
    field.setAccessible(True)
    field.set(target, getattr(source, name)())


def _wrap(spark: SparkSession, java: Any) -> SparkSession:
    """Build the Python object of a clone, which must never become the session of ``active()`` or ``RDD.toDF``.

    PySpark's constructor and its ``createDataFrame`` would make it that for all threads.
    """
    clone: Any = copy.copy(spark)
    for name in vars(spark).copy():
        if isinstance(getattr(type(spark), name, None), functools.cached_property):
            vars(clone).pop(name, None)
    clone._jsparkSession = java
    reference = weakref.ref(clone)

    def create_frame(*arguments: Any, **options: Any) -> DataFrame:
        return move_frame(spark.createDataFrame(*arguments, **options), reference() or spark)

    clone.createDataFrame = create_frame
    return cast("SparkSession", clone)


def capture_job_labels(spark: SparkSession) -> Callable[[], None]:
    """Return a function that gives its thread the local properties, such as the job group, and the tags of this one.

    PySpark's ``inheritable_thread_target`` adds the tags again, and ``interruptTag`` then does not find them.
    """
    try:
        context = spark._jsc.sc()
        properties = context.getLocalProperties().clone()
        tags = spark._jsparkSession.managedJobTags().get()
    except Exception:
        return lambda: None

    def apply_labels() -> None:
        context.setLocalProperties(properties.clone())
        spark._jsparkSession.managedJobTags().set(tags)

    return apply_labels
