"""A lake written by release 8a4dbb1 (see write_release_8a4dbb1.py) opens complete, and its sources continue."""

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from tests.compatibility.release_8a4dbb1 import ARCHIVE, FIRST, list_sources, pairs
from tests.compatibility.upgrading import open_upgraded
from tests.compatibility.write_release_8a4dbb1 import change, write_file
from tests.tables import unpack_lake

MERGED = {number: status for number, status in {**FIRST, 1: "paid"}.items() if number != 2}
SHOP = {1: "paid", 3: "paid", 4: "snapshot"}


@pytest.fixture
def folder(tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    return tmp_path


def load(folder, topic):
    loaded = append_from(get_context(topic), list_sources(folder, topic))
    topic.merge()
    return loaded


def test_opens_without_spark(folder, clock):
    assert list((folder / "lake" / "orders" / "silver").glob("deletion_vector_*"))
    lake = Lake(str(folder / "lake"), clock=clock)
    orders, prices, shop = map(lake.topic, ("orders", "prices", "shop"))
    assert pairs(orders.latest()) == MERGED
    assert pairs(orders.latest(at="first")) == FIRST
    assert pairs(orders.latest(fresh=True)) == {**MERGED, 3: "paid"}
    history = orders.history({"id": 1}, fresh=True, ordered=True)
    assert [row["status"] for row in history.collect()] == ["new", "packed", "paid"]
    assert pairs(prices.latest(), "item", "cents") == {"apple": 9, "pear": 8}
    assert sorted((row["item"], row["cents"]) for row in prices.history().collect()) == [
        ("apple", 8),
        ("apple", 9),
        ("pear", 8),
        ("plum", 8),
    ]
    assert pairs(shop.latest()) == pairs(shop.latest(fresh=True)) == SHOP
    for topic in (orders, prices, shop):
        assert {source.find_backlog(get_context(topic)).items for source in list_sources(folder, topic)} == {0}


@pytest.mark.long
def test_sources_quarantine_and_snapshots_continue(spark, folder, clock):
    orders = open_upgraded(spark, folder / "lake", clock=clock).topic("orders")
    assert orders.quarantined().count() == 2
    assert orders.append([{"id": 3, "status": "again", "revision": 9}], token="t").repeated
    write_file(folder / "orders" / "3.csv", "id,status,revision", "2,late,1", "4,paid,2")
    spark.sql(f"INSERT INTO delta.`{folder / 'raw'}` VALUES (21, 'raw', 1)")
    assert [(result.records, result.known) for result in load(folder, orders)] == [(2, 2), (1, 0)]
    expected = {**MERGED, 3: "paid", 4: "paid", 21: "raw"}
    assert pairs(orders.latest()) == expected
    orders.requeue(key={"id": 9}, fix={"status": "'fixed'"})
    orders.merge()
    assert pairs(orders.latest()) == {**expected, 9: "fixed"}
    orders.resume(accept=orders.restore("first").accept)
    assert pairs(orders.latest()) == FIRST
    assert [result.files for result in load(folder, orders)] == [2, 1]
    assert pairs(orders.latest()) == {**MERGED, 4: "paid", 21: "raw"}
    assert orders.verify().problems == []


@pytest.mark.long
def test_dumps_continue(spark, folder, clock):
    prices = open_upgraded(spark, folder / "lake", clock=clock).topic("prices")
    write_file(folder / "prices" / "dump10.csv", "item,cents", "apple,10", "pear,8", "fig,10")
    (loaded,) = load(folder, prices)
    assert (loaded.files, loaded.known, loaded.warnings) == (1, 2, {})
    assert pairs(prices.latest(), "item", "cents") == {"apple": 10, "pear": 8, "fig": 10}
    assert prices.verify().problems == []


@pytest.mark.long
def test_change_stream_continues(spark, folder, clock):
    """Redelivered changes lose to stored ones, and later changes win."""
    shop = open_upgraded(spark, folder / "lake", clock=clock).topic("shop")
    write_file(
        folder / "shop" / "2.ndjson",
        change("u", 3, "older", 1450, 1400),
        change("u", 2, "older", 1250, 1200),
        change("u", 1, "shipped", 1700, 1600),
        change("d", 4, "snapshot", 1900, 1800),
        change("c", 5, "new", 2100, 2000),
    )
    load(folder, shop)
    assert pairs(shop.latest()) == {1: "shipped", 3: "paid", 5: "new"}
    assert shop.verify().problems == []
