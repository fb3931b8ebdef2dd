"""Reach what only the JVM of a classic session offers. Each function with a session fails over Spark Connect.

PySpark has no calls for Hadoop's settings, stage metrics, class loaders, JDBC or the state of its Java process.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

import contextlib
import logging
import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def get_jvm(spark: SparkSession) -> Any:
    """Return Py4J's view of the driver's Java packages."""
    return spark._jvm


def read_hadoop_conf(spark: SparkSession) -> Any:
    """Return Hadoop's ``Configuration`` with the session's own settings."""
    return spark._jsparkSession.sessionState().newHadoopConf()


def open_jdbc_connection(spark: SparkSession, url: str, options: Mapping[str, str]) -> Any:
    """Return a ``java.sql.Connection``, opened as Spark's reader would open it with these options."""
    jvm = get_jvm(spark)
    sql = jvm.org.apache.spark.sql
    parsed = sql.execution.datasources.jdbc.JDBCOptions(url, "unused", jvm.PythonUtils.toScalaMap(dict(options)))
    return sql.jdbc.JdbcDialects.get(url).createConnectionFactory(parsed).apply(-1)


def list_active_stages(spark: SparkSession) -> list[Any]:
    """Return the ``StageData`` of each running stage."""
    store = spark.sparkContext._jsc.sc().statusStore()
    return [store.lastStageAttempt(stage) for stage in spark.sparkContext.statusTracker().getActiveStageIds()]


def get_jvm_process() -> Any:
    """Return the JVM's `Popen` if this process started it, and otherwise None."""
    return getattr(getattr(_get_context_class(), "_gateway", None), "proc", None)


def _get_context_class() -> Any:
    return getattr(sys.modules.get("pyspark"), "SparkContext", None)


@contextlib.contextmanager
def hide_py4j_logs() -> Iterator[None]:
    """Drop the tracebacks that Py4J and PySpark's accumulator server print when they lose the JVM."""
    server = getattr(getattr(_get_context_class(), "_active_spark_context", None), "_accumulatorServer", None)

    def handle_error(request: Any, address: Any) -> None:
        if server is not None and not isinstance(sys.exc_info()[1], (EOFError, ConnectionError)):
            type(server).handle_error(server, request, address)

    if server is not None:
        # This stays in place, because the server's thread may notice the loss after the block has ended.
        server.handle_error = handle_error

    def is_wanted(record: logging.LogRecord) -> bool:
        return "py4j" not in record.pathname

    logging.getLogger().addFilter(is_wanted)
    try:
        yield
    finally:
        logging.getLogger().removeFilter(is_wanted)
