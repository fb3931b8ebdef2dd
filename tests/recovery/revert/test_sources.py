"""A source does not load reverted data again, and a corrected file takes the place of a reverted one."""

from __future__ import annotations

import json

import pytest

from lakelog import InvalidRequest
from lakelog.api.binding.access import get_context
from lakelog.job.entry import run
from lakelog.sources.append import append_from
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.table import TableSource
from tests.recovery.revert.lakes import create, read

pytestmark = pytest.mark.long


def write(path, v, ids):
    path.parent.mkdir(exist_ok=True)
    path.write_text("id,v,rev\n" + "".join(f"{number},{v},1\n" for number in ids))


def test_one_file_of_a_nightly_run_is_reverted_and_corrected(lake, tmp_path, cli, capsys):
    """With default settings, the run compacts rows that were never in any version of the latest table."""
    topic, source = create(lake, {"publish.table": str(tmp_path / "flat")}, partitions=2), tmp_path / "in"
    for name, v, ids in (("1.csv", "first", range(1, 7)), ("2.csv", "bad", range(1, 9)), ("3.csv", "good", [2])):
        write(source / name, v, ids)
    # Files that may be full dumps would load one by one.
    append_from(get_context(topic), [DirectorySource(str(source), sync=False)])
    (tmp_path / "lakelog.toml").write_text(f'root = "{lake.root}"\n[topics.t]\nsources = ["./in"]\n')
    nightly = ["run", "t", "--json", "--config", str(tmp_path / "lakelog.toml")]
    # The command's clock is years ahead of the append, so the segment is old enough to clean.
    assert json.loads(cli(nightly).out)["counts"]["removed"] == 7

    assert run("revert", ["--root", lake.root, "--topic", "t", "--load", "2.csv"]) == 0
    result = json.loads(capsys.readouterr().out)
    assert (result["files"], result["changed"], result["removed"]) == ([str(source / "2.csv")], 5, 2)
    expected = {**dict.fromkeys(range(1, 7), "first"), 2: "good"}
    assert (read(topic), topic.verify().problems) == (expected, [])
    assert set(topic.quarantined().select("file").toArrow()["file"].to_pylist()) == {str(source / "2.csv")}
    assert cli(["loads", "t", "--root", lake.root]).out.endswith("1.csv, 2.csv (reverted), 3.csv\n")
    assert "already reverted" in cli(["revert", "t", "2.csv", "--root", lake.root]).out
    topic.publish()
    assert {
        row["id"]: row["v"] for row in lake.spark.read.format("delta").load(str(tmp_path / "flat")).collect()
    } == expected

    assert append_from(get_context(topic), [DirectorySource(str(source))])[0].files == 0
    write(source / "2.csv", "fixed", [1])
    assert [append_from(get_context(topic), [DirectorySource(str(source))])[0].files for _ in range(2)] == [1, 0]
    assert {row["id"]: row["v"] for row in topic.latest(fresh=True).collect()} == {**expected, 1: "fixed"}


def test_names_of_dumps_and_of_repeated_files(lake, tmp_path):
    topic = create(lake, {"sync.max.delete.ratio": 1})
    write(tmp_path / "a" / "rows.csv", "first", [1, 2])
    write(tmp_path / "b" / "rows.csv", "bad", [1])
    topic.append(str(tmp_path / "a" / "rows.csv"))
    topic.append(str(tmp_path / "a" / "rows.csv"), token="again")
    topic.sync(str(tmp_path / "b" / "rows.csv"))
    topic.merge()
    with pytest.raises(InvalidRequest, match=r"rows\.csv matches 2 files.*Give more of the path"):
        topic.revert("rows.csv")
    with pytest.raises(InvalidRequest, match=r"was appended in 2 loads.*Give the id"):
        topic.revert(tmp_path / "a" / "rows.csv")
    result = topic.revert("b/rows.csv")
    assert (result.added, result.changed, read(topic)) == (1, 1, {1: "first", 2: "first"})


def test_a_bad_version_of_a_delta_source_is_not_loaded_again(lake, tmp_path):
    topic, path = create(lake), str(tmp_path / "table")

    def commit(v, number):
        rows = lake.spark.createDataFrame([(number, v, 1)], "id INT, v STRING, rev BIGINT")
        rows.write.format("delta").mode("append").save(path)

    commit("first", 1)
    append_from(get_context(topic), [TableSource(path)])
    before = topic.merge().version
    commit("bad", 1)
    commit("good", 2)
    append_from(get_context(topic), [TableSource(path)])
    topic.merge()
    loads = topic.loads()
    assert [load.position for load in loads] == ["versions 1 to 2", "version 0"]
    topic.revert("table@v1")
    assert append_from(get_context(topic), [TableSource(path)])[0].records == 0
    assert read(topic) == {1: "first", 2: "good"}

    # A restore rewinds the source, but not to below its starting version.
    topic.resume(accept=topic.restore(before).accept)
    assert [append_from(get_context(topic), [TableSource(path, starting_version=2)])[0].records for _ in range(2)] == [
        1,
        0,
    ]
    topic.merge()
    assert read(topic) == {1: "first", 2: "good"}
