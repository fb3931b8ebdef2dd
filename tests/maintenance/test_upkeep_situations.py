"""Ordinary weeks of a published table with deletion vectors, judged by its rows, its files and its readers."""

from urllib.parse import urlsplit

import polars
import pytest
from deltalake import DeltaTable
from pyarrow import parquet

from lakelog import Lake
from lakelog.storage import history
from tests.backfill.project import Project
from tests.job.catalogs import create_schema
from tests.publishing.tables import create_customers, describe, get_name, put, read_feed, read_published
from tests.table_sizes import set_table_size

pytestmark = pytest.mark.long

DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def large_tables(monkeypatch):
    set_table_size(monkeypatch, "large")


def count_hidden_rows(topic, name=None):
    """Count the rows that the live files of a table have beyond the table's own."""
    rows = topic.spark.table(name or get_name(topic))
    paths = [urlsplit(uri).path for uri in history.list_input_files(rows)]
    return sum(parquet.read_metadata(path).num_rows for path in paths) - rows.count()


def test_a_backfill_does_not_postpone_the_purge(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in", source={"delete_when": "amount < 0"})
    project.load("1.csv", *(f"{key},1,mail{key},10" for key in range(20)))
    project.load("2.csv", "3,1,,-1")
    project.topic.maintain()
    assert count_hidden_rows(project.topic) == 1

    clock.tick(20 * DAY_MS)
    project.source["select"] = "id, line, email, if(id = 5, 50, amount) AS amount"
    project.backfill()
    for days in (1, 8):
        clock.tick(days * DAY_MS)
        project.run()
    assert project.read() == [(key, 50 if key == 5 else 10) for key in range(20) if key != 3]
    assert count_hidden_rows(project.topic) == 0


def test_an_existing_table_keeps_its_protocol_through_a_backfill(lake, spark, tmp_path):
    path = f"{tmp_path}/own"
    spark.sql(f"CREATE TABLE delta.`{path}` (id BIGINT) USING delta")
    project = Project(lake, tmp_path / "in", settings={"publish.table": path})
    project.load("1.csv", "1,1,a,10", "2,1,b,20")
    project.section["value"] = "line STRING, email STRING, amount BIGINT"
    project.backfill()
    project.load("2.csv", "2,x,b,21")
    rows = DeltaTable(path).to_pyarrow_dataset().to_table().to_pylist()
    assert sorted((row["id"], row["line"], row["amount"]) for row in rows) == [(1, "1", 10), (2, "x", 21)]


def test_a_weekly_maintain_purges_within_the_lag(lake, clock):
    customers = create_customers(lake, maintenance_interval_ms=0)
    put(customers, **{f"k{key}": "a" for key in range(20)})
    customers.publish()
    put(customers, k3=None)
    customers.publish()
    customers.maintain()
    assert count_hidden_rows(customers) == 1
    # The maintenance after this one comes five days too late.
    clock.tick(28 * DAY_MS)
    customers.maintain()
    assert count_hidden_rows(customers) == 0


def test_turning_them_off_later_gives_older_readers_the_table(lake, spark):
    customers = create_customers(lake)
    put(customers, k1="a", k2="b", k3="c", k4="d")
    customers.publish()
    put(customers, k2=None, k3=None)
    path = customers.publish().table
    customers.configure({"publish.deletion.vectors": False})
    # The same row is still hidden in a file.
    put(customers, k2="b")
    customers.publish()
    assert read_published(customers) == [(1, "a"), (2, "b"), (4, "d")]

    spark.sql(f"ALTER TABLE delta.`{path}` DROP FEATURE deletionVectors")
    put(customers, k1="a2")
    customers.publish()
    assert customers.maintain().skipped == []
    rows = DeltaTable(path).to_pyarrow_dataset().to_table().to_pylist()
    assert sorted((row["id"], row["email"]) for row in rows) == [(1, "a2"), (2, "b"), (4, "d")]
    assert Lake(lake.root).topic("customers").status().published.state == "current"


def test_a_topic_in_a_catalog_follows_a_table_that_is_sorted_and_purged(spark, clock, tmp_path):
    inbox = tmp_path / "in"
    inbox.mkdir()
    with create_schema(spark) as schema:
        lake = Lake(spark, schema, clock=clock)
        published = f"{schema.upper()}.Shop_Orders"
        types = {"key": "id STRING", "value": "rev INT, note STRING"}
        source = {"directory": str(inbox), "sync": False, "delete_when": "note = 'gone'"}
        upstream = {**types, "order_by": "rev", "settings": {"publish.table": published}, "sources": [source]}
        downstream = {**types, "settings": {"publish.table": True}}
        downstream["sources"] = [{"table": published, "removed_rows": "delete"}]
        config = {"topics": {"orders": upstream, "follower": downstream}}
        lake.apply(config)
        expected = {}

        def load(day, rows):
            lines = [f"{key},{day},{note}\n" for key, note in rows.items()]
            (inbox / f"{day}.csv").write_text("".join(["id,rev,note\n", *lines]))
            expected.update({key: (key, day, note) for key, note in rows.items()})
            lake.run(config)
            live = sorted(row for row in expected.values() if row[2] != "gone")
            assert [read_published(lake.topic(name)) for name in config["topics"]] == [live, live]

        load(1, {f"{letter}1": "a" for letter in "0123456789abcdef"})
        lake.topic("orders").maintain()
        clock.tick(29 * DAY_MS)
        load(2, {"01": "gone", "f1": "b"})
        assert count_hidden_rows(lake.topic("orders")) == 0
        clock.tick(DAY_MS)
        load(3, {"01": "back", "11": "gone", "a1": "c", "b1": "c", "c1": "c", "z1": "new"})
        assert count_hidden_rows(lake.topic("orders")) == 0
        load(4, {"21": "gone", "f1": "d"})
        assert describe(spark, published)["properties"]["delta.enableDeletionVectors"] == "true"


def test_resends_after_a_revert_and_a_restore_do_not_reach_the_feed(lake):
    settings = {"publish.table": True, "deletion.vectors": True}
    topic = lake.create_topic("t", key="id STRING", value="rev INT", order_by="rev", partitions=2, settings=settings)

    def load(**revisions):
        appended = topic.append([{"id": key, "rev": rev} for key, rev in revisions.items()])
        topic.merge()
        version = topic.publish().version
        return appended, [row[0] for row in read_feed(topic, version) if row[-1] == "update_postimage"]

    load(a=1, m=1, y=None, z=1)
    topic.snapshot("first")
    bad, updated = load(a=5, z=5)
    assert updated == ["a", "z"]
    topic.revert(bad)
    assert load(a=2, m=1, y=None, z=0)[1] == ["a"]
    assert read_published(topic) == [("a", 2), ("m", 1), ("y", None), ("z", 1)]
    topic.restore("first")
    assert load(a=1, y=None, z=3)[1] == ["z"]
    assert read_published(topic) == [("a", 1), ("m", 1), ("y", None), ("z", 3)]


def test_a_partitioned_table_keeps_its_own_column_and_its_stream(lake, spark, clock, tmp_path):
    path = f"{tmp_path}/own"
    spark.sql(
        f"CREATE TABLE delta.`{path}` (id BIGINT, email STRING, tier STRING) USING delta PARTITIONED BY (email)"
        " TBLPROPERTIES (delta.enableDeletionVectors = true, delta.enableChangeDataFeed = true)"
    )
    customers = create_customers(lake, path)
    put(customers, **{f"k{key}": "a@x y" if key % 2 else "b/c" for key in range(20)})
    customers.publish()

    def read_stream():
        changes = spark.readStream.format("delta").option("readChangeFeed", True).load(path)
        writer = changes.writeStream.option("checkpointLocation", f"{tmp_path}/checkpoint")
        writer.trigger(availableNow=True).format("parquet").start(f"{tmp_path}/audit").awaitTermination()
        return sorted(map(tuple, spark.read.parquet(f"{tmp_path}/audit").select("id", "_change_type").collect()))

    first = read_stream()
    put(customers, k2=None, k3="b/c")
    customers.publish()
    assert count_hidden_rows(customers) == 2
    customers.maintain()
    clock.tick(29 * DAY_MS)
    assert customers.maintain().skipped == []
    assert count_hidden_rows(customers) == 0
    assert read_stream() == sorted([*first, (2, "delete"), (3, "update_preimage"), (3, "update_postimage")])
    expected = [(key, "a@x y" if key % 2 and key != 3 else "b/c", None) for key in range(20) if key != 2]
    assert sorted(polars.read_delta(path).rows()) == read_published(customers) == expected
