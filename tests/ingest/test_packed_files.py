"""Zip archives, records inside a JSON object, several time formats, and Parquet columns without values."""

import io
import json
import zipfile

import pandas
import pytest

from lakelog import InvalidRequest
from lakelog.ingest.files import lines
from lakelog.ingest.files.tasks import SampledStream
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.sources.files.file_rows import read_rows
from lakelog.sources.files.listing import hash_unpacked, list_files

CSV = "id,qty\n1,5\n"


def write_zip(path, members):
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, text in members.items():
            archive.writestr(name, text)
    return str(path)


def read_only_file(folder):
    (file,) = list_files(str(folder), recursive=False)
    return read_rows(file, FileOptions(), ["id"], None).rows


def split(text, path, limit=1000):
    return list(map(json.loads, lines.read_records(SampledStream(io.BytesIO(text.encode())), limit, path)))


@pytest.mark.parametrize("name", ["d.zip", "d.csv.zip", "D.2026.ZIP"])
def test_the_data_file_of_an_archive_is_found(tmp_path, name):
    write_zip(tmp_path / name, {"out/": "", "README.txt": "hi", "__MACOSX/out/._d.csv": "x", "out/d.csv": CSV})
    assert read_only_file(tmp_path) == [{"id": "1", "qty": "5"}]
    assert hash_unpacked(*list_files(str(tmp_path), recursive=False)).unpacked.size == len(CSV)


@pytest.mark.parametrize("name", ["d.zip", "d.csv.zip"])
def test_unusable_archives_are_rejected(tmp_path, name):
    cases = {
        "this one has a.csv, b.csv": {"a.csv": CSV, "b.csv": CSV},
        "this one has none": {"out/": ""},
        "longer than the limit": {"a.csv": CSV + "2," + "9" * (5 << 20)},
    }
    for message, members in cases.items():
        write_zip(tmp_path / name, members)
        with pytest.raises(InvalidRequest, match=f"{name}.*{message}"):
            read_only_file(tmp_path)
    (tmp_path / name).write_bytes((tmp_path / name).read_bytes()[:-30])
    with pytest.raises(InvalidRequest, match=f"{name}.*corrupt"):
        read_only_file(tmp_path)


@pytest.mark.parametrize("chunk", [1, 3, 7, 1000])
@pytest.mark.parametrize(
    ("text", "path", "ids"),
    [
        ('{"took": 12.5e-1, "data": [{"id": 1}, {"id": 2}], "next": null}', "data", [1, 2]),
        ('{"a": {"data": [{"id": 9}]},\n"b": {"data": [{"id": 1}]}}', "b.data", [1]),
        ('{"data": [{"id": 1}]}\n{"data": []}\n{"data": [{"id": 2}]}\n', "data", [1, 2]),
        ('[{"id": 1}]', "data", [1]),
    ],
)
def test_records_are_found_at_their_path(monkeypatch, chunk, text, path, ids):
    monkeypatch.setattr(lines, "CHUNK", chunk)
    assert split(text, path) == [{"id": number} for number in ids]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"error": "try later"}', "has no array data"),
        ('{"data": null}', "has no array data"),
        ('{"data": [{"id": 1}', "the array is not closed"),
        ('{"data": [{"id": 1}]', "the object is not closed"),
        ("<html>", "is not JSON"),
        ('{"a":' * 100, "nested too deeply"),
    ],
)
def test_a_broken_document_is_no_empty_table(text, message):
    with pytest.raises(lines.RecordError, match=message):
        split(text, "data")


def test_the_size_limit_applies_to_each_record_of_a_document():
    rows = [{"id": number} for number in range(500)]
    assert split(json.dumps({"other": rows, "data": rows}), "data", limit=50) == rows
    with pytest.raises(lines.RecordError, match="longer than the limit"):
        split(json.dumps({"data": [{"id": "x" * 50}]}), "data", limit=50)


@pytest.mark.long
def test_spark_reads_archives_and_documents(read_texts, tmp_path, locate):
    pandas.DataFrame({"id": [1], "qty": [5]}).to_csv(tmp_path / "d.csv.zip", index=False)
    assert read_texts(locate(tmp_path / "d.csv.zip"), "id INT", "qty INT") == ["{1} {5}"]
    path = write_zip(tmp_path / "d.zip", {"d.json": '{"count": 1, "data": [{"id": 1, "qty": 5}]}'})
    assert read_texts(locate(path), "id INT", "qty INT", record_path="data") == ["{1} {5}"]


@pytest.mark.long
def test_several_patterns_must_agree(read_texts, write_file):
    path = write_file("d.csv", "id,at", "1,1/22/2026 17:00", "2,1/23/26 17:00", "3,2/2/26 1:00", "4,2/4/26 1:00")
    patterns = ["M/d/yyyy H:mm", "M/d/yy H:mm", "d/M/yy H:mm"]
    *loaded, rejected = read_texts(path, "id INT", "at TIMESTAMP_NTZ", timestamp_format=patterns)
    assert loaded == ["{1} {2026-01-22 17:00:00}", "{2} {2026-01-23 17:00:00}", "{3} {2026-02-02 01:00:00}"]
    assert 'read it differently; to accept several, pass timestamp_format = ["M/d/yyyy H:mm", ' in rejected


@pytest.mark.long
def test_pandas_columns_without_values_are_null(read_texts, tmp_path, locate):
    empty = str(tmp_path / "1.parquet")
    filled = str(tmp_path / "2.parquet")
    pandas.DataFrame({"id": [1], "note": [None], "day": [float("nan")], "tags": [[]], "new": [None]}).to_parquet(empty)
    pandas.DataFrame({"id": [2], "note": ["x"]}).to_parquet(filled)
    types = ("id INT", "note STRING, day DATE, tags ARRAY<STRING>")
    assert read_texts(locate(empty), *types, policy="add") == ["{1} {null, null, []}"]
    assert read_texts(locate([empty, filled]), *types, policy="add") == ["{1} {null, null, []}", "{2} {x, null, null}"]
    pandas.DataFrame({"id": [2], "note": [1.5]}).to_parquet(filled)
    with pytest.raises(InvalidRequest, match="note is double, the topic has string"):
        read_texts(locate(filled), *types)
