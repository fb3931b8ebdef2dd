"""Other tools read the README's example from the published table, without lakelog."""

from __future__ import annotations

import datetime

import duckdb
import polars
import pytest
from deltalake import DeltaTable

from lakelog import Lake

pytestmark = pytest.mark.long


def at(minute):
    return datetime.datetime(2026, 5, 6, 10, minute, tzinfo=datetime.UTC)


def test_readers_get_the_readme_table(lake, spark, tmp_path):
    orders = lake.create_topic(
        "orders",
        key="order_id BIGINT",
        value="status STRING, updated_at TIMESTAMP",
        settings={"compaction.strategy": "column", "compaction.strategy.column": "updated_at", "publish.table": True},
    )

    def load(*changes):
        Lake(lake.root).topic("orders").append(
            [
                {"order_id": key, "status": status, "updated_at": at(minute), "_tombstone": status is None}
                for key, status, minute in changes
            ]
        )
        orders.merge()
        path = orders.publish().table
        feed = spark.readStream.option("readChangeFeed", True).format("delta").load(path)
        writer = feed.writeStream.option("checkpointLocation", str(tmp_path / "checkpoint"))
        writer.trigger(availableNow=True).format("parquet").start(str(tmp_path / "feed")).awaitTermination()
        return path

    load((1001, "new", 0), (1002, "new", 1))
    path = load((1001, "shipped", 9), (1001, "packed", 5), (1002, None, 12))

    out = [{"order_id": 1001, "status": "shipped", "updated_at": at(9)}]
    assert spark.read.format("delta").load(path).toArrow().to_pylist() == out
    table = DeltaTable(path)
    assert table.protocol().reader_features == ["deletionVectors"]
    assert table.to_pyarrow_table(engine="datafusion").to_pylist() == out
    assert polars.read_delta(path).to_dicts() == out
    assert duckdb.from_arrow(table.to_pyarrow_table(engine="datafusion")).to_arrow_table().to_pylist() == out
    streamed = spark.read.parquet(str(tmp_path / "feed")).orderBy("_commit_version", "order_id", "updated_at")
    assert [(row.order_id, row.status, row["_change_type"]) for row in streamed.collect()] == [
        (1001, "new", "insert"),
        (1002, "new", "insert"),
        (1001, "new", "update_preimage"),
        (1001, "shipped", "update_postimage"),
        (1002, "new", "delete"),
    ]
