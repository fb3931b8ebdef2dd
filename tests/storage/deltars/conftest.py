"""These tests compare the two engines, so a lake with a session reads its metadata through Spark."""

import pytest
from pyspark.sql import SparkSession

from lakelog import Lake
from lakelog.storage.local_tables import READER_VARIABLE
from tests.conftest import NOON
from tests.storage.deltars.topics import AT


@pytest.fixture(autouse=True)
def spark_reader(monkeypatch):
    monkeypatch.setenv(READER_VARIABLE, "spark")


@pytest.fixture(scope="module")
def root(spark: SparkSession, tmp_path_factory: pytest.TempPathFactory) -> str:
    """A lake with one topic: two live keys, a deleted key and an unmerged record."""
    folder = str(tmp_path_factory.mktemp("native") / "lake")
    orders = Lake(spark, folder, clock=lambda: NOON).create_topic(
        "orders", key="id INT", value="price DECIMAL(5,2), at TIMESTAMP", partitions=2
    )
    orders.append(
        [{"key": {"id": n}, "value": {"price": "1.50", "at": AT}, "partition": n % 2} for n in range(3)]
        + [{"key": {"id": 2}, "tombstone": True, "partition": 0}]
    )
    orders.merge()
    orders.snapshot("first", keep="9000 days")
    orders.commit("readers", orders.position())
    orders.append([{"key": {"id": 9}, "headers": [["seq", 1]], "value": None, "tombstone": True, "partition": 1}])
    return folder
