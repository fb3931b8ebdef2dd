"""A project that release 0.5.0 set up, ran, restored and reverted (see write_release_1167e8dd.py) continues."""

from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from tests.compatibility.upgrading import open_upgraded
from tests.compatibility.write_release_5fa898eb import write_changes
from tests.compatibility.write_release_1167e8dd import write_dump
from tests.tables import unpack_lake

ARCHIVE = Path(__file__).parent.parent / "data" / "release-1167e8dd.tar.gz"
ORDERS = {1: "paid", 3: "new"}
STOCK = {1: 10, 2: 21, 3: 30, 5: 50}


@pytest.fixture
def folder(tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    return tmp_path


def read_published(folder, topic, column):
    rows = DeltaTable(folder / "lake" / topic / "published").to_pyarrow_table().to_pylist()
    return {row["id"]: row[column] for row in rows}


def test_opens_without_spark(folder, clock):
    lake = Lake(str(folder / "lake"), clock=clock)
    orders = lake.topic("orders")
    assert {row["id"]: row["status"] for row in orders.latest().collect()} == ORDERS
    assert [lake.topic(name).status().published.state for name in lake.topics()] == ["current", "current"]
    assert {"merge", "restore", "revert"} <= {version.operation for version in orders.versions()}


@pytest.mark.long
def test_run_continues_without_what_was_undone(spark, folder, clock):
    write_changes(folder, "5.csv", "2,late,2,U", "5,new,1,I")
    open_upgraded(spark, folder / "lake", clock=clock).run(folder / "lakelog.toml", topic="orders")
    assert read_published(folder, "orders", "status") == {**ORDERS, 5: "new"}


@pytest.mark.long
def test_its_loads_can_be_reverted(spark, folder, clock):
    lake = open_upgraded(spark, folder / "lake", clock=clock)
    lake.topic("orders").revert("4.csv", publish=True)
    lake.topic("stock").revert("stock_2023-11-02.csv", publish=True)
    assert read_published(folder, "stock", "qty") == STOCK

    write_dump(folder, 4, {**STOCK, 6: 60})
    lake.run(folder / "lakelog.toml")
    assert read_published(folder, "orders", "status") == {1: "new", 2: "new", 3: "new"}
    assert read_published(folder, "stock", "qty") == {**STOCK, 6: 60}
