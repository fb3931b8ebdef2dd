"""Run the behaviors in each real catalog, starting without a schema."""

import os
import subprocess
import sys

import pytest

from lakelog.sources.jdbc.dialects import DIALECTS
from lakelog.storage.prerequisites import fetch_driver_jars
from tests.cluster.servers import fetch_jars
from tests.databases.servers import PostgreSQL
from tests.platforms.test_metastore import HIVE, write_config
from tests.platforms.thrift_server import query, run_thrift_server
from tests.platforms.unity_catalog import CATALOG, run_unity_catalog
from tests.races.processes import build_environment

pytestmark = pytest.mark.long


def run_behaviors(folder, root, catalog, *options):
    write_config(folder, root, catalog, '[defaults.settings]\n"unknown.columns" = "add"\n')
    command = [sys.executable, "-m", "tests.platforms.behaviors", *options]
    assert subprocess.run(command, cwd=folder, env=build_environment(), check=False).returncode == 0


def test_hive_on_derby(tmp_path):
    """Derby admits one process, so the other Spark reads only at the end."""
    run_behaviors(tmp_path, "Sales", HIVE)
    with run_thrift_server(tmp_path, HIVE) as url:
        for name in ("orders", "orders_published"):
            assert query(url, f"SELECT id, status FROM sales.{name}") == [["1", "paid"], ["4", "new"]]


def test_hive_on_postgresql(tmp_path):
    jars = fetch_driver_jars(str(DIALECTS["postgresql"].PACKAGE), print)
    with PostgreSQL() as database:
        catalog = {
            **HIVE,
            "spark.driver.extraClassPath": os.pathsep.join(map(str, jars)),
            "spark.hadoop.javax.jdo.option.ConnectionURL": database.url,
            "spark.hadoop.javax.jdo.option.ConnectionDriverName": "org.postgresql.Driver",
            "spark.hadoop.javax.jdo.option.ConnectionUserName": "cdc",
            # PySpark does not ship the scripts that create the metastore's tables. Hive creates them on first use, but
            # would wait for its own transaction while it adds their constraints.
            "spark.hadoop.datanucleus.schema.autoCreateTables": "true",
            "spark.hadoop.datanucleus.schema.autoCreateColumns": "true",
            "spark.hadoop.hive.metastore.schema.verification": "false",
            "spark.hadoop.hive.metastore.try.direct.sql": "false",
        }
        with run_thrift_server(tmp_path / "thrift", catalog) as url:
            run_behaviors(tmp_path, "Sales", catalog, "--url", url)


def test_unity_catalog(tmp_path):
    with run_unity_catalog(tmp_path / "server") as catalog, run_thrift_server(tmp_path / "thrift", catalog) as url:
        (uniform,) = fetch_jars("io.delta:delta-iceberg_2.13:4.4.1", transitive=False)
        writer = {**catalog, "spark.jars": f"{catalog['spark.jars']},{uniform}"}
        run_behaviors(tmp_path, f"{CATALOG}.Sales", writer, "--url", url, "--restricted")
