"""Whole runs as on Databricks serverless: in a catalog, over Spark Connect, and without most session settings."""

from __future__ import annotations

import math

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.job.commands.self_test import DERBY_DRIVER
from lakelog.publishing import target
from lakelog.sources.jdbc.connection import JdbcConnection
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.storage import commit_cache, frames, tables
from tests.conftest import CONNECT, QUICK
from tests.job.catalogs import Orders, count_started_jobs, create_schema
from tests.job.runs import run
from tests.platforms.connect_server import connect_to
from tests.serverless import simulate_serverless

# The Spark jobs of a run with a file of changes. Without local checkpoints, rows are staged in files.
JOB_BUDGET = 70


@pytest.fixture(scope="module")
def client(spark):
    with connect_to(spark) as session:
        yield session


@pytest.fixture
def serverless(client, clock):
    """An empty lake in a catalog, on a platform that optimizes writes and does not let a job turn that off."""
    setting = "spark.databricks.delta.optimizeWrite.enabled"
    client.conf.set(setting, "true")
    try:
        with create_schema(client) as schema, simulate_serverless(client):
            yield Lake(client, schema, clock=clock)
    finally:
        client.conf.unset(setting)


@pytest.fixture
def scratch(tmp_path):
    """The setting that replaces the volume for temporary files."""
    return {"scratch.directory": (tmp_path / "scratch").as_uri()}


@pytest.mark.long
def test_load_merge_publish_and_revert(spark, serverless, scratch, tmp_path, monkeypatch):
    monkeypatch.setattr(commit_cache, "TRUST_SECONDS", math.inf)
    orders = Orders.create(serverless, tmp_path / "in", **scratch)
    orders.deliver("1.csv", {1: "new", 2: "new"})
    assert orders.run() == ["append", "merge", "publish"]

    orders.deliver("2.csv", {2: "wrong", 3: "wrong"})
    before = 0 if CONNECT else count_started_jobs(spark)
    assert orders.run() == ["append", "merge", "publish"]
    if QUICK and not CONNECT:
        print(f"Spark jobs: {count_started_jobs(spark) - before}")
        assert count_started_jobs(spark) - before <= JOB_BUDGET
    assert orders.report.step("publish").report["method"] == "incremental"
    assert orders.read_published() == {1: "new", 2: "wrong", 3: "wrong"}
    # The MERGE has no commit metadata, so the next publish has to find the published position in its predicate.
    (commit,) = tables.read_history(serverless.spark, target.locate(get_context(orders.topic).log), 1)
    assert commit["operation"] == "MERGE"
    assert commit["userMetadata"] is None

    orders.topic.revert("2.csv")
    orders.topic.publish()
    assert orders.read_published() == {1: "new", 2: "new"}


@pytest.mark.long
def test_adopt_a_table_and_replicate_a_database_into_it(serverless, scratch, tmp_path):
    spark, table = serverless.spark, f"{serverless.root}.customers"
    url = f"jdbc:derby:memory:{serverless.root}"
    spark.sql(f"CREATE TABLE {table} USING delta AS SELECT * FROM VALUES (1, 10), (2, 20) t(ID, POINTS)")
    rows = spark.sql("SELECT * FROM VALUES (2, 21), (3, 30) t(ID, POINTS)")
    rows.write.jdbc(f"{url};create=true", "CUSTOMERS", properties={"driver": DERBY_DRIVER})

    serverless.adopt("crm", table, key_columns=["ID"], settings=scratch)
    report = run(serverless, "crm", [JdbcSource(JdbcConnection(url, driver=DERBY_DRIVER), "CUSTOMERS")])

    assert report.error is None
    assert sorted(map(tuple, spark.table(table).collect())) == [(2, 21), (3, 30)]


@pytest.mark.long
def test_runs_and_a_restore_where_local_checkpoints_are_allowed(client, clock, tmp_path):
    with create_schema(client) as schema, simulate_serverless(client, allows_checkpoints=True):
        orders = Orders.create(Lake(client, schema, clock=clock), tmp_path / "in")
        orders.deliver("1.csv", {1: "new"})
        orders.run()
        orders.topic.snapshot("good")
        orders.deliver("2.csv", {1: "wrong"})
        orders.run()
        assert orders.read_published() == {1: "wrong"}
        orders.topic.restore("good", publish=True)
        assert orders.read_published() == {1: "new"}


@pytest.mark.long
@pytest.mark.classic("inspects the checkpoint in the JVM")
def test_a_checkpoint_is_sealed_without_the_noop_format(spark, client):
    with simulate_serverless(client, allows_checkpoints=True):
        rows = frames.checkpoint_lazily(client.range(4))
        rows.collect()
        stored = spark._jsc.getPersistentRDDs()
        blocks = stored[max(stored)]
        assert not blocks.isCheckpointed()
        frames.seal_checkpoint(rows)
        assert blocks.isCheckpointed()
