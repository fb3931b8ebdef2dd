"""Files as people save them, their order, and the options that describe them."""

import json

import pyarrow
import pytest
from pyarrow import parquet

from lakelog.errors import InvalidRecords, InvalidRequest
from lakelog.ingest.files import lines, tasks
from lakelog.ingest.identity import identify_files
from lakelog.ingest.inputs.opening import FileOptions, detect_format, open_files
from tests.ingest.saved_files import write

CSV = "id,name\n1,Åsa\n2,Bo\n"
RECORDS = [{"key": {"id": 1}, "value": {"name": "Åsa"}}, {"key": {"id": 2}, "value": {"name": "Bo"}}]
NDJSON = "".join(json.dumps(record) + "\n" for record in RECORDS)
ROWS = [(1, "Åsa"), (2, "Bo")]


@pytest.fixture(scope="module")
def topic(shared_lake):
    return shared_lake.create_topic("saved", key="id BIGINT", value="name STRING")


def read_rows(topic, result):
    return [(row.key.id, row.value.name) for row in topic.read(0, result.offsets[0][0]).collect()]


@pytest.mark.long
def test_each_csv_file_has_its_own_layout(topic, tmp_path, locate):
    contents = {
        "a.csv": "Sales report;\n;\n" + CSV.replace(",", ";"),
        "b.tsv": CSV.replace(",", "\t").encode("utf-16"),
        "c.csv.zst": CSV.replace("\n", ",\r"),
        "d.csv.bz2": "sep=,\n" + CSV.replace(",", ", ") + ",\n",
    }
    result = topic.append(locate(write(tmp_path, contents)))
    assert read_rows(topic, result) == ROWS * 4
    assert result.warnings == {
        "Detected the CSV delimiter ';'.": 0,
        "Skipped 2 lines above the CSV header.": 0,
        "Detected the CSV encoding utf-16.": 0,
        "Detected CR line ends.": 0,
        "Skipped empty CSV columns without a name.": 0,
        "Skipped 1 line above the CSV header.": 0,
        "Skipped the spaces after CSV delimiters.": 0,
        "Skipped 1 row without values in d.csv.bz2.": 0,
    }


@pytest.mark.long
def test_json_files_load_in_the_given_order(topic, tmp_path, locate):
    contents = {
        "z é%20.json.gz": json.dumps(RECORDS[::-1], indent=2),
        "b.jsonl.zst": NDJSON,
        "c.jsonl.bz2": NDJSON.encode("utf-16"),
        "a.json": "[]",
    }
    result = topic.append(locate(write(tmp_path, contents)), file_order="given")
    assert (read_rows(topic, result), result.warnings) == (ROWS[::-1] + ROWS * 2, {})


@pytest.mark.long
def test_errors_name_the_file_and_position(topic, tmp_path, locate):
    with pytest.raises(InvalidRecords) as caught:
        topic.append(locate(write(tmp_path, {"b.jsonl.zst": NDJSON + "\n5\n", "a.jsonl": "5\n"})), file_order="given")
    # Only the workers see whether a remote zstd file has lines, so its records are counted instead.
    unit, number = ("line", 4) if locate(tmp_path) == str(tmp_path) else ("row", 3)
    locations = [(problem["file"], problem[unit]) for problem in caught.value.problems]
    assert locations == [(locate(tmp_path / "b.jsonl.zst"), number), (locate(tmp_path / "a.jsonl"), 1)]
    with pytest.raises(InvalidRequest, match=f"^{locate(tmp_path)}/c d.json, line 1: the array is not closed. Nothing"):
        topic.append(locate(write(tmp_path, {"c d.json": json.dumps(RECORDS)[:-1]})))


@pytest.mark.long
def test_numbers_in_file_names_compare_by_value(read_texts, tmp_path, locate):
    paths = write(tmp_path, {f"day {day}.csv": f"id,name\n1,{day}\n" for day in (10, 9)})
    for source in (paths, str(tmp_path)):
        assert read_texts(locate(source), "id BIGINT", "name STRING") == ["{1} {9}", "{1} {10}"]


@pytest.mark.long
def test_csv_that_spark_wrote_keeps_its_quotes(spark, read_texts, tmp_path, locate):
    names = ['say "hi"', '5"', "C:\\new", "a,\\b", '\\"', "a,b\\"]
    frame = spark.createDataFrame(list(enumerate(names)), "id BIGINT, name STRING")
    frame.coalesce(1).write.csv(str(tmp_path / "out"), header=True)
    texts = read_texts(locate(tmp_path / "out"), "id BIGINT", "name STRING")
    assert texts == [f"{{{index}}} {{{name}}}" for index, name in enumerate(names)]


@pytest.mark.long
def test_bulk_load_keeps_the_given_order(topic, tmp_path):
    paths = [str(tmp_path / f"day{day}.parquet") for day in (9, 10)]
    for day, path in zip((9, 10), paths, strict=True):
        parquet.write_table(pyarrow.table({"id": [day, day], "name": ["a", "b"]}), path)
    result = topic.load(paths, identity=identify_files(paths), chunk=3, file_order="given")
    assert read_rows(topic, result) == [(9, "a"), (9, "b"), (10, "a"), (10, "b")]


@pytest.mark.long
def test_files_that_only_spark_can_open_are_detected(spark, tmp_path, monkeypatch):
    for module in (tasks, lines):
        monkeypatch.setattr(module, "resolve_local_files", lambda spark, uris: None)
    table = open_files(spark, write(tmp_path, {"a.csv": "", "b [1].csv": CSV.replace(",", ";")}), FileOptions())
    assert list(table.columns) == ["id", "name"]
    for path in write(tmp_path, {"a.json": json.dumps(RECORDS), "b.json": NDJSON, "c.json": NDJSON.encode("utf-16")}):
        assert [json.loads(row.text) for row in lines.read_lines(spark, [path]).rows.collect()] == RECORDS


@pytest.mark.parametrize(
    ("names", "form"),
    [
        ("_SUCCESS .part-0.snappy.parquet.crc part-0.snappy.parquet", "parquet"),
        ("part-0.json.gz part-1.json", "ndjson"),
        ("a.csv b.json", None),
        ("_SUCCESS", None),
        ("_delta_log/0.json part-0.parquet", "parquet"),
        ("day=1/part-0.csv", None),
    ],
)
def test_directory_has_the_format_of_its_files(tmp_path, names, form):
    for name in names.split():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    if form is None:
        with pytest.raises(InvalidRequest, match="cannot detect the format"):
            detect_format([str(tmp_path)], None)
    else:
        assert detect_format([str(tmp_path)], None) == form


def test_identity_depends_on_a_given_order(tmp_path):
    paths = write(tmp_path, {"a.csv": CSV, "b.csv": CSV})
    forward, backward = identify_files(paths), identify_files(paths[::-1])
    assert forward.in_order("given") == backward.in_order("path") != backward.in_order("given")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"file_order": "time"}, "must be 'path' or 'given'"),
        ({"skip_lines": -1}, "number of lines above the header"),
        ({"date_format": ""}, "must be a pattern"),
        ({"thousands_separator": "."}, "Add decimal_comma=True"),
        ({"thousands_separator": "0"}, "must be a comma"),
    ],
)
def test_invalid_options_are_rejected(options, message):
    with pytest.raises(InvalidRequest, match=message):
        FileOptions.of(**options)
