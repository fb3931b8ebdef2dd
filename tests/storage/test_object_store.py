"""Which LogStores support concurrent writers on S3."""

from __future__ import annotations

import warnings
from typing import TYPE_CHECKING

import pytest

from lakelog.model.names import TableRef
from lakelog.storage import object_store
from lakelog.storage.object_store import describe_concurrency_risk, warn_if_single_writer
from lakelog.storage.statement import override_conf

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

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
def test_unsafe_s3_bucket_warns_once(spark: SparkSession, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_store, "_warned", set())
    warned = []
    for bucket in ("one", "one", "two"):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            for table in ("bronze", "silver"):
                warn_if_single_writer(spark, TableRef.of(f"s3a://{bucket}/lake", "orders", table))
        warned += [str(warning.message).partition(" with")[0] for warning in caught]
    assert warned == ["s3a://one: s3a://", "s3a://two: s3a://"]


@pytest.mark.long
@pytest.mark.classic("Spark Connect does not show the settings at startup")
def test_catalog_on_s3_warns_despite_a_late_log_store(spark, monkeypatch):
    monkeypatch.setattr(object_store, "_warned", set())
    monkeypatch.setattr(object_store, "locate_schema", lambda spark, table: "s3a://bucket/sales.db")
    with override_conf(spark, {STORE: "io.delta.storage.S3DynamoDBLogStore"}), pytest.warns(match="default LogStore"):
        warn_if_single_writer(spark, TableRef.of("glue.sales", "orders", "bronze"))
