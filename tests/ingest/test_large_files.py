"""Large files are read by several tasks, and keep their record order, line numbers and quoted line breaks."""

from __future__ import annotations

import contextvars
import gzip
import os

import pytest

from lakelog.errors import InvalidRecords, Refused
from lakelog.ingest.files import lines, tasks
from lakelog.ingest.inputs.inference import types_like
from lakelog.ingest.inputs.opening import FileOptions, open_input, parse_request
from lakelog.log import bulk
from lakelog.storage import frames
from lakelog.storage.statement import override_conf
from tests.ingest.large_files import treat_as_large
from tests.serverless import simulate_serverless

ROWS = 900
CSV = "id,note\n" + "".join(f'{index},"note\r\n{index}"\r\n' for index in range(ROWS))
JSON = "".join(f'{{"id": {index}, "note": "note\\r\\n{index}"}}\n\n' for index in range(ROWS))
FILES = {"a.csv": CSV, "a.csv.gz": CSV, "a.jsonl": JSON, "a.jsonl.gz": JSON}


@pytest.fixture
def topic(lake, monkeypatch):
    treat_as_large(monkeypatch)
    with override_conf(lake.spark, {"spark.sql.files.maxPartitionBytes": "7001"}):
        yield lake.create_topic("notes", key="id INT", value="note STRING")


def write(path, text):
    path.write_bytes(gzip.compress(text.encode()) if path.suffix == ".gz" else text.encode())
    return str(path)


def count_tasks(topic, path):
    opened = open_input(topic.spark, path, FileOptions(), topic.types)
    return opened.origin.rows.selectExpr("spark_partition_id()").distinct().count()


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "is_remote"), [("a.csv", True), ("a.jsonl", True), *[(name, False) for name in FILES]]
)
def test_order_and_line_numbers_are_kept(topic, tmp_path, monkeypatch, name, is_remote):
    if is_remote:
        for module in (tasks, lines):
            monkeypatch.setattr(module, "resolve_local_files", lambda spark, uris: None)
    path = write(tmp_path / name, FILES[name])
    assert count_tasks(topic, path) > 1
    topic.append(path)
    rows = sorted(topic.read().select("offset", "key.id", "value.note").collect())
    assert rows == [(index, index, f"note\r\n{index}") for index in range(ROWS)]

    with pytest.raises(InvalidRecords) as rejected:
        topic.append(write(tmp_path / f"b{name}", FILES[name].replace("800,", "8.5,")))
    (problem,) = rejected.value.details["problems"]
    assert (problem["record"], problem["line"]) == (800, 1602 if "csv" in name else 1601)


@pytest.mark.long
def test_split_and_whole_files_load_together(topic, tmp_path):
    rows = [f"{index},n\n" for index in range(2003)]
    write(tmp_path / "1.csv", "id,note\n" + "".join(rows[:500]) + ",\n" + "".join(rows[500:1000]) + ",\n")
    write(tmp_path / "2.csv", "id,note\n" + "".join(rows[1000:1003]))
    write(tmp_path / "10 %.csv", ("ID,note\n" + "".join(rows[1003:])).replace(",", ";"))
    result = topic.append(str(tmp_path / "*.csv"))
    assert topic.read().filter("offset = key.id").count() == result.records == 2003
    assert list(result.warnings) == ["Skipped 2 rows without values in 1.csv.", "Detected the CSV delimiter ';'."]


@pytest.mark.long
def test_bulk_load_of_many_chunks_keeps_the_order(topic, tmp_path, monkeypatch):
    monkeypatch.setattr(bulk, "MAX_CHUNKS_PER_CACHE", 2)
    loaded = topic.load(write(tmp_path / "a.csv", CSV), identity="a", chunk=200)
    assert (loaded.chunks, loaded.records) == (5, ROWS)
    assert topic.read().filter("offset = key.id").count() == ROWS


@pytest.mark.long
@pytest.mark.parametrize("form", ["csv", "json"])
def test_file_that_spark_wrote_loads_after_a_correction(topic, tmp_path, form):
    rows = topic.spark.range(0, ROWS, 1, 1).selectExpr("id", "'wrong' AS note")
    rows.write.format(form).option("header", "true").save(str(tmp_path / "out"))
    (part,) = (tmp_path / "out").glob("part-*")
    assert part.with_name(f".{part.name}.crc").exists()
    part.write_text(part.read_text().replace("wrong", "right"))
    request = parse_request(topic.spark, str(tmp_path / "out"), None, topic.types)
    assert sorted(request.rows.select("key.id", "value.note").collect()) == [(index, "right") for index in range(ROWS)]


@pytest.mark.long
@pytest.mark.parametrize("is_remote", [False, True])
def test_file_that_is_replaced_while_its_parts_are_read_is_refused(topic, tmp_path, monkeypatch, is_remote):
    if is_remote:
        monkeypatch.setattr(tasks, "resolve_local_files", lambda spark, uris: None)
    path, checkpoint = write(tmp_path / "a.csv", CSV), frames.checkpoint_lazily
    os.utime(path, (0, 0))

    def replace_file(rows):
        write(tmp_path / "a.csv", CSV.replace('"note', '"text'))
        return checkpoint(rows)

    monkeypatch.setattr(frames, "checkpoint_lazily", replace_file)
    with pytest.raises(Refused, match=r"a\.csv changed while it was being read") as refused:
        topic.append(path)
    assert refused.value.name == "SOURCE_CHANGED"


@pytest.mark.long
@pytest.mark.parametrize(("name", "operation"), [("a.jsonl", "append"), ("a.jsonl", "sync"), ("a.csv.gz", "append")])
def test_any_text_file_that_is_replaced_is_refused(topic, tmp_path, monkeypatch, name, operation):
    path, checkpoint = write(tmp_path / name, FILES[name]), frames.checkpoint_lazily
    os.utime(path, (0, 0))

    def replace_file(rows):
        write(tmp_path / name, FILES[name].replace("note\r", "text\r").replace("note\\r", "text\\r"))
        return checkpoint(rows)

    monkeypatch.setattr(frames, "checkpoint_lazily", replace_file)
    with pytest.raises(Refused, match=f"{name} changed while it was being read"):
        getattr(topic, operation)(path)
    assert topic.read().isEmpty()


@pytest.mark.long
@pytest.mark.parametrize("extension", ["csv", "jsonl"])
def test_file_that_is_named_twice_is_read_once(topic, tmp_path, extension):
    (tmp_path / "in").mkdir()
    large = write(tmp_path / f"in/large 1%.{extension}", FILES[f"a.{extension}"])
    small = write(tmp_path / f"in/small.{extension}", "id,note\n1,a\n" if extension == "csv" else '{"id": 1}\n')
    for paths in ([small, large, small, large], [f"{tmp_path}/in", small], [f"{tmp_path}/in/*.{extension}", large]):
        assert parse_request(topic.spark, paths, None, topic.types).rows.count() == ROWS + 1


@pytest.mark.long
def test_types_are_inferred_without_a_place_for_the_pieces(spark, tmp_path, monkeypatch):
    treat_as_large(monkeypatch)
    path = write(tmp_path / "a.csv", CSV)
    with simulate_serverless(spark):
        # No topic has been opened in a new context, so there is no scratch space.
        types = contextvars.Context().run(types_like, spark, path, key_columns=["id"])
    assert types == {"key": "id BIGINT", "value": "note STRING"}
