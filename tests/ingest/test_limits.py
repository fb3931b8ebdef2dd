"""Limits on record size, nesting and columns, and the error for a JVM that fails."""

import contextlib
import json
import subprocess
import sys
from pathlib import Path

import pyarrow
import pytest
from pyspark.sql.types import ArrayType, IntegerType, MapType, StringType, StructField, StructType

from lakelog import types_like
from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.opening import FileOptions, parse_request
from lakelog.ingest.limits import TOO_DEEP, check_json_schema, check_schema, compute_record_limit, is_too_deep
from lakelog.model.records import Types
from lakelog.storage.local_spark.crashes import translate_crash


@pytest.mark.parametrize(
    ("columns", "depth", "message"), [(4096, 1, None), (1, 64, None), (4097, 1, "4,097 columns"), (1, 65, "65 levels")]
)
def test_schema_limits(columns, depth, message):
    data_type = IntegerType()
    for _ in range(depth - 1):
        data_type = ArrayType(data_type)
    schema = StructType([StructField(f"c{index}", data_type) for index in range(columns)])
    with pytest.raises(InvalidRequest, match=message) if message else contextlib.nullcontext():
        check_schema(schema)


def test_keys_of_a_declared_map_are_not_columns():
    ddl = "OBJECT<" + ", ".join(f"`a:{index}`: BIGINT" for index in range(5000)) + ">"
    check_json_schema(ddl, Types(IntegerType(), MapType(StringType(), IntegerType())))
    with pytest.raises(InvalidRequest, match="5,000 columns"):
        check_json_schema(ddl, Types(IntegerType(), IntegerType()))


def test_json_depth_ignores_strings_and_siblings(spark):
    deepest = '{"a":[' * 32 + '"["' + "]}" * 32
    shallow = [deepest, json.dumps([[{}]] * 50_000), json.dumps(['"' * 50_001 + "[" * 99]), "[" + "{}," * 99]
    deep = [f"[{deepest}]", f"[[], {deepest}]", "[" * 100_000]
    rows = spark.createDataFrame([(text,) for text in shallow + deep], "text STRING")
    assert [row[0] for row in rows.select(is_too_deep("text")).collect()] == [False] * 4 + [True] * 3


@pytest.mark.long
def test_depth_is_limited_in_messages_and_samples(spark, write_file):
    deep = '{"a":' * 65 + "1" + "}" * 65
    messages = spark.createDataFrame([(b"1", deep.encode()), (b"2", b'{"a": 3}')], "key BINARY, value BINARY")
    types = Types(IntegerType(), MapType(StringType(), IntegerType()))
    rows = parse_request(spark, messages, FileOptions(decode="json"), types).rows.collect()
    assert [row.problem or row.value for row in rows] == [f"INVALID_RECORD\tvalue {TOO_DEEP}", {"a": 3}]
    with pytest.raises(InvalidRequest, match=TOO_DEEP):
        types_like(spark, write_file("a.jsonl", deep), ["a"])


def test_record_limit_follows_max_message_bytes():
    assert [compute_record_limit(size) for size in (1048588, 50 << 20)] == [4 << 20, 200 << 20]


def test_other_errors_are_not_crashes():
    assert translate_crash(ConnectionRefusedError("schema registry")) is None
    assert translate_crash(ValueError("java.lang.OutOfMemoryError")) is None


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.classic("starts and kills its own JVM")
def test_small_heap_survives_oversized_input(tmp_path):
    inbox = tmp_path / "in"
    inbox.mkdir()
    start = '{"key": {"id": 1}, "value": {"name": '
    too_long = "line 2: the record is longer than the limit of 4,194,304 bytes"
    wide = json.dumps({"key": {"id": 1}, "value": {f"c{index}": 1 for index in range(50_000)}})
    # Name: the first text, megabytes of filler, the last text, and the error.
    files = {
        "long.jsonl": (f'\n{start}"', 300, '"}}', too_long),
        "long.jsonl.zst": (f'\n{start}"', 300, '"}}', too_long),
        "long.json.lz4": (f'[\n{start}"', 300, '"}}]', too_long),
        "long.csv.gz": ("id,name\n1,", 300, "", too_long),
        "long-header.csv.zst": ("id,", 300, "", "no header ends within the first 1,048,576 bytes"),
        "near-limit.jsonl": (f'{start}"' + "x" * 1_048_000, 3, '"}}', "MESSAGE_TOO_LARGE"),
        "deep-mapped.jsonl": (start + "[" * 990 + "]" * 990 + "}}", 0, "", TOO_DEEP),
        "deep-objects.jsonl": (start + '{"a":' * 990 + "1" + "}" * 992, 0, "", TOO_DEEP),
        "numbers.jsonl": (start + "[" + "0," * 2_090_000 + "0]}}", 0, "", "INVALID_RECORD"),
        "wide-mapped.jsonl": (wide, 0, "", "columns, and the limit is 4,096"),
    }
    for name, (first, megabytes, last, _) in files.items():
        with pyarrow.output_stream(inbox / name) as stream:
            stream.writelines([first.encode(), *[b"x" * (1 << 20)] * megabytes, last.encode()])
    (inbox / "z.csv").write_text("id,name\n1,a\n")
    command = [sys.executable, "-m", "tests.ingest.small_heap", tmp_path]
    process = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    (inbox / "long.jsonl").unlink()
    assert process.returncode == 0, process.stdout + process.stderr[-500:]
    outcomes = json.loads(process.stdout.splitlines()[-1])
    print(outcomes, process.stderr)
    assert [name for name, (*_, error) in files.items() if error not in outcomes[name]] == []
    assert (outcomes["z.csv"], outcomes["command"]) == (1, 1)
    assert "identical records starting at offset 0" in outcomes["stale offset"]
    assert "Traceback" not in process.stderr
    for message in (outcomes["out of memory"], outcomes["job"], process.stderr.splitlines()[-1]):
        assert "SPARK_CRASHED" in message and "spark.driver.memory=1g" in message and "\n" not in message
