"""Cells of the table in `test_damage` in a catalog and on S3, and for other kinds of topics."""

from __future__ import annotations

import shutil
import uuid
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Damaged, Lake
from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.store_settings import build_storage_options
from tests.cluster.commands import start_commands, write_configuration
from tests.cluster.servers import BUCKET, run_moto
from tests.recovery.repair.damages import cut_commit, find_data_file

pytestmark = pytest.mark.long
S3_TOPIC = f"""
[topics.orders]
key = "id BIGINT"
value = "status STRING"
sources = ["s3a://{BUCKET}/in"]
settings = {{"publish.table" = true}}
"""


def create_stock(lake: Lake):
    """Create a topic with plain keys and two partitions, in which the last record wins."""
    stock = lake.create_topic("stock", key="STRING", value="INT", partitions=2, config={"publish.table": True})
    load(stock, a=1, b=1, c=1, d=1)
    return stock


def load(stock, **values) -> None:
    stock.append([{"key": key, "value": value} for key, value in values.items()])
    stock.merge()
    stock.publish()


@pytest.fixture
def schema(spark, tmp_path):
    name = f"repair_{uuid.uuid4().hex}"
    spark.sql(f"CREATE SCHEMA {name} LOCATION '{tmp_path}'")
    yield name
    spark.sql(f"DROP SCHEMA {name} CASCADE")


@pytest.mark.classic("Only a classic session shows where a catalog keeps its files.")
def test_lost_files_in_a_catalog(spark, schema, tmp_path):
    lake = Lake(spark, schema)
    create_stock(lake)
    find_data_file(tmp_path / "stock_bronze").unlink()
    cut_commit(tmp_path / "stock_published")
    shutil.rmtree(tmp_path / "lakelog_runs")
    with pytest.raises(Damaged, match=r"run lake.repair\('stock', confirm=True\)"):
        lake.repair("stock")
    lake.repair("stock", confirm=True)
    assert dict(spark.table(f"{schema}.stock_published").collect()) == dict.fromkeys("abcd", 1)
    assert (lake.topic("stock").verify().problems, lake.topic("stock").read().count()) == ([], 4)


def test_dropped_log_of_a_topic_without_runs(spark, schema):
    lake = Lake(spark, schema)
    identity = create_stock(lake).uuid
    spark.sql(f"DROP TABLE {schema}.stock_bronze")
    assert "all settings but the ordering rule are lost" in lake.repair("stock", confirm=True).losses[-1]
    stock = lake.topic("stock")
    stock.configure({"publish.table": True})
    load(stock, a=2, b=None)
    assert (stock.uuid, dict(spark.table(f"{schema}.stock_published").collect())) == (
        identity,
        {"a": 2, "c": 1, "d": 1},
    )


def test_published_changes_win_by_their_offsets(lake, spark, tmp_path):
    stock = create_stock(lake)
    backup = shutil.copytree(lake.root, tmp_path / "backup")
    load(stock, a=2, b=None, e=2)
    shutil.copytree(Path(lake.root, "stock/published"), backup / "stock/published", dirs_exist_ok=True)
    returned = Lake(spark, str(backup)).topic("stock")
    with pytest.raises(Damaged, match="the last change of 2 keys"):
        load(returned, a=3)
    returned.repair(confirm=True)
    assert dict(spark.read.format("delta").load(f"{backup}/stock/published").collect()) == {
        "a": 3,
        "c": 1,
        "d": 1,
        "e": 2,
    }


@pytest.mark.java
@pytest.mark.integration
def test_lost_files_on_s3(tmp_path):
    root = f"s3://{BUCKET}/lake"
    write_configuration(tmp_path, root, S3_TOPIC)
    with run_moto(tmp_path) as store, start_commands(tmp_path, {**store.environment, READER_VARIABLE: ""}) as lakelog:
        client = store.client()

        def list_keys(prefix: str, suffix: str) -> list[str]:
            listed = client.list_objects_v2(Bucket=BUCKET, Prefix=f"lake/{prefix}")["Contents"]
            return [item["Key"] for item in listed if item["Key"].endswith(suffix)]

        lakelog("apply")
        client.put_object(Bucket=BUCKET, Key="in/1.csv", Body=b"id,status\n1,new\n2,new\n")
        lakelog("run orders")
        for prefix in ("orders/bronze/partition=0/segment=0/", "orders/published/part", "_lakelog/runs/part"):
            for key in list_keys(prefix, ".parquet"):
                client.delete_object(Bucket=BUCKET, Key=key)
        client.put_object(Bucket=BUCKET, Key=list_keys("_lakelog/runs/", ".json")[-1], Body=b'{"commitInfo":{')
        lakelog("verify --all --repair --confirm")
        client.put_object(Bucket=BUCKET, Key="in/2.csv", Body=b"id,status\n2,paid\n")
        lakelog("run orders")
        table = DeltaTable(
            f"{root}/orders/published", storage_options=build_storage_options(root, {}, store.environment)
        )
        rows = table.to_pyarrow_dataset().to_table().to_pylist()
        assert {row["id"]: row["status"] for row in rows} == {1: "new", 2: "paid"}
