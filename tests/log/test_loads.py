"""`Topic.loads` lists each append with its input and the version that merged it."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.log.loads import _describe_position
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.loads import BatchRow
from lakelog.sources.append import append_from
from lakelog.sources.files.directory import DirectorySource


def write_files(directory, **files):
    directory.mkdir(exist_ok=True)
    for name, ids in files.items():
        (directory / f"{name}.csv").write_text("id,v\n" + "".join(f"{number},{name}\n" for number in ids))
    return [str(directory / f"{name}.csv") for name in files]


@pytest.mark.long
def test_loads_name_their_input_and_merge(lake, tmp_path, clock, cli):
    topic = lake.create_topic("t", key="id INT", value="v STRING", partitions=2)
    assert topic.loads() == []
    paths = write_files(tmp_path / "in", a=range(6), b=range(4, 9))
    append_from(get_context(topic), [DirectorySource(str(tmp_path / "in"))])
    version = topic.merge().version
    clock.tick(1000)
    without_spark = Lake(None, lake.root, clock=clock).topic("t")
    second = without_spark.append([{"id": 4, "v": "c"}], token="fix")

    newest, oldest = topic.loads()
    assert (newest.id, newest.offsets, newest.records, newest.token) == (second.batch, second.offsets, 1, "fix")
    assert (newest.merged, newest.version, newest.source, newest.files) == (False, None, None, [])
    assert (oldest.files, oldest.records, oldest.source) == (paths, 11, f"directory {tmp_path / 'in'}")
    assert (oldest.merged, oldest.version, oldest.reverted) == (True, version, False)
    assert (newest.time - oldest.time).total_seconds() == 1
    assert without_spark.loads() == [newest, oldest]
    assert without_spark.loads(limit=1) == [newest]
    with pytest.raises(InvalidRequest, match="limit=0"):
        topic.loads(limit=0)

    (partition,) = topic.explain({"id": 4}).partitions
    origins = [(record.load, record.file) for record in partition.records]
    assert origins == [(oldest.id, paths[0]), (oldest.id, paths[1]), (newest.id, None)]

    lines = cli(["loads", "t", "--root", lake.root]).out.splitlines()
    assert lines[2].split()[0] == newest.id[:8]
    assert lines[2].endswith("token fix")
    assert lines[3].split()[3:] == ["11", "2", "partitions", "version", str(version), "a.csv,", "b.csv"]
    listed = cli(["loads", "t", "--root", lake.root, "--json", "-n", "1"])
    assert json.loads(listed.out)["loads"] == [newest.to_dict()]
    assert "Raise --limit" in listed.err


@pytest.mark.long
@pytest.mark.parametrize("reader", ["auto", "spark"])
def test_loads_follow_restores(lake, tmp_path, monkeypatch, reader):
    monkeypatch.setenv("LAKELOG_METADATA_READER", reader)
    topic = lake.create_topic("t", key="id INT", value="v STRING")
    paths = write_files(tmp_path / "in", z=[1], a=[2], m=[3])
    first = topic.append(paths[:2], file_order="given")
    kept = topic.merge().version
    removed = topic.append(paths[2])
    topic.merge()
    topic.restore(kept)
    assert topic.quarantined().select("load", "file").collect() == [(removed.batch, paths[2])]
    again = topic.append([{"id": 4, "v": "x"}])
    assert again.offsets == removed.offsets
    assert [(load.id, load.merged) for load in topic.loads()] == [(again.batch, False), (first.batch, True)]
    version = topic.merge().version
    assert [(load.version, load.files) for load in topic.loads()] == [(version, []), (kept, paths[:2])]


@pytest.mark.parametrize(
    ("name", "more", "text"),
    [
        ("2", {"to": 3}, "version 3"),
        ("batch 7", {"number": 7}, "batch 7"),
        (
            "0:10,1:5",
            {"to": {"0": 12, "1": 5, "2": 4}, "from": {"2": 1}},
            "partition 0 [10, 12), partition 2 [1, 4)",
        ),
    ],
)
def test_source_positions(name, more, text):
    assert _describe_position(LedgerRow(16, 0, 0, "batch", 0, {"name": name, "more": more})) == text


def test_a_reverted_file_leaves_the_other_ranges():
    content = {"records": 9, "directory": "/in/", "files": [["a", 2], ["b", 3], ["c", 4]]}
    row = BatchRow("id", 0, 0, 19, 0, 0, content)
    (middle,) = row.select(["/in/b"])
    assert (middle.first, middle.end) == (12, 15)
    row = replace(row, content=row.revert([middle], 5))
    assert (row.first, row.records, row.select(["/in/b"])) == (10, 6, [])
    assert [(part.first, part.end, part.records) for part in row.select(None)] == [(10, 12, 2), (15, 19, 4)]
    assert replace(row, content=row.revert(row.select(None), 6)).select(None) == []
