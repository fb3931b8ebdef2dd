"""Run each behavior in each real catalog, starting without a schema."""

import contextlib
import multiprocessing
import os
from concurrent.futures import ProcessPoolExecutor

import pytest

from lakelog.sources.jdbc.dialects import DIALECTS
from lakelog.storage.local_spark.prerequisites import fetch_driver_jars
from tests.cluster.servers import fetch_jars
from tests.platforms import behaviors
from tests.platforms.test_metastore import HIVE, write_config
from tests.platforms.thrift_server import run_spark_sql, run_thrift_server
from tests.platforms.unity_catalog import CATALOG, run_unity_catalog
from tests.races.processes import build_environment
from tests.sources.databases.servers import PostgreSQL
from tests.worst_settings import WORST_SETTINGS

ADD_COLUMNS = '[defaults.settings]\n"unknown.columns" = "add"\n'
ON_DERBY = ("add_column", "merge", "publish", "snapshot", "revert", "restore_version", "adopt", "maintain", "erase")


@contextlib.contextmanager
def run_hive_on_postgresql():
    """Run the database of an empty metastore, and yield the Spark settings for it."""
    jars = fetch_driver_jars(str(DIALECTS["postgresql"].PACKAGE), print)
    with PostgreSQL() as database:
        yield {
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


@pytest.fixture(scope="module", params=["hive", "unity"])
def writer(request, tmp_path_factory):
    """A process with one Spark session, in which the first file has been loaded."""
    folder, is_unity = tmp_path_factory.mktemp(request.param), request.param == "unity"
    with (
        run_unity_catalog(folder / "server") if is_unity else run_hive_on_postgresql() as catalog,
        run_thrift_server(folder / "thrift", catalog) as url,
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process,
    ):
        settings = dict(catalog)
        if is_unity:
            (uniform,) = fetch_jars("io.delta:delta-iceberg_2.13:4.4.1", transitive=False)
            settings["spark.jars"] += f",{uniform}"
        root = f"{CATALOG}.Sales" if is_unity else "Sales"
        write_config(folder, root, settings, ADD_COLUMNS)
        process.submit(behaviors.start, folder, build_environment(), url, is_unity).result()
        require_behavior(process, "load")
        yield process


def require_behavior(process, name):
    if failure := process.submit(behaviors.check, name).result():
        pytest.fail(failure, pytrace=False)


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.parametrize("name", behaviors.BEHAVIORS)
def test_behavior(writer, name, request):
    if name == "publish_for_iceberg" and request.node.callspec.params["writer"] != "unity":
        pytest.skip("Only Unity Catalog serves Iceberg readers.")
    require_behavior(writer, name)


@pytest.mark.integration
@pytest.mark.timeout(1500)
@pytest.mark.parametrize(
    ("settings", "names"),
    [
        pytest.param({}, ["add_column"], id="short"),
        pytest.param({}, ON_DERBY, id="default", marks=pytest.mark.long),
        pytest.param(WORST_SETTINGS, ON_DERBY, id="worst", marks=pytest.mark.long),
    ],
)
def test_behaviors_on_derby(tmp_path, settings, names):
    write_config(tmp_path, "Sales", HIVE | settings, ADD_COLUMNS)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        process.submit(behaviors.start, tmp_path, build_environment(), None, False).result()
        for name in ("load", *names):
            require_behavior(process, name)
        live, published = process.submit(behaviors.list_rows).result()
        process.submit(behaviors.stop).result()

    query = "SELECT 'live', id, status FROM orders UNION ALL SELECT 'published', id, status FROM orders_published"
    expected = [("live", *row) for row in live] + [("published", *row) for row in published]
    assert live and run_spark_sql(tmp_path, HIVE, f"USE sales; {query}") == expected
