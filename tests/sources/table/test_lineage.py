"""A table stays the same source under a new id or another name, as long as it keeps its history."""

import shutil
from dataclasses import replace

import pytest

from lakelog import Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from lakelog.sources.table.lineage import is_same_table
from lakelog.sources.table.position import read_last_entry
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.table.bronze import FEED
from tests.sources.table.writers import ForeignTable, create_topic, load

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]


def replace_table(spark, source, rows):
    """Replace the table as a nightly job does, and return its details."""
    query = f"SELECT id, qty, 1 AS day FROM VALUES {rows} AS t(id, qty)"
    spark.sql(f"CREATE OR REPLACE TABLE {source.ref.sql()} USING delta AS {query}")
    return spark.sql(f"DESCRIBE DETAIL {source.ref.sql()}").first().asDict()


def test_nightly_replacement_in_a_catalog_over_spark_connect(spark):
    with create_schema(spark) as schema, connect_to(spark) as client:
        topic = create_topic(Lake(client, schema))
        source = TableSource(f"{schema}.raw", reload_without_feed=True, removed_rows="delete")
        replace_table(client, source, "(1, 10), (2, 20)")
        append_from(get_context(topic), [source])
        replace_table(client, source, "(2, 21), (3, 30)")
        assert load(topic, source) == {2: 21, 3: 30}
        replace_table(client, source, "(2, 22), (3, 30)")
        assert load(topic, source) == {2: 22, 3: 30}


def test_nightly_replacement_with_a_feed_gains_a_column(lake, spark, tmp_path):
    def rebuild(rows):
        spark.sql(f"CREATE OR REPLACE TABLE delta.`{tmp_path}/raw` USING delta TBLPROPERTIES ({FEED}) AS VALUES {rows}")

    rebuild("(1, 10), (2, 20) AS t(id, qty)")
    config = lake.init("t", tmp_path / "raw", key_columns="id", order_by="none", removed_rows="delete")
    lake.run(config)
    rebuild("(2, 21), (3, 30) AS t(id, qty)")
    rebuild("(2, 21, 'a'), (4, 40, 'b') AS t(id, qty, note)")
    lake.run(config)
    published = spark.table(f"delta.`{lake.root}/t/published`")
    assert sorted(published.select("id", "qty", "note").collect()) == [(2, 21, "a"), (4, 40, "b")]


def test_erased_key_stays_out_when_versions_are_read_again_under_a_new_id(lake, tmp_path):
    topic = create_topic(lake)
    source = TableSource(str(tmp_path / "raw"), starting_version=1, removed_rows="ignore")
    first = replace_table(lake.spark, source, "(0, 0)")
    lake.spark.sql(f"INSERT INTO {source.ref.sql()} VALUES (1, 10, 1), (2, 20, 1)")
    append_from(get_context(topic), [source])
    topic.erase({"id": 1})
    detail = replace_table(lake.spark, source, "(3, 30)")
    assert detail["id"] != first["id"]
    assert load(topic, replace(source, name="again")) == {2: 20, 3: 30}

    of_earlier_release = replace(read_last_entry(get_context(topic), source), more={"to": 1})
    assert is_same_table(lake.spark, source.ref, detail, of_earlier_release)
    assert not is_same_table(lake.spark, source.ref, detail, replace(of_earlier_release, content="another id"))


def test_renamed_source_deletes_missed_keys_and_a_recreated_table_stops(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw")
    table.write({1: 10, 2: 20})
    topic = create_topic(lake)
    source = TableSource(str(table.path), removed_rows="delete")
    append_from(get_context(topic), [source])
    table.delete("id = 1")
    assert load(topic, replace(source, name="again")) == {2: 20}

    shutil.rmtree(table.path)
    for key in range(3):
        table.write({key: 1})
    with pytest.raises(Refused, match="was recreated"):
        append_from(get_context(topic), [source])
