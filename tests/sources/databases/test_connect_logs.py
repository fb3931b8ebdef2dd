"""A Spark Connect server records each request, and must not record the database's password."""

import os
import subprocess
import sys

import pytest

from lakelog.sources.jdbc.dialects import PostgreSQL
from lakelog.storage.local_spark.prerequisites import SPARK_ENV_VARIABLES, fetch_driver_jars
from tests.sources.databases.servers import PASSWORD
from tests.sources.kafka.broker import _free_port

CLIENT = """
import sys
from pyspark.sql import SparkSession
from pyspark.sql.connect.client import DefaultChannelBuilder
from lakelog.sources.jdbc.connection import JdbcConnection

url, jar, folder, port = sys.argv[1:]
DefaultChannelBuilder.default_port = staticmethod(lambda: int(port))
settings = {
    "spark.jars": jar,
    "spark.ui.enabled": "false",
    "spark.driver.host": "127.0.0.1",
    "spark.driver.bindAddress": "127.0.0.1",
    "spark.connect.grpc.binding.address": "127.0.0.1",
    "spark.connect.grpc.binding.port": port,
    "spark.eventLog.enabled": "true",
    "spark.eventLog.compress": "false",
    "spark.eventLog.dir": folder,
}
spark = SparkSession.builder.remote("local[1]").config(map=settings).getOrCreate()
assert JdbcConnection(url, "reader", "env:DB_PASSWORD").read(spark, "SELECT 42 AS answer").first().answer == 42
spark.stop()
"""


@pytest.mark.integration
@pytest.mark.long
def test_the_event_log_has_the_query_but_not_the_password(postgres, tmp_path):
    (jar,) = fetch_driver_jars(PostgreSQL.PACKAGE, print)
    environment = {name: text for name, text in os.environ.items() if name not in SPARK_ENV_VARIABLES}
    subprocess.run(
        [sys.executable, "-c", CLIENT, postgres.url, str(jar), str(tmp_path), str(_free_port())],
        env={**environment, "DB_PASSWORD": PASSWORD},
        check=True,
        timeout=240,
    )
    events = "".join(file.read_text() for file in tmp_path.rglob("events_*"))
    assert "SELECT 42 AS answer" in events
    assert "SparkListenerConnectOperationStarted" in events
    assert PASSWORD not in events
