"""An undone load does not stop later files, and a reverted file can be loaded again."""

from __future__ import annotations

import json
import shlex

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.job import entry
from lakelog.sources.files.directory import DirectorySource
from tests.platforms.connect_server import connect_to
from tests.recovery.revert.lakes import append, create, without_spark


def write(path, *lines):
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(f"{line}\n" for line in lines))


def read_fresh(topic):
    return {row["id"]: row["v"] for row in without_spark(topic).latest(fresh=True).collect()}


@pytest.mark.long
def test_a_reverted_file_is_named_and_reloaded_in_its_place(lake, tmp_path):
    topic = create(lake, {"input.hazards": "fail"})
    source = DirectorySource(str(tmp_path / "in"))
    write(tmp_path / "in" / "d1.csv", "id,v,rev", "1,first,1", "2,first,1")
    write(tmp_path / "in" / "d2.csv", "id,v,rev", "2,second,")
    source.append(get_context(topic))
    topic.revert("d1.csv")
    hint = "reverted; to load it again, call lake.topic('t').revert('d1.csv', reload=True)"
    assert source.append(get_context(topic)).skipped == {"d1.csv": hint}

    # Only the reverted file had values in rev.
    direct = without_spark(topic).append(pyarrow.table({"id": [3], "v": ["third"]}))
    with pytest.raises(InvalidRequest, match="has no column v, so NULL"):
        without_spark(topic).append(pyarrow.table({"id": [3], "rev": [1]}))
    with pytest.raises(InvalidRequest, match="did not come from a directory source"):
        topic.revert(direct, reload=True)

    assert topic.revert("d1.csv", reload=True).reloads == ["d1.csv"]
    assert [source.append(get_context(topic)).files for _ in range(2)] == [1, 0]
    assert read_fresh(topic) == {1: "first", 2: "second", 3: "third"}


@pytest.mark.long
@pytest.mark.parametrize("undo", ["revert", "restore"])
def test_a_stray_column_and_wider_types_do_not_stop_later_files(lake, tmp_path, undo):
    inbox = tmp_path / "in"
    write(inbox / "d1.csv", "id,qty,day", "1,10,2024-01-01")
    config = lake.init("t", inbox, key_columns="id", order_by="none", sync=False)
    lake.run(config)
    topic = lake.topic("t")
    good = topic.status().silver_version
    rows = without_spark(topic).latest().toArrow().select(["id", "qty", "day"])
    write(inbox / "d2.csv", "id,qty,day,stray", "1,0.5,2024-01-02 10:30:00,x")
    lake.run(config)
    if undo == "revert":
        topic.revert("d2.csv", publish=False)
    else:
        topic.restore(good, publish=False)
        (inbox / "d2.csv").unlink()
    write(inbox / "d3.csv", "id,qty,day", "2,20,2024-01-03")
    parquet.write_table(rows, inbox / "d4.parquet")
    (run,) = lake.run(config)
    published = lake.spark.read.format("delta").load(f"{lake.root}/t/published")
    assert run.counts["files"] == 2
    assert sorted(published.select("id", "qty", "stray").collect()) == [(1, 10, None), (2, 20, None)]


@pytest.mark.long
def test_the_printed_command_and_the_job_reload_with_a_corrected_mapping(lake, tmp_path, cli, capsys, monkeypatch):
    topic = create(lake)
    append(topic, "first", [1])
    write(tmp_path / "in" / "d1.csv", "id,v,rev", "1,second,1")
    DirectorySource(str(tmp_path / "in")).append(get_context(topic))
    assert entry.run("revert", ["--root", lake.root, "--topic", "t", "--load", "d1.csv", "--reload"]) == 0
    assert json.loads(capsys.readouterr().out)["reloads"] == ["d1.csv"]
    assert not topic.revert("d1.csv").repeated, "it takes the reload back"

    source = '{directory = "./in", select = "id, upper(v) AS v, rev"}'
    write(tmp_path / "lakelog.toml", f'root = "{lake.root}"', "[topics.t]", f"sources = [{source}]")
    monkeypatch.chdir(tmp_path)
    command = cli(["run", "--all"]).out.split("`")[1]
    assert "to be loaded again by the next run: d1.csv" in cli([*shlex.split(command)[1:], "--yes"]).out
    assert "reverted" not in cli(["run", "--all"]).out
    assert read_fresh(topic) == {1: "SECOND"}


@pytest.mark.long
def test_dumps_are_reverted_and_reloaded_over_connect_in_a_catalog(spark, tmp_path):
    spark.sql(f"CREATE SCHEMA reloaded LOCATION '{tmp_path / 'schema'}'")
    try:
        with connect_to(spark) as client:
            topic = create(Lake(client, "reloaded"))
            source = DirectorySource(str(tmp_path / "in"), sync=True)
            write(tmp_path / "in" / "d1.csv", "id,v,rev", "1,bad,1", "2,same,1")
            write(tmp_path / "in" / "d2.csv", "id,v,rev", "1,good,1", "2,same,1")
            source.append(get_context(topic))
            topic.merge()
            assert topic.revert("d1.csv", reload=True).kept == 1
            assert source.append(get_context(topic)).files == 1
            assert dict(topic.latest(fresh=True).select("id", "v").collect()) == {1: "good", 2: "same"}
    finally:
        spark.sql("DROP SCHEMA reloaded CASCADE")


@pytest.mark.long
def test_a_file_that_a_restore_removed_is_reloaded_before_a_later_one(lake, tmp_path):
    topic = create(lake)
    source = DirectorySource(str(tmp_path / "in"))
    append(topic, "first", [1, 2])
    good = topic.merge().version
    write(tmp_path / "in" / "d2.csv", "id,v,rev", "1,second,1", "2,second,1")
    write(tmp_path / "in" / "d3.csv", "id,v,rev", "2,third,1")
    source.append(get_context(topic))
    topic.restore(good)
    topic.revert("d2.csv")
    assert list(source.append(get_context(topic)).skipped) == ["d2.csv"]
    topic.revert("d2.csv", reload=True)
    assert (source.append(get_context(topic)).files, read_fresh(topic)) == (1, {1: "second", 2: "third"})
