"""Cells of the table in `test_damage` in a catalog and on S3, and for other kinds of topics."""

from __future__ import annotations

import re
import shutil
import uuid
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Damaged, GateFailed, Lake
from lakelog.model.names import TableRef
from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.store_settings import build_storage_options
from tests.administrator import list_data_files, vacuum_everything
from tests.cluster.commands import start_commands, write_configuration
from tests.cluster.servers import BUCKET, run_moto
from tests.platforms.connect_server import connect_to
from tests.properties.stateful.administration import repair_a_lost_published_file
from tests.properties.stateful.episode import STEP_MS, Episode
from tests.properties.stateful.operations import OPERATIONS
from tests.quality import folders
from tests.recovery.repair.damages import cut_commit, find_data_file, find_newest
from tests.table_sizes import set_table_size
from tests.tables import expire_history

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
    stock = lake.create_topic("stock", key="STRING", value="INT", partitions=2, settings={"publish.table": True})
    load(stock, a=1, b=1, c=1, d=1)
    return stock


def load(stock, **values) -> None:
    stock.append([{"key": key, "value": value} for key, value in values.items()])
    stock.merge()
    stock.publish()


def read_rows(spark, table: Path) -> dict[str, int]:
    rows = spark.read.format("delta").load(str(table)).collect()
    assert len(dict(rows)) == len(rows)
    return dict(rows)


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
    with pytest.raises(Damaged, match="the lake's defaults are lost"):
        lake.repair("stock", confirm=True)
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


def test_lost_files_in_a_catalog_over_spark_connect(spark, schema, tmp_path):
    with connect_to(spark) as client:
        lake = Lake(client, schema)
        stock = create_stock(lake)
        published = f"{schema}.stock_published"
        client.sql(f"ALTER TABLE {published} ADD COLUMN note STRING").collect()
        for table in ("silver", "published"):
            find_data_file(tmp_path / f"stock_{table}").unlink()
        with pytest.raises(Damaged, match=r"all values of its own columns \(note\)"):
            lake.repair("stock")
        lake.repair("stock", confirm=True)
        assert dict(client.table(published).drop("note").collect()) == dict.fromkeys("abcd", 1)

        find_data_file(tmp_path / "stock_bronze").unlink()
        with pytest.raises(Damaged, match="That loses the history, the unmerged records") as stopped:
            lake.repair("stock", confirm=True)
        client.sql(re.search(r"DROP TABLE \S+", stopped.value.fix)[0]).collect()
        lake.repair("stock", confirm=True)
        stock = lake.topic("stock")
        stock.configure({"publish.table": True})
        load(stock, a=2, b=None)
        assert dict(client.table(published).drop("note").collect()) == {"a": 2, "c": 1, "d": 1}
        assert stock.verify().problems == []


def test_repair_publishes_nothing_past_a_failed_audit(lake, spark, tmp_path):
    stock = create_stock(lake)
    suites = folders.write(tmp_path / "suites", "stock", table=[folders.rows("positive", "value > 0")])
    stock.configure({"quality.suites": suites})
    stock.append([{"key": "a", "value": -1}])
    stock.merge()
    published = Path(lake.root, "stock/published")
    find_data_file(published).unlink()
    stock.repair()
    assert read_rows(spark, published) == dict.fromkeys("abcd", 1)
    shutil.rmtree(stock.silver.path)
    stock.repair()
    assert read_rows(spark, published) == dict.fromkeys("abcd", 1)

    # Now no table has the version that was published.
    find_data_file(published).unlink()
    version = DeltaTable(published).version()
    with pytest.raises(GateFailed):
        stock.repair(confirm=True)
    assert DeltaTable(published).version() == version
    stock.append([{"key": "a", "value": 2}])
    stock.merge()
    stock.repair()
    assert read_rows(spark, published) == {"a": 2, "b": 1, "c": 1, "d": 1}


def test_lost_deletion_vectors_bring_no_row_back(lake, spark, monkeypatch):
    set_table_size(monkeypatch, "large")
    stock = lake.create_topic(
        "stock", key="STRING", value="INT", settings={"publish.table": True, "deletion.vectors": True}
    )
    rows = {f"k{number}": 1 for number in range(40)}
    load(stock, a=1, b=1, **rows)
    published = Path(lake.root, "stock/published")
    spark.sql(f"ALTER TABLE delta.`{published}` SET TBLPROPERTIES (delta.enableDeletionVectors = true)")
    load(stock, a=2, b=None)
    # The checkpoint that bridges this commit must keep the vectors.
    find_newest(published, "*.json").unlink()
    max(list_data_files(spark, stock.bronze), key=lambda file: file.stat().st_size).unlink()
    stock.repair(confirm=True)
    assert read_rows(spark, published) == {**rows, "a": 2}
    for table in (Path(stock.silver.path), published):
        max(table.rglob("deletion_vector_*.bin"), key=lambda file: file.stat().st_mtime_ns).unlink()
    assert sum(".bin is missing" in problem for problem in stock.repair().problems) == 2
    assert read_rows(spark, published) == {**rows, "a": 2}
    assert stock.verify().problems == []


def test_adopted_table_heals_after_its_history_has_expired(lake, spark, tmp_path):
    table = tmp_path / "production/shop/stock"
    spark.createDataFrame([("a", 1), ("b", 1)], "sku STRING, units INT").write.format("delta").save(str(table))
    lake.adopt("stock", str(table), key_columns=["sku"])
    stock = lake.topic("stock")
    for ref in (stock.bronze, stock.silver, TableRef(str(table))):
        vacuum_everything(spark, ref)
        expire_history(Path(ref.path))
    assert stock.repair().problems == []
    find_data_file(table).unlink()
    stock.repair()
    assert read_rows(spark, table) == {"a": 1, "b": 1}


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
        lakelog("repair --all --confirm")
        client.put_object(Bucket=BUCKET, Key="in/2.csv", Body=b"id,status\n2,paid\n")
        lakelog("run orders")
        table = DeltaTable(
            f"{root}/orders/published", storage_options=build_storage_options(root, {}, store.environment)
        )
        rows = table.to_pyarrow_table(engine="datafusion").to_pylist()
        assert {row["id"]: row["status"] for row in rows} == {1: "new", 2: "paid"}


def test_repair_after_a_revert_a_restore_and_an_erasure(spark, tmp_path):
    episode = Episode(spark, tmp_path, 1, keys=12)
    for name in "append_natively merge revert restore append_natively merge erase".split():
        episode.clock.tick(STEP_MS)
        OPERATIONS[name].run(episode)
    repair_a_lost_published_file(episode)
