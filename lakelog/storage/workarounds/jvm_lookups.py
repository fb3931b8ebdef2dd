"""Cache the lookups of the JVM classes that build columns, in a session that lakelog starts.

PySpark looks up the class (searching all jars) and the member for every column, which accounts for over a third of the
Py4J calls in an append.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


CACHED_JVM_CLASSES = ("functions", "org.apache.spark.sql.functions", "PythonUtils", "PythonSQLUtils")


class _CachedJavaClass:
    """A proxy for a Java class that caches member lookups."""

    def __init__(self, java_class: Any) -> None:
        self._java_class = java_class

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._java_class, name)
        setattr(self, name, member)
        return member


def cache_jvm_lookups(spark: SparkSession) -> SparkSession:
    """Cache Py4J lookups for the classes in `CACHED_JVM_CLASSES`, and return the session."""
    for name in CACHED_JVM_CLASSES:
        setattr(spark._jvm, name, _CachedJavaClass(getattr(spark._jvm, name)))
    return spark
