"""Find and inspect the Spark session that Databricks, spark-submit or the caller provides.

`local_spark.startup` starts one where there is none. Its `local_session` is public under this module's name.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.storage.local_spark import prerequisites
from lakelog.storage.local_spark.startup import DELTA_CONF as DELTA_CONF
from lakelog.storage.local_spark.startup import LOOPBACK as LOOPBACK
from lakelog.storage.local_spark.startup import get_active_session
from lakelog.storage.local_spark.startup import local_session as local_session
from lakelog.storage.store_settings import HADOOP, HADOOP_PREFIXES
from lakelog.storage.versions import require_supported_spark
from lakelog.storage.workarounds.jvm import get_jvm, read_hadoop_conf

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Set if the launcher has configured Spark: Databricks (including serverless) or spark-submit.
LAUNCHER_VARIABLES = ("DATABRICKS_RUNTIME_VERSION", "PYSPARK_GATEWAY_PORT")
# The name under which `read_store_settings` returns it.
HADOOP_VERSION = "hadoop.version"


def has_launcher(environment: Mapping[str, str] = os.environ) -> bool:
    """Return whether Databricks or spark-submit launched this process, and so provides Spark."""
    return any(environment.get(name) for name in LAUNCHER_VARIABLES)


def get_launcher_session(environment: Mapping[str, str] = os.environ) -> SparkSession | None:
    """Return the session provided by Databricks or spark-submit, or None if neither launched this process.

    The session's configuration is left unchanged. PySpark's logging of query errors is disabled in this process.
    """
    if not has_launcher(environment):
        return None
    import pyspark
    from pyspark.sql import SparkSession

    require_supported_spark(pyspark.__version__)
    prerequisites.disable_query_error_logging()
    return SparkSession.getActiveSession() or SparkSession.builder.getOrCreate()


def read_store_settings(spark: SparkSession, prefixes: tuple[str, ...]) -> dict[str, str]:
    """Read a classic session's Hadoop settings for object stores, and its startup settings with these prefixes."""
    hadoop = read_hadoop_conf(spark)
    settings = {name: value for name, value in spark.sparkContext.getConf().getAll() if name.startswith(prefixes)}
    jvm = get_jvm(spark)
    settings[HADOOP_VERSION] = jvm.org.apache.hadoop.util.VersionInfo.getVersion()
    for prefix in HADOOP_PREFIXES:
        settings |= {HADOOP + prefix + name: value for name, value in hadoop.getPropsWithPrefix(prefix).items()}
    return settings


def is_running() -> bool:
    """Return whether this process already has a session, or its launcher has configured one."""
    return has_launcher() or get_active_session() is not None


def collect_java_garbage(spark: SparkSession) -> None:
    """Run a full garbage collection in a classic session's JVM, after which Spark deletes unused shuffle files."""
    with contextlib.suppress(Exception):
        jvm = get_jvm(spark)
        jvm.java.lang.System.gc()


def count_cores(spark: SparkSession | None) -> int:
    """Return the current cores of a session, or of the local one that would start. Return 1 if Spark does not tell.

    Cost: over Spark Connect, one statement and no job.
    """
    if spark is None:
        return os.cpu_count() or 1
    with contextlib.suppress(Exception):
        return int(spark.sparkContext.defaultParallelism)
    with contextlib.suppress(Exception):
        # Spark gives a range one split for each core.
        plan = spark.sql("EXPLAIN SELECT * FROM range(1000000)").collect()[0][0]
        if splits := re.search(r"splits=(\d+)", plan):
            return int(splits[1])
    return 1


def get_conf(spark: SparkSession, name: str) -> str | None:
    """Return a session setting, or None if it is unset or hidden. Serverless sessions hide most settings."""
    try:
        return spark.conf.get(name, None)
    except Exception:
        return None
