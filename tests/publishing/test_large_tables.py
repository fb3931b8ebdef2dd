"""The plans for a large published table: key order, key ranges, and the keys that a restore or revert changed."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable

from lakelog import Conflict
from lakelog.api.binding.access import get_context
from lakelog.latest import layout
from lakelog.maintenance.keyed_tables import PublishedTable
from lakelog.model import limits
from lakelog.publishing import changes, target
from lakelog.publishing.changes import Changes
from lakelog.storage import tables
from tests.interleaving import run_before_first_call
from tests.publishing.tables import (
    create_customers,
    create_published,
    describe,
    put,
    read_feed,
    read_published,
    summarize,
)
from tests.table_sizes import set_table_size


def list_key_ranges(path):
    files = pyarrow.table(DeltaTable(path).get_add_actions(flatten=True)).to_pylist()
    return sorted((file["min.id"], file["max.id"]) for file in files)


def is_in_key_order(path):
    return all(left[1] < right[0] for left, right in pairwise(list_key_ranges(path)))


@pytest.fixture
def small_files(monkeypatch):
    """Give a table the plans of a large one, and files of about 20 rows."""
    set_table_size(monkeypatch, "large")
    monkeypatch.setattr(layout, "ROW_GROUP_ROWS", 20)
    monkeypatch.setattr(layout, "FILE_ROWS_FACTOR", 0)
    monkeypatch.setattr(layout, "DELETION_VECTOR_FACTOR", 1)


@pytest.mark.long
def test_a_publish_keeps_key_order_and_reads_only_the_files_with_its_keys(lake, small_files):
    customers = create_customers(lake, publish_deletion_vectors=False)
    put(customers, **{f"k{key * 37 % 100}": "old" for key in range(100)})
    path = customers.publish().table
    assert len(list_key_ranges(path)) == 5 and is_in_key_order(path)

    put(customers, **{f"k{key}": "new" for key in range(90, 130)})
    assert summarize(customers.publish()) == ("incremental", 30, 10, 0)
    (commit,) = DeltaTable(path).history(1)
    assert commit["operationMetrics"]["numTargetFilesRemoved"] == "1"
    assert len(list_key_ranges(path)) == 6 and is_in_key_order(path)

    files = pyarrow.table(DeltaTable(path).get_add_actions(flatten=True)).to_pylist()
    (middle,) = [Path(path, file["path"]) for file in files if file["min.id"] <= 50 <= file["max.id"]]
    hidden = middle.rename(middle.with_suffix(".hidden"))
    put(customers, k0="newer", k129=None)
    assert summarize(customers.publish()) == ("incremental", 0, 1, 1)
    hidden.rename(middle)
    expected = {key: "old" if key < 90 else "new" for key in range(129)} | {0: "newer"}
    assert read_published(customers) == sorted(expected.items())


@pytest.mark.long
@pytest.mark.required
def test_a_restore_publishes_the_keys_that_it_changed(lake, monkeypatch):
    customers = create_published(lake)
    bad = put(customers, k1="bad", k2=None, k5="bad")
    customers.publish()
    customers.restore(bad.version - 1, publish=False)
    # This record reuses the offset of the bad one for its key.
    put(customers, k1="good")
    set_table_size(monkeypatch, "large")
    assert summarize(customers.publish()) == ("incremental", 1, 1, 1)
    assert read_published(customers) == [(1, "good"), (2, "b"), (3, "c"), (4, "d")]


@pytest.mark.long
def test_a_restore_that_undoes_a_manual_edit_compares_all_rows(lake, monkeypatch):
    customers = create_published(lake)
    good = customers.status().published.source_version
    set_table_size(monkeypatch, "large")
    lake.spark.sql(f"UPDATE {get_context(customers).log.silver.sql()} SET value.email = 'edited' WHERE key.id = 1")
    assert summarize(customers.publish()) == ("compare", 0, 1, 0)
    customers.restore(good, publish=False)
    assert summarize(customers.publish()) == ("compare", 0, 1, 0)


@pytest.mark.long
def test_many_changes_narrow_a_table_to_little_more_than_their_keys(lake, spark, monkeypatch):
    log = get_context(create_published(lake)).log
    monkeypatch.setattr(changes, "MAX_FILTERED_CHANGES", 10)
    keys = spark.range(0, 10_000, 20).unionAll(spark.sql("SELECT NULL"))
    many = Changes.compute(log, keys.selectExpr("id", "'a' AS email"))
    table = spark.range(20_000).unionAll(spark.sql("SELECT NULL"))
    kept = {row.id for row in many.narrow(log, table, ["id"]).collect()}
    assert many.hashes is None and many.has_null and many.can_broadcast
    assert kept >= {None, *range(0, 10_000, 20)}
    assert len(kept) < 750


@pytest.mark.long
def test_a_few_wide_rows_are_not_broadcast(lake, spark, monkeypatch):
    log = get_context(create_published(lake)).log
    monkeypatch.setattr(limits, "BROADCAST_MAX_BYTES", 1000)
    narrow = spark.range(3).selectExpr("id", "'a' AS email")
    wide = spark.range(3).selectExpr("id", "repeat('a', 400) AS email")
    assert Changes.compute(log, narrow, at_most=3).can_broadcast
    assert not Changes.compute(log, wide, at_most=3).can_broadcast
    monkeypatch.setattr(changes, "MAX_FILTERED_CHANGES", 0)
    assert not Changes.compute(log, wide).can_broadcast
    lists = get_context(lake.create_topic("lists", key="id BIGINT", value="tags ARRAY<INT>")).log
    assert not Changes.compute(lists, spark.range(3).selectExpr("id", "array(1) AS tags")).can_broadcast


@pytest.mark.long
def test_maintenance_restores_key_order_and_changes_no_row(lake, small_files):
    customers = create_customers(lake)
    for first in (0, 1):
        put(customers, **{f"k{key}": "a" for key in range(first, 60, 2)})
        published = customers.publish()
    assert not is_in_key_order(published.table)

    table = target.locate(get_context(customers).log)
    assert PublishedTable(get_context(customers).log, table).sort(None) == (4, 3, True)
    assert PublishedTable(get_context(customers).log, table).sort(None) == (0, 0, False)
    assert is_in_key_order(published.table)
    assert read_published(customers) == [(key, "a") for key in range(60)]
    assert read_feed(customers, published.version + 1) == []
    assert customers.status().published.state == "current"


@pytest.mark.long
def test_sorting_keeps_a_publish_that_overtakes_it(lake, monkeypatch):
    customers = create_published(lake)
    put(customers, k5="e")
    customers.publish()
    put(customers, k1="a2", k2=None, k6="f")
    set_table_size(monkeypatch, "small")
    run_before_first_call(monkeypatch, tables, "replace", customers.publish)
    table = PublishedTable(get_context(customers).log, target.locate(get_context(customers).log))
    with pytest.raises(Conflict, match="another writer committed during the rewrite"):
        table.sort(None)
    assert table.sort(None).is_whole
    assert read_published(customers) == [(1, "a2"), (3, "c"), (4, "d"), (5, "e"), (6, "f")]


@pytest.mark.long
def test_an_adopted_table_with_many_key_types_is_filtered_and_sorted(lake, spark, tmp_path, monkeypatch):
    keys = {
        "`shop name` VARCHAR(60)": r"elt(n + 1, 'O\'Neil', '{Ørsted}', '東京', repeat('long', 10), '', 'a')",
        "day DATE": "date_add(DATE '1960-01-01', 5000 * n)",
        "at TIMESTAMP": "timestamp_micros(1700000000000999 + n)",
        "local TIMESTAMP_NTZ": "TIMESTAMP_NTZ '2020-03-29 02:30:00'",
        "number DECIMAL(38, 0)": "12345678901234567890123BD + n",
        "digest BINARY": "unhex(md5(string(n)))",
        "weight DOUBLE": "n / 3",
    }
    key_columns = ["shop name", "day", "at", "local", "number", "digest", "weight"]
    table = str(tmp_path / "stock")
    name = f"delta.`{table}`"
    spark.sql(
        f"CREATE TABLE {name} ({', '.join(keys)}, qty INT NOT NULL COMMENT 'In stock') USING delta"
        " TBLPROPERTIES ('delta.columnMapping.mode' = 'name', 'delta.enableDeletionVectors' = 'true')"
    )
    spark.sql(f"INSERT INTO {name} SELECT {', '.join(keys.values())}, n FROM (SELECT int(id) AS n FROM range(6))")
    definition = describe(spark, name)
    lake.adopt("stock", table, key_columns=key_columns, settings={"publish.layout": "key"})
    stock = lake.topic("stock")
    stock.append(stock.latest().filter("qty < 5").selectExpr("shop_name", *key_columns[1:], "qty + 10 AS qty"))
    stock.merge()

    set_table_size(monkeypatch, "large")
    assert summarize(stock.publish()) == ("incremental", 0, 5, 0)
    added = PublishedTable(get_context(stock).log, target.locate(get_context(stock).log)).sort(None).added
    assert added == 1
    assert sorted(row.qty for row in spark.table(name).collect()) == [5, 10, 11, 12, 13, 14]
    assert describe(spark, name) == definition
