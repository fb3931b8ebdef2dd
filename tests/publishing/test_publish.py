"""Publishing keeps a plain table equal to a topic's live rows."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import InvalidConfig, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.model import config
from lakelog.publishing import state, writing
from tests.interleaving import run_before_first_call
from tests.printed import run_printed
from tests.publishing.tables import (
    create_customers,
    create_published,
    get_name,
    put,
    read_feed,
    read_published,
    summarize,
)

DAY = 86_400_000


def test_publish_applies_each_change_once(lake):
    customers = create_published(lake)
    first = customers.status().published
    assert (first.table, first.state) == (f"{lake.root}/customers/published", "current")

    put(customers, k1="a2", k2="b", k3=None, k9=None)
    put(customers, k1="a3", k5="e")
    native = Lake(lake.root).topic("customers")
    behind = native.status().published
    assert state.is_due(get_context(native).log) and (behind.state, behind.unpublished_records) == ("behind", 6)
    second = customers.publish()
    assert summarize(second) == ("incremental", 1, 1, 1)
    assert second.version == first.version + 1
    assert read_published(customers) == [(1, "a3"), (2, "b"), (4, "d"), (5, "e")]
    assert read_feed(customers, second.version) == [
        (1, "a", "update_preimage"),
        (1, "a3", "update_postimage"),
        (3, "c", "delete"),
        (5, "e", "insert"),
    ]
    assert not state.is_due(get_context(customers).log)
    assert customers.publish().version is None


@pytest.mark.parametrize(
    ("text", "lake_wide", "stored"),
    [
        (True, False, "true"),
        ("FALSE", False, "false"),
        ("main.sales.customers", False, "main.sales.customers"),
        ("s3a://bucket/{topic}", True, "s3a://bucket/{topic}"),
        ("./out", False, os.path.abspath("out")),
        ("yes", False, None),
        ("a.b; DROP TABLE c", False, None),
        ("main.sales.customers", True, None),
    ],
)
def test_setting_values(text, lake_wide, stored):
    if stored is None:
        with pytest.raises(InvalidConfig, match="publish.table="):
            config.parse({"publish.table": text}, lake=lake_wide)
    else:
        assert config.parse({"publish.table": text}, lake=lake_wide) == {"publish.table": stored}


@pytest.mark.long
@pytest.mark.parametrize("vectors", [False, True])
def test_unchanged_values_write_no_file(lake, vectors):
    customers = create_published(lake)
    lake.spark.sql(f"ALTER TABLE {get_name(customers)} SET TBLPROPERTIES ('delta.enableDeletionVectors' = {vectors})")
    files = lake.spark.table(get_name(customers)).inputFiles()
    put(customers, k1="a", k7=None)
    result = customers.publish()
    assert summarize(result) == ("incremental", 0, 0, 0)
    assert lake.spark.table(get_name(customers)).inputFiles() == files
    assert read_feed(customers, result.version) == []
    assert not state.is_due(get_context(customers).log)
    put(customers, k1="a2", k2=None, k3="c", k5="e")
    assert summarize(customers.publish()) == ("incremental", 1, 1, 1)
    assert read_published(customers) == [(1, "a2"), (3, "c"), (4, "d"), (5, "e")]


@pytest.mark.long
def test_follows_a_restore_and_a_rebuild(lake):
    customers = create_published(lake)
    bad = put(customers, k1="bad", k2=None, k5="bad")
    customers.publish()
    customers.restore(bad.version - 1, publish=False)
    assert summarize(customers.publish()) == ("compare", 1, 1, 1)
    assert read_published(customers) == [(1, "a"), (2, "b"), (3, "c"), (4, "d")]
    customers.merge(rebuild=True)
    assert summarize(customers.publish()) == ("compare", 0, 0, 0)


@pytest.mark.long
def test_publishes_a_delete_whose_tombstone_has_expired(lake, clock, tmp_path):
    customers = create_published(lake)
    put(customers, k1=None)
    for _ in range(2):
        clock.tick(8 * DAY)
        customers.clean(force=True)
    assert customers.status().tombstones == 0
    copy = Lake(lake.spark, str(shutil.copytree(lake.root, tmp_path / "copy")), clock=clock).topic("customers")
    assert summarize(customers.publish()) == ("incremental", 0, 0, 1)
    put(copy, k5="e")
    assert summarize(copy.publish()) == ("compare", 1, 0, 1)


@pytest.mark.long
def test_recovers_after_both_histories_have_expired(lake):
    customers = create_published(lake)
    put(customers, k1="a2")
    lake.spark.sql(f"COMMENT ON TABLE {get_name(customers)} IS 'Customers'")
    for name in ("silver", "published"):
        folder = Path(lake.root, "customers", name, "_delta_log")
        DeltaTable(folder.parent).create_checkpoint()
        for commit in sorted(folder.glob("*.json"))[:-1]:
            commit.unlink()
    assert summarize(customers.publish()) == ("compare", 0, 1, 0)


@pytest.mark.long
def test_follows_new_columns_and_wider_types(lake):
    customers = create_customers(lake, value="visits INT, tags MAP<STRING, INT>")
    Lake(lake.root).topic("customers").append(
        [{"id": 1, "visits": 1, "tags": {"a": 1, "b": 2}}, {"id": 2, "visits": 2, "tags": None}]
    )
    customers.merge()
    path = customers.publish().table
    lake.spark.sql(f"ALTER TABLE {get_name(customers)} ALTER COLUMN visits COMMENT 'per year'")
    customers.configure(value="visits INT, tags MAP<STRING, INT>, city STRING")
    Lake(lake.root).topic("customers").append(
        [{"id": 1, "visits": 1, "tags": {"b": 2, "a": 1}, "city": None}, {"id": 2, "visits": 2, "city": "Oslo"}]
    )
    customers.merge()
    assert summarize(customers.publish()) == ("incremental", 0, 1, 0)

    customers.configure(value="visits BIGINT, tags MAP<STRING, INT>, city STRING")
    assert customers.publish().method == "rewrite"
    schema = lake.spark.table(get_name(customers)).schema
    assert schema.simpleString() == "struct<id:bigint,visits:bigint,tags:map<string,int>,city:string>"
    assert schema["visits"].metadata["comment"] == "per year"
    assert read_published(customers) == [(1, 1, {"a": 1, "b": 2}, None), (2, 2, None, "Oslo")]
    assert DeltaTable(path).protocol().reader_features == ["deletionVectors"]
    assert DeltaTable(path).metadata().configuration["delta.enableChangeDataFeed"] == "true"


@pytest.mark.long
def test_another_writer_is_named_and_overwritten_only_on_request(lake, tmp_path, cli):
    path = tmp_path / "warehouse" / "customers"
    customers = create_customers(lake, str(path))
    put(customers, k1="a", k2="b")
    customers.publish()
    name = get_name(customers)
    lake.spark.sql(f"UPDATE {name} SET email = 'edited' WHERE id = 1")
    lake.spark.sql(f"COMMENT ON TABLE {name} IS 'Customers'")
    refused = cli(f"--root {lake.root} publish customers")
    assert refused.code == 4
    assert "version 2 (UPDATE with Apache-Spark" in " ".join(refused.err.split())
    assert "published table changed" in cli(f"--root {lake.root} status").out
    assert "version 2 (UPDATE" in customers.verify().problems[0]
    assert "1 updated" in run_printed(cli, refused.err, "publish customers --overwrite").out

    lake.spark.sql(f"INSERT INTO {name} VALUES (2, 'b'), (NULL, 'stray')")
    with pytest.raises(Refused, match="WRITE"):
        customers.publish()
    customers.publish(overwrite=True)
    assert read_published(customers) == [(1, "a"), (2, "b")]
    assert sorted(os.listdir(tmp_path)) == ["lake", "warehouse"]


@pytest.mark.long
@pytest.mark.required
def test_only_an_empty_table_is_taken_without_adoption(lake, tmp_path):
    spark, customers = lake.spark, create_customers(lake, False)
    put(customers, k1="a")
    with pytest.raises(InvalidConfig, match="has no published table"):
        customers.publish()
    rows = spark.createDataFrame([("theirs", 7)], "email STRING, id BIGINT")
    rows.write.format("delta").save(str(tmp_path / "full"))
    rows.write.parquet(str(tmp_path / "parquet"))
    for place, problem in [("full", "has rows that lakelog did not publish"), ("parquet", "is not a Delta table")]:
        customers.configure({"publish.table": str(tmp_path / place)})
        with pytest.raises(Refused, match=problem):
            customers.publish(overwrite=True)
        assert spark.read.parquet(str(tmp_path / place)).collect() == rows.collect()
    for place in ("", "lake", "lake/customers", "lake/customers/silver", "lake/_lakelog/runs"):
        with pytest.raises(InvalidConfig, match="cannot be published to"):
            customers.configure({"publish.table": str(tmp_path / place)})

    empty = str(tmp_path / "empty")
    spark.sql(f"CREATE TABLE delta.`{empty}` (email STRING NOT NULL, id BIGINT) USING delta PARTITIONED BY (email)")
    customers.configure({"publish.table": empty})
    customers.publish()
    put(customers, k1="a2", k2="b")
    customers.publish()
    assert read_published(customers) == [("a2", 1), ("b", 2)]
    Lake(lake.root).topic("customers").append([{"id": 3, "email": None}])
    customers.merge()
    with pytest.raises(Refused, match="rejects the rows: NOT NULL"):
        customers.publish()
    with pytest.raises(Refused, match="published table of the topic customers"):
        create_customers(lake, empty, name="rival").publish(overwrite=True)


@pytest.mark.long
@pytest.mark.required
def test_a_key_in_two_partitions(lake):
    customers = create_customers(lake, partitions=2)

    def write(partition, email):
        record = {"key": {"id": 1}, "value": email and {"email": email}, "tombstone": not email}
        Lake(lake.root).topic("customers").append([{**record, "partition": partition}])
        customers.merge()

    write(0, "old")
    customers.publish()
    write(1, "new")
    with pytest.raises(Refused, match="live in partitions 0 and 1"):
        customers.publish()
    write(0, None)
    customers.publish()
    write(0, None)
    customers.publish()
    assert read_published(customers) == [(1, "new")]


@pytest.mark.long
def test_a_publish_that_is_overtaken_corrects_itself(lake, monkeypatch):
    customers = create_published(lake)
    put(customers, k1="older")

    def overtake():
        put(customers, k1="newer")
        customers.publish()

    run_before_first_call(monkeypatch, writing, "_merge", overtake)
    customers.publish()
    assert read_published(customers)[0] == (1, "newer")
    assert not state.is_due(get_context(customers).log)


@pytest.mark.long
def test_topic_without_live_rows_is_published(lake):
    customers = lake.create_topic("customers", key="id INT", value="name STRING", settings={"publish.table": True})
    customers.append({"key": {"id": 1}, "tombstone": True})
    customers.merge()
    assert summarize(customers.publish()) == ("rewrite", 0, 0, 0)
    assert customers.status().published.state == "current" and customers.publish().version is None
