"""Records keep their order and get consecutive offsets when many tasks share the work."""

from __future__ import annotations

from collections import Counter

import pytest

from lakelog import LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.ingest.staging.numbering import GroupCount, Slices
from lakelog.storage import frames, scratch, tables
from tests.scale.sizes import lower_limits
from tests.serverless import simulate_serverless


def test_slice_ends_with_the_group_that_fills_a_partition():
    counts = [("a", 0, 60_000), ("a", 1, 60_000), ("b", 0, 40_000), ("b", 1, 5), ("c", 1, 7), ("c", 99, 0)]
    slices = Slices.cut(GroupCount((name,), partition, records) for name, partition, records in counts)
    assert slices.numbers == {("a",): 0, ("b",): 0, ("c",): 1}
    assert slices.starts == [{}, {0: 100_000, 1: 60_005}, {0: 100_000, 1: 60_012}]


@pytest.mark.long
def test_temporary_files_keep_their_partitions(spark, tmp_path, clock, monkeypatch):
    lower_limits(monkeypatch)
    rows = spark.range(0, 2000, 1, 20).filter("id % 7 = 0 AND id > 100 OR id > 1500")
    scratch.current.set(scratch.ScratchSpace(str(tmp_path), "", clock))
    with simulate_serverless(spark):
        stored = frames.checkpoint_lazily(rows)
    joined = stored.join(spark.range(5).hint("broadcast"), "id", "left_anti")
    numbered = ("monotonically_increasing_id()", "id")
    assert joined.selectExpr(*numbered).collect() == rows.selectExpr(*numbered).collect()


def read_ids(topic):
    """Return the ID at each (partition, offset)."""
    rows = topic.read().selectExpr("partition", "offset", "value.id").collect()
    return sorted(((row["partition"], row["offset"]), row["id"]) for row in rows)


def number_in_order(ids, partitions):
    """Give IDs consecutive offsets in their partitions."""
    ends = Counter()
    numbered = []
    for number in ids:
        numbered.append(((partitions[number], ends[partitions[number]]), number))
        ends[partitions[number]] += 1
    return sorted(numbered)


def write_files(folder, invalid=()):
    """Write the IDs 0 to 59 to more files than there are tasks."""
    folder.mkdir()
    for first in range(0, 60, 10):
        lines = [f"{number},{'x' if number in invalid else number}" for number in range(first, first + 10)]
        (folder / f"{first:02}.csv").write_text("\n".join(["k,id", *lines, ""]))
    return sorted(map(str, folder.iterdir()))


@pytest.mark.long
def test_offsets_of_an_append_and_a_copy_follow_the_input(lake, spark, tmp_path, monkeypatch):
    topic = lake.create_topic(
        "t", key="k INT", value="id INT", partitions=3, settings={"quality.on.failure": "quarantine"}
    )
    lower_limits(monkeypatch, SINGLE_TASK_MAX_RECORDS=5)
    invalid = (0, 25, 41, 59)
    topic.append(write_files(tmp_path / "in", invalid))

    partitions = dict(spark.range(60).selectExpr("id", "pmod(xxhash64(int(id)), 3)").collect())
    valid = [number for number in range(60) if number not in invalid]
    stored = read_ids(topic)
    assert stored == number_in_order(valid, partitions)
    for row in tables.read(spark, get_context(topic).log.quarantine).collect():
        before = [number for number in valid if number < row["record"] and partitions[number] == row["partition"]]
        assert row["position"] == len(before)

    with pytest.warns(LakelogWarning, match="4 quarantined records"):
        copied = read_ids(lake.copy_topic("t", "two", partitions=2))
    by_offset = [number for _, number in sorted(stored, key=lambda item: item[0][::-1])]
    assert copied == number_in_order(by_offset, {number: place[0] for place, number in copied})


@pytest.mark.long
def test_bulk_load_of_many_files(lake, tmp_path, monkeypatch):
    topic = lake.create_topic("t", key="k INT", value="id INT", partitions=3)
    lower_limits(monkeypatch, SINGLE_TASK_MAX_RECORDS=5)
    topic.load(write_files(tmp_path / "in"), identity="files", chunk=35)
    stored = read_ids(topic)
    assert stored == number_in_order(range(60), {number: place[0] for place, number in stored})
