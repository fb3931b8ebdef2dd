"""Add a jar to a classic Spark session that is already running."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from lakelog.model.names import quote_literal
from lakelog.storage.workarounds.jvm import get_jvm

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The class loader into which Spark's launcher puts ``spark.jars``.
APPLICATION_LOADER = "org.apache.spark.util.MutableURLClassLoader"


def add_jar(spark: SparkSession, jar: Path) -> None:
    """Make a jar's classes visible to queries, to executors and to the scheduler.

    ``ADD JAR`` does not reach the scheduler, which then cannot read a task's exception of such a class and reports
    ``UnknownReason`` in its place.

    If the user has added the library with ``ADD JAR``, only this thread lacks it. A copy in the scheduler's loader
    would then mix the classes of two loaders.
    """
    library = jar.name.rpartition("-")[0]
    is_added = any(f"/{library}-" in row[0] for row in spark.sql("LIST JARS").collect())
    jvm = get_jvm(spark)
    loader = jvm.java.lang.Thread.currentThread().getContextClassLoader()
    while loader is not None and not is_added:
        if loader.getClass().getName() == APPLICATION_LOADER:
            loader.addURL(jvm.java.net.URL(jar.as_uri()))
        loader = loader.getParent()
    spark.sql(f"ADD JAR {quote_literal(jar.as_uri())}").collect()
