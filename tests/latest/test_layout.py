"""The latest table stays in key order, and a merge reads and rewrites only the files of its keys."""

import json
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from unittest import mock

import pyarrow.parquet
import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.latest import layout, upsert
from lakelog.latest.offset_filters import build_offset_filter
from lakelog.maintenance.clustering import BucketLayout
from lakelog.storage import table_properties, tables
from tests.table_sizes import set_table_size

KEYS = 600
KEY_SQL = {"STRING": "format_string('k%04d', n)", "shop INT, id BIGINT": "struct(int(n DIV 500) AS shop, n AS id)"}


@pytest.fixture(autouse=True)
def small_files(monkeypatch):
    """Scale the layout down to files of 100 rows, in row groups of 50."""
    monkeypatch.setattr(layout, "compute_file_rows", lambda table_rows, has_vectors: 100)
    monkeypatch.setattr(layout, "ROW_GROUP_ROWS", 50)
    monkeypatch.setitem(layout.LAYOUT_PROPERTIES, "parquet.block.row.count.limit", "50")
    set_table_size(monkeypatch, "large")


def merge_numbers(topic, numbers, value, key="STRING"):
    rows = get_context(topic).log.spark.sql(
        f"SELECT explode(CAST(split('{' '.join(map(str, numbers))}', ' ') AS ARRAY<BIGINT>)) n"
    )
    topic.append(rows.selectExpr(f"{KEY_SQL[key]} AS key", f"{value} AS value"))
    return topic.merge()


def load(lake, key="STRING", config=None):
    """Create a topic whose keys are even numbers that arrive out of order."""
    topic = lake.create_topic("t", key=key, value="INT", settings=config)
    merge_numbers(topic, [2 * (index * 247 % KEYS) for index in range(KEYS)], 0, key)
    return topic


def to_number(key):
    return int(key[1:]) if isinstance(key, str) else key["id"]


def read_files(topic):
    """Return the key numbers of each data file in stored order."""
    paths = [path for path in DeltaTable(topic.silver.path).file_uris() if "bucket=-1" not in path]
    return {path: list(map(to_number, pyarrow.parquet.ParquetFile(path).read()["key"].to_pylist())) for path in paths}


def is_clustered(files):
    return all(low < high for low, high in pairwise(number for file in sorted(files.values()) for number in file))


def assert_values(topic, changed):
    rows = sorted((to_number(row["key"]), row["value"]) for row in topic.rows().select("key", "value").collect())
    assert rows == sorted({**dict.fromkeys(range(0, 2 * KEYS, 2), 0), **changed}.items())


@pytest.mark.parametrize("key", ["STRING", "shop INT, id BIGINT"])
@pytest.mark.long
def test_merge_touches_only_its_key_range_and_maintain_removes_overlap(lake, key):
    topic = load(lake, key)
    before = read_files(topic)
    assert (len(before), is_clustered(before)) == (6, True)
    untouched = [path for path, numbers in before.items() if not {390, 410} & set(numbers)]
    assert len(untouched) == 4

    for path in untouched:
        Path(path).rename(f"{path}.hidden")
    merged = merge_numbers(topic, [410, 395, 390], 1, key)
    for path in untouched:
        Path(f"{path}.hidden").rename(path)
    assert (merged.inserted, merged.updated) == (1, 2)
    assert "deletion.vectors=true" in merged.advice
    after = read_files(topic)
    survivors = [[number for number in numbers if number not in (390, 410)] for numbers in before.values()]
    assert sorted(after.values()) == sorted([*survivors, [390, 395, 410]])
    assert after.keys() & before.keys() == set(untouched)

    assert "silver" not in topic.maintain().files, "three changes are not worth a sort"
    assert topic.maintain(full=True).files["silver"] == (7, 7)
    assert is_clustered(read_files(topic))
    assert_values(topic, {390: 1, 395: 1, 410: 1})


@pytest.mark.long
def test_maintain_converts_an_unsorted_table_once(lake, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(layout, "sort_into_files", lambda config, rows, files: rows.coalesce(1).orderBy("offset"))
        topic = load(lake, config={"deletion.vectors": True})
    table_properties.change(lake.spark, topic.silver, dict.fromkeys(layout.LAYOUT_PROPERTIES))
    merged = merge_numbers(topic, [0, 1198], 1)
    assert (merged.updated, merged.advice, is_clustered(read_files(topic))) == (2, None, False)

    assert topic.maintain(full=True).files["silver"] == (2, 6)
    files = read_files(topic)
    assert is_clustered(files)
    assert {pyarrow.parquet.read_metadata(path).row_group(0).num_rows for path in files} == {50}
    commit = Path(topic.silver.path, "_delta_log", f"{merged.version + 2:020}.json").read_text()
    actions = [action for line in commit.splitlines() for action in json.loads(line).values()]
    assert {action["dataChange"] for action in actions if "path" in action} == {False}
    assert "silver" not in topic.maintain(full=True).files
    assert_values(topic, {0: 1, 1198: 1})


@pytest.mark.long
def test_large_batches_overwrite_their_range_or_fall_back_to_merge(lake, monkeypatch):
    topic = load(lake)
    scattered = range(0, 2 * KEYS, 9)
    assert merge_numbers(topic, scattered, 1).advice is None
    before = read_files(topic)
    assert is_clustered(before), "a merge that changes much of the table sorts it"

    monkeypatch.setattr(upsert, "MAX_PREDICATE_OFFSETS", 1)
    dense = range(300, 400, 3)
    merge_numbers(topic, dense, 2)
    after = read_files(topic)
    assert is_clustered(after)
    assert len(before.keys() - after.keys()) == 2

    merge_numbers(topic, [0, 1198], 3)
    assert tables.read_history(lake.spark, topic.silver, 1)[0]["operation"] == "MERGE"
    assert_values(topic, {**dict.fromkeys(scattered, 1), **dict.fromkeys(dense, 2), 0: 3, 1198: 3})


@pytest.mark.long
@pytest.mark.parametrize("key", KEY_SQL)
def test_lookup_with_deletion_vectors_reads_only_matching_row_groups(lake, key):
    topic = load(lake, key, {"deletion.vectors": True})
    changed = dict.fromkeys(range(0, 2 * KEYS, 14), 1)
    first = merge_numbers(topic, changed, 1, key)
    native = Lake(lake.root).topic("t")

    def to_key(number):
        return f"k{number:04}" if key == "STRING" else {"shop": number // 500, "id": number}

    def look_up(numbers, at=None):
        rows = native.get_many(map(to_key, numbers), at)
        return sorted((to_number(row["key"]) if key == "STRING" else row["id"], row["value"]) for row in rows)

    file_class = pyarrow.parquet.ParquetFile
    with mock.patch.object(file_class, "read_row_group", autospec=True, side_effect=file_class.read_row_group) as read:
        assert look_up([742]) == [(742, 1)]
    # The keys of the replaced row's group and of the new row's, and the values of the latter.
    assert sorted("value" in call.args[2] for call in read.call_args_list) == [False, False, True]

    topic.append([{"key": to_key(742), "tombstone": True}, {"key": to_key(744), "value": 2}])
    topic.merge()
    numbers = [*range(690, 770), 0, 1198]
    before = {number: changed.get(number, 0) for number in numbers if number % 2 == 0}
    assert look_up(numbers, first.version) == sorted(before.items())
    del before[742]
    assert look_up(numbers) == sorted({**before, 744: 2}.items())


@pytest.mark.long
def test_cleaning_tombstones_keeps_files_sorted(lake):
    topic = load(lake)
    topic.append([{"key": f"k{number:04}", "tombstone": True} for number in range(0, 2 * KEYS, 10)])
    topic.merge()
    before = read_files(topic)
    topic.roll()
    topic.clean(force=True)
    after = read_files(topic)
    assert not before.keys() & after.keys()
    assert (sorted(after.values()), is_clustered(after)) == (sorted(before.values()), True)


def test_offset_filter_is_exact(spark):
    cases = [{}, {0: [0]}, {0: [1, 8], 2: [1, 2], 4: [7]}, {1: range(0, 200, 3), 3: range(50)}]
    rows = spark.range(1000).selectExpr("int(id % 5) AS partition", "id DIV 5 AS offset")
    matches = rows.selectExpr("*", *[build_offset_filter(case, 5) for case in cases]).collect()
    for column, case in enumerate(cases, 2):
        expected = {(index, offset) for index, offsets in case.items() for offset in offsets}
        assert {row[:2] for row in matches if row[column]} == expected


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, False),
        ({"depth": 2}, True),
        ({"depth": 8, "size": 2 << 30}, False),
        ({"depth": 9, "size": 2 << 30}, True),
        ({"files": 17}, True),
        ({"largest": 201}, True),
        ({"stored_rows": 1300}, True),
        ({"rows": 2, "stored_rows": 2, "files": 2}, True),
    ],
)
def test_which_buckets_need_sorting(change, expected):
    bucket = replace(BucketLayout(0, files=11, size=10**6, rows=1000, stored_rows=1000, largest=120, depth=1), **change)
    assert bucket.needs_sorting(bucket.rows, has_vectors=False) == expected
