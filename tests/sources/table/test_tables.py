"""A Delta source without a change data feed: appends are read once each, and other changes are rejected."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from pyspark.sql import SparkSession

from lakelog import InvalidConfig, InvalidRequest, Lake, NotFound, Refused
from lakelog.api.binding.access import get_context
from lakelog.model.results import Taken
from lakelog.sources.append import append_from
from lakelog.sources.configured import DirectorySource, TableSource, parse_sources
from tests.sources.inputs import add, keys
from tests.tables import expire_history


def names(taken: Taken) -> list[list[str]]:
    return [batch.names for batch in taken.batches]


@pytest.mark.long
def test_each_append_is_read_once(lake: Lake, spark: SparkSession, tmp_path: Path) -> None:
    topic, table = lake.create_topic("orders", key="STRING", value="STRING"), str(tmp_path / "raw")
    source = TableSource(table)
    with pytest.raises(NotFound):
        append_from(get_context(topic), [source])
    add(spark, table, "a", "b")
    add(spark, table, "c")
    first = append_from(get_context(topic), [source])[0]
    assert (names(first), first.records, first.position) == ([["version 1"]], 3, 1)
    assert append_from(get_context(topic), [source])[0].batches == []
    topic.merge()
    topic.snapshot("before")

    add(spark, table, "d")
    spark.sql(f"ALTER TABLE delta.`{table}` SET TBLPROPERTIES ('a' = 'b')")
    spark.sql(f"OPTIMIZE delta.`{table}`")
    add(spark, table, "e", "f")
    spark.sql(f"ALTER TABLE delta.`{table}` ADD CONSTRAINT filled CHECK (key <> '')")
    spark.sql(f"ALTER TABLE delta.`{table}` DROP CONSTRAINT filled")
    second = append_from(get_context(topic), [source])[0]
    assert (names(second), second.position) == ([["version 2", "version 5"]], 5)
    assert sorted(keys(topic)) == ["a", "b", "c", "d", "e", "f"] and keys(topic)[3] == "d"

    # A restore rewinds the read position.
    topic.resume(accept=topic.restore("before").accept)
    again = append_from(get_context(topic), [source])[0]
    assert (names(again), again.position) == ([["version 2", "version 5"]], 5)
    assert sorted(keys(topic)) == ["a", "b", "c", "d", "e", "f"]

    # A second source with a starting version. A Delta table is not a directory source.
    since = append_from(get_context(topic), [TableSource(table, name="since", starting_version=5)])[0]
    assert (names(since), since.records) == ([["version 5"]], 2)
    with pytest.raises(InvalidRequest, match="is a Delta table"):
        append_from(get_context(topic), [DirectorySource(table)])

    spark.sql(f"DELETE FROM delta.`{table}` WHERE key = 'a'")
    add(spark, table, "g")
    end = topic.ends()
    with pytest.raises(
        Refused, match=r"no readable change data feed: version 8 .*DELETE.* reload_without_feed = true"
    ) as rejected:
        append_from(get_context(topic), [source])
    assert (rejected.value.name, rejected.value.details["version"], topic.ends()) == ("SOURCE_REWRITTEN", 8, end)
    assert append_from(get_context(topic), [TableSource(table, name="second", starting_version=9)])[0].records == 1
    spark.sql("SELECT 'h' AS key, 'x' AS value").write.format("delta").mode("overwrite").save(table)
    with pytest.raises(Refused, match="version 10 "):
        append_from(get_context(topic), [TableSource(table, name="second")])
    shutil.rmtree(table)
    add(spark, table, "i")
    with pytest.raises(Refused, match="was recreated") as rejected:
        append_from(get_context(topic), [source])
    assert (rejected.value.name, append_from(get_context(topic), [TableSource(table, name="third")])[0].records) == (
        "SOURCE_REPLACED",
        1,
    )


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"table": "/raw", "directory": "/in"}, "needs exactly one of directory, table, kafka and jdbc"),
        ({"table": "/raw", "pattern": "*"}, r"pattern does not apply to a table"),
        ({"directory": "/in", "starting_version": 1}, r"starting_version does not apply to a directory"),
        ({"table": "/raw", "starting_version": "1"}, r"starting_version must be an integer"),
        ({"table": "/raw", "removed_rows": "keep"}, r"removed_rows must be ignore or delete, got 'keep'"),
    ],
)
def test_invalid_table_settings(settings: object, problem: str) -> None:
    with pytest.raises(InvalidConfig, match=problem):
        parse_sources([settings], where="s", folder="/here")


def test_table_paths_and_names() -> None:
    parsed_sources = parse_sources(
        [{"table": "./raw"}, {"table": "main.raw.orders", "name": "raw"}], where="s", folder="/here"
    )
    assert parsed_sources == (TableSource("/here/raw"), TableSource("main.raw.orders", name="raw"))
    assert str(parsed_sources[1].ref) == "main.raw.orders"  # type: ignore[union-attr]


@pytest.mark.long
def test_versions_outside_the_history_are_not_skipped(lake: Lake, spark: SparkSession, tmp_path: Path) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    table = str(tmp_path / "raw")
    add(spark, table, "a")
    with pytest.raises(Refused, match="is at version 0, but the next version to read is 2"):
        append_from(get_context(topic), [TableSource(table, starting_version=2)])
    append_from(get_context(topic), [TableSource(table)])

    add(spark, table, "b")
    expire_history(Path(table))
    add(spark, table, "c")
    with pytest.raises(Refused, match="does not reach back to version 1"):
        append_from(get_context(topic), [TableSource(table)])
    assert keys(topic) == ["a"]
    with pytest.raises(InvalidRequest, match="Keys that have left the table since then would stay live") as stop:
        append_from(get_context(topic), [TableSource(table, name="again")])
    topic.resume(accept=stop.value.details["accept"])
    append_from(get_context(topic), [TableSource(table, name="again")])
    assert sorted(keys(topic)) == ["a", "a", "b", "c"]
