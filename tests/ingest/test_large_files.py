"""Large files are read by several tasks, and keep their record order, line numbers and quoted line breaks."""

from __future__ import annotations

import gzip

import pytest

from lakelog.errors import InvalidRecords
from lakelog.ingest.files import lines, tasks
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.log import bulk
from lakelog.storage.statement import override_conf
from tests.ingest.large_files import treat_as_large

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


@pytest.mark.parametrize(
    ("name", "is_remote"),
    [
        ("a.csv", True),
        *[pytest.param(name, False, marks=pytest.mark.long) for name in FILES],
        pytest.param("a.jsonl", True, marks=pytest.mark.long),
    ],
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
