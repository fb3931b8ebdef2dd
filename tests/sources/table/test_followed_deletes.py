"""A delete in a table of current rows reaches the topics that read it, or stops them."""

import pytest

from lakelog import InvalidRequest
from tests.sources.table.bronze import FEED

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]


def double(rows):
    return rows.withColumn("qty", rows["qty"] * 2)


def declare(**sources):
    section = {"key": "id INT", "value": "qty INT", "settings": {"publish.table": True}}
    return {"topics": {name: {**section, "sources": [source]} for name, source in sources.items()}}


def read_published(lake, topic):
    return dict(lake.spark.read.format("delta").load(f"{lake.root}/{topic}/published").collect())


def test_an_erasure_reaches_the_topics_that_read_the_published_table(lake, tmp_path):
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "d1.csv").write_text("id,qty\n1,10\n2,20\n")
    config = declare(
        orders=str(tmp_path / "in"),
        large={"topic": "orders", "delete_when": "qty < 10"},
        doubled={"topic": "orders", "transform": double},
    )
    lake.apply(config)
    lake.run(config, parallel=1)
    lake.topic("orders").erase(2)
    lake.run(config, parallel=1)
    assert [read_published(lake, name) for name in ("large", "doubled")] == [{1: 10}, {1: 20}]


def test_a_transform_stops_at_a_delete_once_its_table_has_had_an_update(lake, tmp_path):
    table = f"delta.`{tmp_path}/raw`"
    rows = "SELECT int(id) AS id, 1 AS qty FROM range(1, 4)"
    lake.spark.sql(f"CREATE TABLE {table} USING delta TBLPROPERTIES ({FEED}) AS {rows}")
    config = lake.init("t", str(tmp_path / "raw"), key_columns="id", order_by="none", transform=double)
    lake.run(config)
    # The first removal looks like the trimming of events.
    for statement in ("DELETE FROM {} WHERE id = 1", "UPDATE {} SET qty = 2 WHERE id = 2"):
        lake.spark.sql(statement.format(table))
        lake.run(config)
    lake.spark.sql(f"DELETE FROM {table} WHERE id = 3")
    with pytest.raises(InvalidRequest, match="Version 3 .* deleted rows.*removed_rows ?= ?.delete"):
        lake.run(config)
    assert read_published(lake, "t") == {1: 2, 2: 4, 3: 2}
    config["topics"]["t"]["sources"][0]["removed_rows"] = "delete"
    lake.run(config)
    assert read_published(lake, "t") == {1: 2, 2: 4}
