"""A sign that the setup could not see, because it first appears in a later file, stops that file."""

import json
from pathlib import Path

import pyarrow
import pytest
from pyarrow import csv, parquet
from pyspark.sql.types import StructType

from lakelog import InvalidRequest, Refused
from lakelog.ingest.inputs.ignored_deletes import list_marker_columns
from lakelog.model.delete_signs import find_markers
from lakelog.sources.streaming import BatchAppender
from tests.printed import run_printed


def deliver(name, *lines):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text("".join(f"{line if isinstance(line, str) else json.dumps(line)}\n" for line in lines))
    return str(name)


def read_published(spark, root, topic="t"):
    return sorted(map(tuple, spark.read.format("delta").load(f"{root}/{topic}/published").collect()))


def test_only_the_marks_of_the_row_itself_count():
    marks = StructType().add("op", "string").add("is_deleted", "boolean")
    row = StructType().add("customer", marks).add("_meta", marks).add("payload", StructType().add("metadata", marks))
    parents = [("_meta",), ("payload", "metadata")]
    assert list(list_marker_columns(row)) == [(*parent, name) for parent in parents for name in marks.names]


@pytest.mark.parametrize(("flags", "condition"), [((0, -1), "is_deleted = -1"), ((0, 1), "is_deleted = 1")])
def test_init_reads_the_true_of_access(flags, condition):
    (marker,) = find_markers({"is_deleted": "bigint"}, [{"is_deleted": flag} for flag in flags])
    assert (marker.condition, marker.doubt) == (condition, "")


@pytest.mark.long
def test_marks_of_deletes_that_nothing_reads(lake, tmp_path):
    value = "v STRING, is_deleted INT, meta STRUCT<op: STRING>"
    topic = lake.create_topic("t", key="id INT", value=value, settings={"unknown.columns": "ignore"})
    nested = deliver(tmp_path / "1.jsonl", {"id": 1, "meta": {"op": "U"}}, {"id": 2, "meta": {"op": "D"}})
    access = deliver(tmp_path / "2.csv", "id,v,is_deleted", "1,a,0", "2,b,-1")
    dropped = deliver(tmp_path / "3.csv", "id,v,op", "1,a,U", "2,b,D")
    for file, options, problem in [
        (nested, {}, "meta.op is 'D'.*ignored_delete:"),
        (access, {"delete_when": "is_deleted = 1"}, "is_deleted is '-1'.*missed_delete:"),
        (dropped, {}, "op is 'D'.*ignored_delete:"),
        (dropped, {"select": "id, v"}, "op is 'D'.*ignored_delete:"),
    ]:
        with pytest.raises(InvalidRequest, match=problem) as stop:
            topic.append(file, **options)
        assert stop.value.details["examples"] == ["id=2"]
    assert not any("look like" in text for text in topic.append(dropped, delete_when="op = 'D'").warnings)
    assert [row["id"] for row in topic.latest(fresh=True).collect()] == [1]
    with pytest.raises(Refused, match=r"would delete 1 of 1 row.* For example: id=1\."):
        topic.sync([{"id": 3, "v": "c"}])


@pytest.mark.long
def test_null_text_in_the_input_of_a_transform(lake, tmp_path):
    source = {"directory": tmp_path / "in", "transform": lambda df: df.selectExpr("id", "upper(v) AS v")}
    section = {"key": "id INT", "value": "v STRING", "settings": {"publish.table": True}, "sources": [source]}
    config = {"topics": {"t": section}}
    deliver(tmp_path / "in/1.csv", "id,v", "1,a")
    deliver(tmp_path / "in/2.csv", "id,v", r"2,\N")
    lake.apply(config)
    with pytest.raises(InvalidRequest, match=r"v has \\N.*ambiguous_text:"):
        lake.run(config)
    assert read_published(lake.spark, lake.root) == [(1, "A")]
    source["null"] = r"\N"
    lake.run(config)
    assert read_published(lake.spark, lake.root) == [(1, "A"), (2, None)]


@pytest.mark.long
def test_total_and_repeated_header_in_the_first_file(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    deliver("in/1.csv", "id,item,price,qty", "1,bolt,5 €,5", "id,item,price,qty", "2,nut,$6,6", "Total (2),,$11,11")
    assert cli("init t ./in --key-columns id --order-by none --yes").code == 0
    stopped = cli("run t")
    assert stopped.code == 2 and "total_row:" in stopped.err, stopped
    config = Path("lakelog.toml")
    config.write_text(config.read_text().replace('"./in"', """"./in", where = "id IS DISTINCT FROM 'Total (2)'" """))
    assert cli("run t").code == 0
    assert read_published(spark, tmp_path / "lake") == [("1", "bolt", "5 €", 5), ("2", "nut", "$6", 6)]


@pytest.mark.long
@pytest.mark.parametrize("form", ["csv", "parquet"])
def test_a_guessed_key_that_first_repeats_in_a_later_file(spark, cli, tmp_path, monkeypatch, form):
    def send(day, *rows):
        table = pyarrow.table(list(zip(*rows, strict=True)), names=["id", "item"])
        write_table = csv.write_csv if form == "csv" else parquet.write_table
        write_table(table, f"in/{day}.{form}")

    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    send(1, (1, "bolt"), (2, "nut"))
    assert cli("init t ./in --yes").code == 0
    send(2, (1, "pin"), (3, "cog"), (3, "cog"))
    send(3, (4, "bolt"), (4, "nut"))
    stopped = cli("run t")
    assert stopped.code == 2 and f"3.{form} has different rows for 1 key" in stopped.err, stopped
    assert "For example: id=4." in stopped.err
    assert read_published(spark, tmp_path / "lake") == [(1, "pin"), (2, "nut"), (3, "cog")]
    run_printed(cli, stopped.err, "input.hazards.allowed")
    assert cli("run t").code == 0
    assert read_published(spark, tmp_path / "lake")[-1] == (4, "nut")


@pytest.mark.long
def test_a_stream_does_not_bring_an_erased_key_back(lake, tmp_path):
    topic = lake.create_topic("t", key="id INT", value="v STRING", settings={"publish.table": True})
    deliver(tmp_path / "checkpoint/metadata", {"id": "query"})
    appender = BatchAppender(lake.root, "t", str(tmp_path / "checkpoint"))

    def send(number, *rows):
        appender(lake.spark.createDataFrame(rows, "id INT, v STRING"), number)

    def read():
        topic.merge()
        topic.publish()
        return read_published(lake.spark, lake.root)

    send(0, (1, "a"), (77, "secret"))
    topic.erase(77)
    with pytest.raises(InvalidRequest, match="1 record of erased keys") as stop:
        send(1, (1, "b"), (77, "secret"))
    assert "examples" not in stop.value.details
    topic.resume(accept=stop.value.details["accept"])
    send(1, (1, "b"), (77, "secret"))
    assert read() == [(1, "b")]
    topic.append([{"id": 77, "v": "new"}])
    send(2, (77, "newer"))
    assert read() == [(1, "b"), (77, "newer")]
