"""A merge's commit: its concurrency guard, its progress metadata and the files it rewrites."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.latest import fold, upsert
from lakelog.latest.offset_filters import build_bitmap_filter
from lakelog.metadata.progress import get_end_positions, read_progress, read_stored_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.records import round_offset_down
from lakelog.storage import table_properties, tables
from lakelog.storage.statement import override_conf
from tests.table_sizes import set_table_size

COLUMN = {"compaction.strategy": "column", "compaction.strategy.column": "version"}
# With this property, lakelog commits with MERGE.
CHANGE_FEED = {"delta.enableChangeDataFeed": "true"}


def make_records(*pairs: tuple[str, int]) -> list[dict[str, Any]]:
    return [{"key": key, "value": {"payload": f"{key}{version}", "version": version}} for key, version in pairs]


def list_data_files(lake: Lake, version: int) -> dict[str, set[str]]:
    """Return the data files that a commit added and removed, excluding control rows."""
    actions = [
        json.loads(line)
        for line in Path(lake.root, "t", "silver", "_delta_log", f"{version:020}.json").read_text().splitlines()
    ]
    return {
        kind: {action[kind]["path"] for action in actions if kind in action and "bucket=-1" not in action[kind]["path"]}
        for kind in ("add", "remove")
    }


@pytest.mark.long
@pytest.mark.parametrize("vectors", [False, True])
def test_merge_rewrites_only_changed_files(lake: Lake, vectors: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    set_table_size(monkeypatch, "small")
    topic = lake.create_topic(
        "t", key="STRING", value="payload STRING, version BIGINT", settings={**COLUMN, "deletion.vectors": vectors}
    )
    topic.append(make_records(*[(f"k{index}", 100 + index) for index in range(50)]))
    first = topic.merge()
    assert (first.inserted, list_data_files(lake, first.version)["remove"]) == (50, set())

    topic.append(make_records(*[(f"k{index}", 5) for index in range(50)]))
    late = topic.merge()
    assert late.late == 50
    assert list_data_files(lake, late.version) == {"add": set(), "remove": set()}, (
        "a batch of only late records touched data files"
    )
    assert topic.merge().version is None, "a merge with nothing to do made a commit"

    topic.append([*make_records(("k1", 500), ("new", 1)), {"key": "k2", "value": {"version": 600}, "tombstone": True}])
    merged = topic.merge()
    assert (merged.inserted, merged.updated, merged.deleted, merged.late) == (1, 1, 1, 0)
    touched = list_data_files(lake, merged.version)
    assert len(touched["remove"]) == 1
    assert bool(touched["add"] & touched["remove"]) == vectors, (
        "the old file is rewritten only without deletion vectors"
    )
    assert {row["key"]: row["version"] for row in topic.latest().collect()} == {
        **{f"k{index}": 100 + index for index in range(50) if index not in (1, 2)},
        "k1": 500,
        "new": 1,
    }
    assert topic.verify().problems == []


def test_stale_merge_writes_nothing(lake: Lake) -> None:
    """The guard is part of the statement, so it detects a concurrent merge regardless of cached state."""
    topic = lake.create_topic("t", key="STRING", value="payload STRING, version BIGINT", partitions=2, settings=COLUMN)
    topic.append([{**record, "partition": index % 2} for index, record in enumerate(make_records(("a", 1), ("b", 1)))])
    before = read_progress(get_context(topic).log)
    merged = topic.merge()
    topic.append([{**make_records(("c", 1))[0], "partition": 0}])
    end = read_log_end(get_context(topic).log)
    version = upsert.prepare_upsert(
        get_context(topic).log, before, get_end_positions(end), bronze_version=end.version, now=1
    ).commit()
    assert version is None
    assert tables.read_history(lake.spark, topic.silver, 1)[0]["version"] == merged.version
    assert topic.merge().inserted == 1
    # A different rule or generation at the same offsets also stops it.
    before = read_progress(get_context(topic).log)
    topic.merge(rebuild=True)
    topic.append([{**make_records(("d", 1))[0], "partition": 1}])
    end = read_log_end(get_context(topic).log)
    assert (
        upsert.prepare_upsert(
            get_context(topic).log, before, get_end_positions(end), bronze_version=end.version, now=1
        ).commit()
        is None
    )
    assert topic.merge().inserted == 1


@pytest.mark.long
def test_winners_are_broadcast_only_if_small(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The limit must count bytes as well as rows, or wide rows would exhaust the driver's memory."""
    topic = lake.create_topic(
        "t", key="STRING", value="payload STRING, version BIGINT", settings={**COLUMN, "deletion.vectors": True}
    )
    topic.append(make_records(*[(f"k{index}", 1) for index in range(20)]))
    topic.merge()
    table_properties.change(lake.spark, topic.silver, CHANGE_FEED)
    monkeypatch.setattr(fold, "BROADCAST_MAX_BYTES", 10_000)
    merge, plans = tables.merge, []

    def explained(source: Any, *args: Any, **kwargs: Any) -> int | None:
        source.createOrReplaceTempView("source_of_merge")
        # Disable automatic broadcasts.
        with override_conf(
            lake.spark,
            {"spark.sql.autoBroadcastJoinThreshold": "-1", "spark.sql.adaptive.autoBroadcastJoinThreshold": "-1"},
        ):
            joined = f"SELECT * FROM {topic.silver.sql()} t JOIN source_of_merge s ON t.offset = s.match_offset"
            plans.append("BroadcastHashJoin" in lake.spark.sql(f"EXPLAIN {joined}").collect()[0][0])
        return merge(source, *args, **kwargs)

    monkeypatch.setattr(tables, "merge", explained)
    for version, size in ((2, 10), (3, 9_000), (4, 11_000), (5, 10)):
        topic.append([{"key": "k1", "value": {"payload": "v" * size, "version": version}}])
        assert topic.merge().updated == 1
    assert plans == [True, True, False, True]

    # Losing records do not count toward the limit.
    start = topic.ends()
    topic.append([{"key": key, "value": {"payload": "v" * 100_000, "version": 1}} for key in ("k1", "k1")])
    topic.append([{"key": "k1", "value": {"payload": "0123456789", "version": 9}, "headers": [["name", "four"]]}])
    folded = fold.rank_range(get_context(topic).log, start, topic.ends(), read_log_end(get_context(topic).log).version)
    assert folded.octets == {"key": 2, "value": 10 + 8 + 8}
    assert topic.merge().updated == 1
    assert plans == [True, True, False, True, True]


@pytest.mark.long
@pytest.mark.parametrize(
    ("vectors", "way"),
    [(False, "replace"), (True, "replace"), (True, "merge")],
)
def test_merge_retries_if_overtaken_before_its_transaction(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, vectors: bool, way: str
) -> None:
    """Another merge commits between planning and execution. All write paths must detect it."""
    config = {**COLUMN, "deletion.vectors": vectors}
    topic = lake.create_topic("t", key="STRING", value="payload STRING, version BIGINT", settings=config)
    topic.append(make_records(("a", 1), ("b", 1), ("c", 1)))
    topic.merge()
    table_properties.change(lake.spark, topic.silver, CHANGE_FEED if way == "merge" else {})
    topic.append(make_records(("a", 2)))
    set_table_size(monkeypatch, "large")
    monkeypatch.setattr(upsert, "OVERWRITE_THRESHOLD", 0)
    other, write, raced = lake.topic("t"), getattr(tables, way), []

    def overtaken(*args: Any, **kwargs: Any) -> int | None:
        if not raced:
            raced.append(True)
            other.merge()
            other.append(make_records(("b", 2)))
            raced.append(other.merge().updated)
        return write(*args, **kwargs)

    monkeypatch.setattr(tables, way, overtaken)
    merged = topic.merge()
    assert raced == [True, 1]
    assert (merged.version, merged.records) == (None, 0), "the other merge left nothing to do"
    assert {row["key"]: row["version"] for row in topic.latest().collect()} == {"a": 2, "b": 2, "c": 1}
    assert topic.verify().problems == []


@pytest.mark.long
def test_commit_metadata_matches_control_rows(lake: Lake) -> None:
    """Progress comes from the latest commit after a merge, and from the rows after a RESTORE or other commit."""
    topic = lake.create_topic("t", key="STRING", value="payload STRING, version BIGINT", partitions=2, settings=COLUMN)
    seen = {}
    for number in range(3):
        noted = read_progress(get_context(topic).log)
        assert noted.marks == read_stored_progress(lake.spark, topic.silver).marks
        seen[noted.version] = noted.marks
        topic.append(
            [
                {**record, "partition": index % 2}
                for index, record in enumerate(make_records(("a", number), ("b", number)))
            ]
        )
        topic.merge(rebuild=number == 1)
    table_properties.change(lake.spark, topic.silver, {"a.user": "was here"})
    assert read_progress(get_context(topic).log).marks == read_stored_progress(lake.spark, topic.silver).marks
    lake.spark.sql(f"RESTORE TABLE {topic.silver.sql()} TO VERSION AS OF 1")
    assert read_progress(get_context(topic).log).marks == seen[1]
    assert topic.merge().records == 4


def test_bitmap_has_few_false_positives(spark: Any) -> None:
    sets = [
        {-1},
        {0},
        {63, 64, 10**12},
        set(range(0, 90_000, 7)),
        {-1, -(2**63), 2**63 - 1, 2**62, *range(5_000, 5_300)},
    ]
    every = sorted({*range(-1, 100_000), *sets[2], *sets[4]})
    frame = spark.createDataFrame([(offset,) for offset in every], "o BIGINT")
    matches = frame.selectExpr(
        "o", *[f"{build_bitmap_filter('o', offsets)} AS b{index}" for index, offsets in enumerate(sets)]
    ).collect()
    for index, offsets in enumerate(sets):
        actual = {row["o"] for row in matches if row[f"b{index}"]}
        assert offsets <= actual
        assert len(actual - offsets) <= len(every) / 10


def test_rounded_offset_bounds_rarely_change() -> None:
    assert [round_offset_down(offset) for offset in (0, 65_535, 65_536, 100_000, 131_072, 2**40 + 5)] == [
        0,
        0,
        65_536,
        98_304,
        131_072,
        2**40,
    ]
    offsets = [0, 5, 1023, 1024, 65_535, 65_536, 100_000, 2**40 + 5, *range(1_000_000, 1_100_000, 777)]
    assert all(round_offset_down(offset) <= offset for offset in offsets)
    assert all(round_offset_down(offset) > offset * 0.96 for offset in offsets if offset >= 65_536)
    assert len({round_offset_down(offset) for offset in range(1_000_000, 1_100_000)}) <= 5


@pytest.mark.long
def test_rebuild_keeps_partitioning(lake: Lake) -> None:
    """Covers an unchanged rule, a new version type, and a table that has lost its partitioning."""
    topic = lake.create_topic("t", key="STRING", value="v BIGINT, w INT", settings={"silver.buckets": 3})
    topic.append([{"key": str(number), "value": {"v": 1, "w": 2}} for number in range(20)])
    topic.merge()
    topic.merge(rebuild=True)
    assert tables.read_partition_columns(lake.spark, topic.silver) == ("bucket",)
    topic.configure({"compaction.strategy": "column", "compaction.strategy.column": "v, w"})
    topic.merge(rebuild=True)
    assert tables.read_partition_columns(lake.spark, topic.silver) == ("bucket",)
    identity = tables.read_table_id(lake.spark, topic.silver)
    lake.spark.read.table(topic.silver.sql()).repartition(3).write.format("delta").mode("overwrite").option(
        "overwriteSchema", "true"
    ).saveAsTable(topic.silver.sql())
    assert tables.read_partition_columns(lake.spark, topic.silver) == ()
    assert "silver" in topic.maintain().files, "an unpartitioned table is optimized in full"
    topic.merge(rebuild=True)
    assert tables.read_partition_columns(lake.spark, topic.silver) == ("bucket",)
    assert tables.read_table_id(lake.spark, topic.silver) == identity
    assert len(topic.latest().collect()) == 20
    assert topic.verify().problems == []
