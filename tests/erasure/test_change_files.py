"""The change file of an erasure has no erased value, and every reader of the feed still gets the delete."""

import datetime
import decimal
import sys

import pyarrow
import pytest
from deltalake import DeltaTable
from pyarrow import parquet

from lakelog.api.binding.access import get_context
from lakelog.erasure.change_files import ERASURE_TAG, strip_parquet, strip_values
from lakelog.model.names import TableRef
from lakelog.sources.append import append_from
from lakelog.sources.configured import parse_source
from lakelog.storage.statement import override_conf
from tests.erasure.people import find_files_with
from tests.publishing.tables import read_published


def test_a_stripped_file_keeps_its_size_and_fills_required_columns():
    noon = datetime.datetime(2020, 1, 1, 12, tzinfo=datetime.UTC)
    values = {
        "id": 7,
        "at": noon,
        "mail": "secret",
        "name": "secret",
        "sum": decimal.Decimal("1.5"),
        "tags": ["secret"],
    }
    sink = pyarrow.BufferOutputStream()
    parquet.write_table(pyarrow.Table.from_pylist([values]), sink, use_deprecated_int96_timestamps=True)
    original = sink.getvalue().to_pybytes()

    stripped = strip_parquet(original, {"id", "at"}, {"name", "sum", "tags"})
    assert len(stripped) == len(original) and b"secret" not in stripped
    rows = parquet.read_table(pyarrow.BufferReader(stripped)).to_pylist()
    assert rows == [{"id": 7, "at": noon, "name": "", "sum": 0, "tags": []}]
    assert strip_parquet(stripped, {"id", "at"}, {"name", "sum", "tags"}) == stripped


@pytest.mark.long
@pytest.mark.required
def test_values_are_stripped_on_a_cluster_without_delta_rs(lake, monkeypatch):
    table = f"{lake.root}/people"
    lake.spark.sql(
        f"CREATE TABLE delta.`{table}` (id INT, mail STRING) USING delta"
        " TBLPROPERTIES (delta.enableChangeDataFeed = true, delta.columnMapping.mode = 'name')"
    )
    lake.spark.sql(f"INSERT INTO delta.`{table}` SELECT /*+ COALESCE(1) */ * FROM VALUES (1, 'one'), (2, 'secret')")
    with override_conf(lake.spark, {"spark.databricks.delta.commitInfo.userMetadata": ERASURE_TAG}):
        lake.spark.sql(f"DELETE FROM delta.`{table}` WHERE id = 2")
    monkeypatch.setitem(sys.modules, "deltalake", None)

    strip_values(lake.spark, TableRef(path=table), ["id"])

    feed = lake.spark.read.format("delta").options(readChangeFeed=True, startingVersion=2).load(table)
    assert feed.select("id", "mail", "_change_type").collect() == [(2, None, "delete")]


@pytest.mark.long
def test_readers_of_the_feed_get_the_key_and_a_filtering_topic_loses_the_row(lake):
    settings = {"publish.table": True, "publish.history.table": True}
    people = lake.create_topic("people", key="id INT", value="mail STRING, rev INT", order_by="rev", settings=settings)
    people.append([{"id": 1, "mail": "one", "rev": 1}, {"id": 2, "mail": "secret", "rev": 3}])
    people.merge()
    people.publish()
    table = f"{lake.root}/people/published"
    follower = lake.create_topic(
        "follower", key="mail STRING", value="id INT, rev INT", settings={"publish.table": True}
    )
    source = parse_source({"table": table, "removed_rows": "delete", "where": "mail != 'none'"}, "source", "/")
    append_from(get_context(follower), [source])

    people.erase(2)
    assert not [file for file in find_files_with(f"{lake.root}/people", "secret") if "_change_data" in file]
    feed = lake.spark.read.format("delta").options(readChangeFeed=True, startingVersion=0).load(table)
    assert feed.filter("_change_type = 'delete'").select("id", "mail", "rev").collect() == [(2, None, 3)]
    changes = pyarrow.table(DeltaTable(table).load_cdf(starting_version=0).read_all()).to_pylist()
    assert [(row["id"], row["mail"]) for row in changes if row["_change_type"] == "delete"] == [(2, None)]

    append_from(get_context(follower), [source])
    follower.merge()
    follower.publish()
    assert read_published(follower) == [("one", 1, 1)]
