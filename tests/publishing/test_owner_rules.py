"""A published table keeps its owner's layout, and its constraints name the row that they reject."""

import itertools

import pytest
from deltalake import DeltaTable

from lakelog import Refused
from lakelog.api.binding.access import get_context
from lakelog.maintenance import facts, small_files
from lakelog.maintenance.keyed_tables import PublishedTable
from lakelog.publishing import target
from lakelog.storage import history
from tests.printed import run_printed
from tests.publishing.tables import create_customers, create_published, get_name, put, read_published

ORDERS = "SELECT id, int(id % 30) AS day, md5(string(id)) AS note FROM range(0, 9000, 1, 2)"


def restore_layout(topic, table):
    published = PublishedTable(get_context(topic).log, table)
    return published.sort(published.find_z_order(None))


def count_files(path):
    return len(DeltaTable(path).file_uris())


def is_ordered_by_day(path):
    """Return whether neighboring files share at most one day. A Z-order ends its files at sampled rows."""
    files = DeltaTable(path).get_add_actions(flatten=True)
    spans = sorted(zip(files["min.day"].to_pylist(), files["max.day"].to_pylist(), strict=True))
    return all(high <= low for (_, high), (low, _) in itertools.pairwise(spans))


@pytest.mark.long
def test_maintenance_repeats_a_z_order_once_files_have_changed(lake, spark, tmp_path):
    path = str(tmp_path / "orders")
    topic = create_customers(lake, path, value="day INT, note STRING", publish_layout="keep")
    table = target.locate(get_context(topic).log)
    spark.sql(ORDERS).write.format("delta").save(path)
    history.optimize(spark, table, z_order=["day"], conf={history.MAX_FILE_SIZE: "70000"})
    by_owner = count_files(path)
    assert is_ordered_by_day(path) and by_owner > 1
    assert restore_layout(topic, table).removed == 0
    spark.sql(ORDERS).write.format("delta").mode("overwrite").save(path)
    assert not is_ordered_by_day(path) and count_files(path) == 2
    restore_layout(topic, table)
    # Delta chooses the number of files by the bytes that it reads, and these were compressed less.
    assert is_ordered_by_day(path) and by_owner <= count_files(path) <= 2 * by_owner


@pytest.mark.long
def test_an_adopted_table_keeps_its_layout(lake, spark, tmp_path, monkeypatch):
    path = str(tmp_path / "orders")
    spark.sql(ORDERS).repartitionByRange(4, "day").write.format("delta").save(path)
    lake.adopt("orders", path, key_columns="id")
    topic = lake.topic("orders")
    topic.maintain()
    assert is_ordered_by_day(path) and count_files(path) == 4

    history.optimize(
        spark, target.locate(get_context(topic).log), z_order=["day"], conf={history.MAX_FILE_SIZE: "70000"}
    )
    files = count_files(path)
    topic.append(spark.sql(ORDERS).filter("id < 30").selectExpr("id", "day", "'new' AS note"))
    topic.merge()
    assert topic.publish().updated == 30
    topic.maintain()
    assert is_ordered_by_day(path) and count_files(path) == files
    assert topic.publish().version is None

    monkeypatch.setattr(facts, "RECENT_COMMITS", 1)
    monkeypatch.setattr(small_files, "MIN_SMALL_FILES", 3)
    monkeypatch.setattr(small_files, "MIN_LIMIT", 0)
    for number in range(3):
        spark.sql(ORDERS).filter(f"id = {number}").coalesce(1).write.format("delta").mode("append").save(path)
    assert topic.maintain().files["published"] == (3, 1), "only the tiny files are combined"


@pytest.mark.long
def test_a_constraint_names_the_key_and_the_load(lake, spark):
    customers = create_published(lake)
    spark.sql(f"ALTER TABLE {get_name(customers)} ADD CONSTRAINT short CHECK (length(email) < 3)")
    put(customers, k1="ok", k2="long", k5="longer")
    load = customers.loads()[0].id
    with pytest.raises(
        Refused, match=rf'short \(.*\) is violated by the key {{"id":2}}, from the load {load}'
    ) as caught:
        customers.publish()
    assert caught.value.details["count"] == 2


@pytest.mark.long
def test_the_printed_revert_removes_only_the_rejected_file(lake, spark, cli, tmp_path):
    customers = create_published(lake)
    spark.sql(f"ALTER TABLE {get_name(customers)} ADD CONSTRAINT short CHECK (length(email) < 3)")
    (tmp_path / "1.csv").write_text("id,email\n1,ok\n")
    (tmp_path / "2.csv").write_text("id,email\n2,long\n")
    customers.append([str(tmp_path / "1.csv"), str(tmp_path / "2.csv")])
    customers.merge()
    run_printed(cli, cli(f"--root {lake.root} publish customers").err, "revert")
    customers.publish()
    assert read_published(customers) == [(1, "ok"), (2, "b"), (3, "c"), (4, "d")]
