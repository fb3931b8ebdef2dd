"""A Delta source with updates and deletes gives a latest table equal to the source."""

import dataclasses
import shutil

import pytest

from lakelog import InvalidRequest, Refused
from lakelog.api.binding.access import get_context
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.sources.append import append_from
from lakelog.sources.configured import TableSource, parse_sources
from lakelog.sources.table.changes import RemovedKeys, build_records
from lakelog.storage.change_feed import Changes

FEED = "TBLPROPERTIES (delta.enableChangeDataFeed = true)"
ITEMS = "SELECT * FROM VALUES (1L, 'bolt'), (2L, 'nut'), (3L, 'pin') AS t(id, item)"


def create_table(spark, path, query=ITEMS, properties=FEED):
    spark.sql(f"CREATE TABLE delta.`{path}` USING delta {properties} AS {query}")
    return f"delta.`{path}`"


def replicate(topic, source, columns=("id", "item")):
    append_from(get_context(topic), [source])
    topic.merge()
    return sorted(map(tuple, topic.latest().select(*columns).collect()))


@pytest.mark.long
def test_merge_with_insert_update_and_delete(lake, spark, tmp_path):
    table, source = create_table(spark, tmp_path / "src"), TableSource(str(tmp_path / "src"), starting_version=0)
    topic = lake.create_topic("items", key="id BIGINT", value="item STRING")
    spark.sql(
        f"MERGE INTO {table} t USING (VALUES (1, 'bolt-v2'), (2, NULL), (4, 'cog') AS v(id, item)) s ON t.id = s.id"
        " WHEN MATCHED AND s.item IS NULL THEN DELETE WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
    )
    assert replicate(topic, source) == [(1, "bolt-v2"), (3, "pin"), (4, "cog")]
    assert topic.ends() == {0: 6}, "an update is one record"


def test_tombstones_only_for_keys_that_left_the_table(spark):
    def frame(rows):
        return spark.sql(f"SELECT * FROM VALUES {rows} AS t(id, region, note)")

    removed = frame(
        "('1', 'eu', 'deleted'), ('2', 'eu', 'updated'), ('3', 'eu', 'key changed'), ('4', 'eu', 'left the filter'),"
        " ('5', 'us', 'never selected'), ('6', 'eu', 'older event'), ('07', 'eu', 'same key after the cast')"
    )
    added = frame("('2', 'eu', ''), ('30', 'eu', ''), ('4', 'us', ''), ('7', 'eu', '')")
    table = added.union(frame("('6', 'eu', 'newer event'), ('1', 'us', 'not selected')"))
    types = Types(spark.range(0).schema, removed.select("note").schema)
    mapping = RowMapping.of(select=["*", "CAST(id AS BIGINT) AS id"], where="region = 'eu'")
    changes = Changes(removed, added)
    rows = build_records(changes, RemovedKeys(changes, table, types, mapping).tombstones).collect()
    assert sorted(row.note for row in rows if row._tombstone) == ["deleted", "key changed", "left the filter"]
    assert [row.id for row in rows if not row._tombstone] == ["2", "30", "4", "7"]
    with pytest.raises(InvalidRequest, match="A mapping expression failed on a row"):
        _ = RemovedKeys(Changes(frame("('x', 'eu', '')"), added), table, types, mapping).tombstones


@pytest.mark.long
def test_key_update_overwrite_and_restore_under_column_ordering(lake, spark, tmp_path):
    query = "SELECT id AS code, 'a' AS item, 1 AS revision FROM range(4)"
    properties = "TBLPROPERTIES (delta.enableChangeDataFeed = true, delta.enableDeletionVectors = true)"
    table = create_table(spark, tmp_path / "src", query, properties)
    settings = {"table": "./src", "starting_version": 0, "select": "code AS id, item, revision", "where": "item <> 'x'"}
    (source,) = parse_sources([settings], where="sources", folder=tmp_path)
    config = {"compaction.strategy": "column", "compaction.strategy.column": "revision"}
    topic = lake.create_topic("items", key="id BIGINT", value="item STRING, revision INT", settings=config)
    spark.sql(f"UPDATE {table} SET code = code + 1, item = IF(code = 2, 'x', 'b')")
    spark.sql(f"DELETE FROM {table} WHERE code = 4")
    assert replicate(topic, source) == [(1, "b"), (2, "b")]
    spark.sql(f"INSERT OVERWRITE {table} VALUES (2, 'c', 1), (9, 'c', 1)")
    assert replicate(topic, source) == [(2, "c"), (9, "c")]
    spark.sql(f"RESTORE TABLE {table} TO VERSION AS OF 2")
    with pytest.raises(InvalidRequest, match=r"restored to version 2.*revert\('[^']*src@v3'"):
        append_from(get_context(topic), [source])
    topic.revert("src@v3")
    assert replicate(topic, source) == [(1, "b"), (2, "b")]
    assert append_from(get_context(topic), [source])[0].batches == []


@pytest.mark.long
def test_missing_feed_is_rejected_and_the_advice_works(lake, spark, tmp_path):
    table = create_table(spark, tmp_path / "src", properties="")
    source = TableSource(str(tmp_path / "src"), starting_version=0)
    topic = lake.create_topic("items", key="id BIGINT", value="item STRING, color STRING")
    spark.sql(f"DELETE FROM {table} WHERE id = 2")
    with pytest.raises(Refused, match="version 1 .*DELETE.*reload_without_feed = true") as error:
        append_from(get_context(topic), [source])
    assert (error.value.name, error.value.details["taken"]["position"]) == ("SOURCE_REWRITTEN", 0)

    spark.sql(str(error.value).rpartition(", run ")[2].rstrip("."))
    spark.sql(f"ALTER TABLE {table} ADD COLUMN color STRING")
    spark.sql(f"UPDATE {table} SET item = 'bolt-v2' WHERE id = 1")
    assert replicate(topic, dataclasses.replace(source, reload_without_feed=True)) == [(1, "bolt-v2"), (3, "pin")]

    spark.sql(f"UPDATE {table} SET item = 'lost'")
    shutil.rmtree(tmp_path / "src" / "_change_data")
    with pytest.raises(Refused, match="version 5 .* expired.*new topic") as error:
        append_from(get_context(topic), [source])
    assert error.value.name == "SOURCE_EXPIRED"


@pytest.mark.long
@pytest.mark.parametrize("select", [None, "key, lower(value) AS value"])
def test_catalog_table_of_records(lake, spark, tmp_path, select):
    spark.sql(
        f"CREATE TABLE default.feed USING delta LOCATION '{tmp_path}/src' {FEED}"
        " AS SELECT * FROM VALUES ('a', 'x'), ('b', 'y') AS t(key, value)"
    )
    try:
        spark.sql("DELETE FROM default.feed WHERE key = 'a'")
        source = TableSource("default.feed", starting_version=0, removed_rows="delete", mapping=RowMapping.of(select))
        topic = lake.create_topic("items", key="STRING", value="STRING")
        assert replicate(topic, source, ("key", "value")) == [("b", "y")]
    finally:
        spark.sql("DROP TABLE default.feed")


@pytest.mark.long
def test_update_that_keeps_every_key_deletes_none(lake, spark, tmp_path):
    table = create_table(spark, tmp_path / "src")
    topic = lake.create_topic("items", key="id BIGINT", value="item STRING")
    spark.sql(f"UPDATE {table} SET id = 3 - id WHERE id < 3")
    assert replicate(topic, TableSource(str(tmp_path / "src"), starting_version=0)) == [
        (1, "nut"),
        (2, "bolt"),
        (3, "pin"),
    ]
    assert topic.ends() == {0: 5}
