"""A lake written by release 13ed25d (see write_format_2.py) opens complete and accepts writes."""

import pytest

from lakelog import Lake
from tests.compatibility.format_2 import ARCHIVE
from tests.compatibility.write_format_2 import order
from tests.tables import unpack_lake

AT_SNAPSHOT = {0: "new", 1: "shipped", 3: "new"}


@pytest.fixture
def root(tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    return str(tmp_path / "lake")


def statuses(rows):
    return {row["id"]: row["status"] for row in rows.collect()}


def test_opens_without_spark(root, clock):
    orders = Lake(root, clock=clock).topic("orders")
    status = orders.status()
    assert (status.records, status.live, status.tombstones, status.unmerged_records, status.epoch) == (5, 3, 1, 1, 1)
    assert statuses(orders.latest()) == statuses(orders.latest(at="good")) == AT_SNAPSHOT
    assert [(group.group, group.records) for group in orders.lag().groups] == [("billing", 1)]


def test_accepts_writes(spark, root, clock):
    lake = Lake(spark, root, clock=clock)
    lake.upgrade()
    orders = lake.topic("orders")
    assert [row["value"]["status"] for row in orders.quarantined().collect()] == ["wrong"]
    assert orders.append([order(4, "unmerged", 1)], token="last").repeated
    assert orders.append([order(3, "paid", 2), order(2, "late", 1)]).offsets == {0: (4, 5), 1: (4, 5)}
    orders.merge()
    assert statuses(orders.latest()) == {**AT_SNAPSHOT, 3: "paid", 4: "unmerged"}
    orders.restore("good")
    assert statuses(orders.latest()) == AT_SNAPSHOT
    assert orders.verify().problems == []
