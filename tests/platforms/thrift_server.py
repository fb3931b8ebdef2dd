"""Spark's Thrift server, which knows nothing of lakelog, and Hive's JDBC driver. PySpark ships both."""

from __future__ import annotations

import contextlib
import csv
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pyspark
from pyspark.sql import SparkSession

from lakelog.storage.local_spark.prerequisites import fetch_delta_jars
from lakelog.storage.session import DELTA_CONF, LOOPBACK
from tests.cluster.servers import find_free_port, run_server
from tests.conftest import QUICK_SPARK
from tests.races.processes import build_environment

HOME = Path(pyspark.__file__).parent
SERVER_CLASS = "org.apache.spark.sql.hive.thriftserver.HiveThriftServer2"


def configure_plain_spark(folder: Path, catalog: dict[str, str]) -> dict[str, str]:
    """Write ``thrift.conf`` with Delta's and a catalog's settings, and return the environment for Spark's scripts."""
    # The server opens a session without the jars of spark.jars.
    class_path = [f"{fetch_delta_jars(print)[0].parent}/*", *catalog.get("spark.jars", "").split(",")]
    settings = {**DELTA_CONF, **LOOPBACK, **QUICK_SPARK, **catalog}
    settings.pop("spark.jars", None)
    settings |= {"spark.ui.enabled": "false", "spark.databricks.delta.snapshotPartitions": "1"}
    folder.mkdir(exist_ok=True)
    (folder / "thrift.conf").write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
    return build_environment(
        SPARK_HOME=str(HOME),
        SPARK_DIST_CLASSPATH=os.pathsep.join(filter(None, class_path)),
        SPARK_LOCAL_IP="127.0.0.1",
    )


@contextlib.contextmanager
def run_thrift_server(folder: Path, catalog: dict[str, str]) -> Iterator[str]:
    """Run a server in ``folder`` with a catalog's Spark settings, as the querying guide does. Yield its JDBC URL."""
    port = find_free_port()
    environment = configure_plain_spark(folder, catalog)
    environment |= {"HIVE_SERVER2_THRIFT_BIND_HOST": "127.0.0.1", "HIVE_SERVER2_THRIFT_PORT": str(port)}
    command = [str(HOME / "bin" / "spark-submit"), "--properties-file", "thrift.conf", "--class", SERVER_CLASS]
    with run_server([*command, "spark-internal"], port, folder / "thrift.log", environment):
        yield f"jdbc:hive2://127.0.0.1:{port}"


def run_spark_sql(folder: Path, catalog: dict[str, str], statements: str) -> list[tuple[str, ...]]:
    """Run Spark's SQL shell in ``folder``, and return the rows of its queries as sorted tuples of texts."""
    result = subprocess.run(
        [HOME / "bin" / "spark-sql", "--properties-file", "thrift.conf", "--silent", "-e", statements],
        cwd=folder,
        env=configure_plain_spark(folder, catalog),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert result.returncode == 0, result.stderr[-3000:]
    return sorted((tuple(line.split("\t")) for line in result.stdout.splitlines() if "\t" in line), key=str)


class Connection:
    """A JDBC connection. The driver runs in the JVM of a classic session, which saves starting another."""

    def __init__(self, spark: SparkSession, url: str) -> None:
        java = spark._jvm
        self._connection = java.org.apache.hive.jdbc.HiveDriver().connect(url, java.java.util.Properties())

    def query(self, statement: str) -> list[tuple[str | None, ...]]:
        """Run a query, and return its rows as sorted tuples of texts."""
        with contextlib.closing(self._connection.createStatement()) as cursor:
            result, rows = cursor.executeQuery(statement), []
            columns = range(1, result.getMetaData().getColumnCount() + 1)
            while result.next():
                rows.append(tuple(result.getString(column) for column in columns))
        return sorted(rows, key=str)


def run_beeline(url: str, statement: str) -> list[list[str]]:
    """Run a query as the querying guide does, and return its rows as sorted lists of texts."""
    command = [HOME / "bin" / "beeline", "-u", url, "--silent=true", "--showHeader=false", "--outputformat=csv2"]
    environment = {**os.environ, "SPARK_HOME": str(HOME)}
    result = subprocess.run(
        [*command, "-e", statement],
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert result.returncode == 0, result.stderr[:3000]
    # Beeline prints its prompt before the first row.
    return sorted(filter(None, csv.reader(result.stdout.replace(f"0: {url}> ", "").splitlines())))
