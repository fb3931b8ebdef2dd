"""A lake written by release 5fa898eb (see write_release_5fa898eb.py) opens complete, and its publishing continues."""

from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from tests.compatibility.release_8a4dbb1 import pairs
from tests.compatibility.upgrading import open_upgraded
from tests.compatibility.write_release_5fa898eb import write_changes
from tests.tables import unpack_lake

ARCHIVE = Path(__file__).parent.parent / "data" / "release-5fa898eb.tar.gz"
PUBLISHED = {1: "paid", 3: "new", 4: "new"}


@pytest.fixture
def folder(tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    return tmp_path


def read_published(spark, folder, topic):
    return spark.read.format("delta").load(str(folder / "lake" / topic / "published"))


def test_opens_without_spark(folder, clock):
    lake = Lake(str(folder / "lake"), clock=clock)
    orders = lake.topic("orders")
    assert pairs(orders.latest()) == {**PUBLISHED, 3: "paid"}
    published = orders.status().published
    assert published.state == "behind"
    assert published.unpublished_records == 1
    assert lake.topic("people").status().published.state == "current"


@pytest.mark.long
def test_run_continues(spark, folder, clock):
    """The reverted file stays out, and the published table is updated in place."""
    table = str(folder / "lake" / "orders" / "published")
    table_id = DeltaTable(table).metadata().id
    write_changes(folder, "4.csv", "2,late,2,U", "5,new,1,I")
    (run,) = open_upgraded(spark, folder / "lake", clock=clock).run(folder / "lakelog.toml")
    assert run.error is None
    assert pairs(read_published(spark, folder, "orders")) == {**PUBLISHED, 3: "paid", 5: "new"}
    assert DeltaTable(table).metadata().id == table_id


@pytest.mark.long
def test_adopted_table_continues(spark, folder, clock):
    people = open_upgraded(spark, folder / "lake", clock=clock).topic("people")
    people.append([{"id": 2, "name": "Max", "country": "fr"}])
    people.merge()
    people.publish()
    assert pairs(read_published(spark, folder, "people"), value="country") == {1: "uk", 2: "fr"}
    assert people.verify().problems == []
