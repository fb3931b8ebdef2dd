"""Which LogStores support concurrent writers on S3."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from lakelog.errors import NotReady
from lakelog.model.names import TableRef
from lakelog.storage import object_store
from lakelog.storage.object_store import describe_concurrency_risk, guard_commit
from lakelog.storage.statement import override_conf

if TYPE_CHECKING:
    pass

STORE = "spark.delta.logStore.s3a.impl"


@pytest.mark.parametrize(
    ("store", "says"),
    [
        ("", "Delta's default LogStore does not support concurrent writers"),
        ("io.delta.storage.S3SingleDriverLogStore", "S3SingleDriverLogStore does not support concurrent writers"),
        ("io.delta.storage.GCSLogStore", "GCSLogStore does not support concurrent writers"),
        ("io.delta.storage.S3DynamoDBLogStore", ""),
        ("com.example.ConditionalLogStore", ""),
    ],
)
def test_log_store_support_for_concurrent_writers(store: str, says: str) -> None:
    why = describe_concurrency_risk("s3a://bucket/lake", {STORE: store}.get, {})

    assert says in str(why) and bool(says) == bool(why)
    assert describe_concurrency_risk("s3://bucket/lake", {}.get, {"DATABRICKS_RUNTIME_VERSION": "17.3"}) is None
    for root in ("abfss://lake@account/x", "/data/lake", "main.x"):
        assert describe_concurrency_risk(root, {}.get, {}) is None


@pytest.mark.long
def test_unsafe_s3_bucket_needs_a_declared_single_writer(spark, monkeypatch):
    table = TableRef.of("s3a://one/lake", "orders", "bronze")
    with pytest.raises(NotReady, match="default LogStore.*LAKELOG_SINGLE_WRITER=true"), guard_commit(spark, table):
        pytest.fail("wrote without a condition")
    monkeypatch.setenv("LAKELOG_SINGLE_WRITER", "true")
    with guard_commit(spark, table):
        pass


@pytest.mark.long
@pytest.mark.classic("Spark Connect does not show the settings at startup")
def test_catalog_on_s3_stops_despite_a_late_log_store(spark, monkeypatch):
    monkeypatch.setattr(object_store, "locate_schema", lambda spark, table: "s3a://bucket/sales.db")
    with (
        override_conf(spark, {STORE: "io.delta.storage.S3DynamoDBLogStore"}),
        pytest.raises(NotReady, match="default LogStore"),
        guard_commit(spark, TableRef.of("glue.sales", "orders", "bronze")),
    ):
        pytest.fail("wrote without a condition")
