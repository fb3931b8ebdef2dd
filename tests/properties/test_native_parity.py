"""The native writer and the Spark writer accept, reject and store the same things, on seeded random input."""

import datetime
import json
import math
import random
import shutil
from dataclasses import replace
from decimal import Decimal
from pathlib import Path

import pyarrow
import pytest
from pyspark.sql import functions as F

from lakelog import CommitLog, InvalidRecords, Lake, LakelogError
from lakelog.ingest.inputs.opening import parse_request
from lakelog.ingest.staging.native import collect_input, stage_input
from lakelog.ingest.staging.spark import validate_records
from lakelog.ingest.values.native_records import hash_key, to_python
from lakelog.model import delta_types
from lakelog.model.config import TopicConfig
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, parse_declared_type
from lakelog.model.topic_log import TopicLog
from lakelog.storage.deltars.rows import from_arrow_type
from tests.conftest import NOON
from tests.ingest.value_cases import DEFAULT

TIME = datetime.datetime(2026, 3, 14, 10, 0, 0, 123456)
ZONES = "Z +1 +0130 +130 -01:30:15 +19:00 GMT+2 UTC Europe/Berlin europe/berlin Mars/Base".split()
TEXTS = [
    *dict.fromkeys(text for _, text, _ in DEFAULT),
    *"true FALSE yes 0 NaN -inf Infinity 1_000 ١٢ 0x1f 1d é😀 1500-02-28 2026-3-4".split(),
    *["", " ", "a\n\0", "2026-03-14 24:00", "2026-03-29 02:30:00 Europe/Berlin", "2026-10-25 02:30:00 Europe/Berlin"],
    *[f"2026-03-14 10:00:00 {zone}" for zone in ZONES],
]
INTEGERS = [0, -1, 127, 128, -129, 2**24 + 1, 2**31, 2**53 + 1, 2**63 - 1, -(2**63), NOON, 20_000 * 86_400_000]
FLOATS = [0.0, -0.0, 3.0, 0.1, 0.1 + 0.2, 1250.5, 1e-7, 12345678.0, 1e16, 1e16 + 2, 1e39]
DECIMALS = [Decimal(text) for text in ("0", "1.000", "-1.28", "1.239", "1200", "9999999999.99", "10000000000")]
ANY = [
    *[*TEXTS, *INTEGERS, *FLOATS, *DECIMALS, None, True, False, 2**63, 10**30, 10**40, b"\xff", TIME, TIME.date()],
    *[[], [1, None], ["x"], {}, {"b": 1, "a": None, "😀": 2, "\uffff": 3}, {"hex": "0"}, {"a": [1e-7, 2.5]}],
]
SCALARS = (
    "y TINYINT, i BIGINT, m DECIMAL(12,2), f FLOAT, x DOUBLE, o BOOLEAN, s STRING, b BINARY, d DATE, t TIMESTAMP,"
    " n TIMESTAMP_NTZ"
)
COLUMNS = [
    pyarrow.array(TEXTS),
    pyarrow.array(INTEGERS),
    pyarrow.array([*FLOATS, math.nan, math.inf]),
    pyarrow.array([0.1, -0.0, 3.0, 2.0**24, math.nan], pyarrow.float32()),
    pyarrow.array(DECIMALS),
    pyarrow.array([b"ok", b"\xff"]),
    pyarrow.array([True, False]),
    pyarrow.array([TIME.date()]),
    pyarrow.array([TIME, datetime.datetime(1500, 1, 1)]),
    pyarrow.array([TIME], pyarrow.timestamp("us", "UTC")),
]
COMPARED = ("partition", "key", "value", "headers", "timestamp", "tombstone", "stamped")


def build_logs(spark, key, value, settings=None):
    """Describe one topic for each writer, without creating its tables."""
    declared = parse_declared_type(key, what="key"), parse_declared_type(value, what="value")
    config = TopicConfig(settings or {}, {})
    log = TopicLog("t", "/lake", "id", spark, None, None, Types(*declared), 5, config, OrderingRule.from_config(config))
    return log, replace(log, spark=None, types=Types(*(delta_types.from_json(side.json()) for side in declared)))


def stage_natively(log, source):
    try:
        (record,) = stage_input(log, collect_input(log, source), NOON, listed=1).rows
    except InvalidRecords as error:
        (problem,) = error.problems
        return "\t".join(filter(None, (error.name, problem.get("kind"), problem["reason"])))
    return [*(getattr(record, name) for name in COMPARED), record.size]


def assert_same_staging(logs, source):
    """Compare each record's problem, or else its stored form and size."""
    log, native = logs
    staged = validate_records(log, parse_request(log.spark, source, None, log.types).rows, NOON)
    staged = staged.withColumn("value", F.expr("if(problem IS NULL, value, NULL)")).toArrow()
    expected = zip(*(to_python(staged[name]) for name in ("problem", *COMPARED, "octets")), strict=True)
    differences = []
    for number, (problem, *stored) in enumerate(expected):
        record = source[number : number + 1]
        actual = stage_natively(native, record)
        if repr(actual) != repr(problem or stored):
            shown = record if isinstance(record, list) else number
            differences.append(f"{shown}\n  Spark  {problem or stored!r}\n  native {actual!r}")
    assert not differences, "\n".join(differences)
    assert 0 < staged["problem"].null_count < staged.num_rows == len(source)


def test_python_values(spark):
    logs = build_logs(spark, "STRING", f"{SCALARS}, l ARRAY<INT>, p MAP<STRING,INT>, r STRUCT<a: ARRAY<DOUBLE>>")
    draw = random.Random(1)
    numbers = [round(draw.uniform(-9, 9), draw.randrange(9)) * 10 ** draw.randrange(-6, 14) for _ in range(40)]
    pairs = [(name, item) for name in logs[0].types.value.names for item in [*ANY, *numbers]]
    # A datetime for a DATE fails in the serializer that both writers share.
    assert_same_staging(
        logs, [{"key": name, "value": {name: item}} for name, item in pairs if (name, item) != ("d", TIME)]
    )


def test_arrow_conversions(spark):
    """Every pair of types is either rejected as a column, or converted value by value."""
    convertible = {}
    for name, target in map(str.split, SCALARS.split(", ")):
        log, native = build_logs(spark, "INT", target)
        for number, column in enumerate(COLUMNS):
            table = pyarrow.table({"key": [1], "value": column[:1]})
            try:
                stage_natively(native, table)
                convertible[f"{name}{number}"] = target, column
            except LakelogError as error:
                with pytest.raises(type(error)) as other:
                    parse_request(spark, table, None, log.types)
                assert str(other.value) == str(error)
    parts = [pyarrow.table({"key": range(len(column)), name: column}) for name, (_, column) in convertible.items()]
    logs = build_logs(spark, "INT", ", ".join(f"{name} {target}" for name, (target, _) in convertible.items()))
    assert_same_staging(logs, pyarrow.concat_tables(parts, promote_options="default"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("key", "value", "settings"),
    [
        ("id INT, region STRING", "amount INT", {"compaction.header.encoding": "varlong", "tombstone.strict": "true"}),
        ("STRING", "amount INT", {"compaction.header.encoding": "text", "cleanup.policy": "delete"}),
        ("id INT", "STRING", {"message.timestamp.type": "LogAppendTime"}),
    ],
)
def test_record_layouts_and_settings(spark, key, value, settings):
    versions = [1, -1, "12", "+", "9" * 19, b"\x80\x01", b"\x80", None, 1.5]
    metadata = {
        "headers": [[], "x", [["seq"]], [[1, 1]], *[[["seq", "x"], ["seq", version]] for version in versions]],
        "timestamp": [NOON, NOON - 5000, NOON + 10**9, -1, 0, 10**15, 1.5, "2023-11-14 22:13:20", None],
        "tombstone": [True, True, False, None, 1],
        "partition": [0, 4, 5, -1, "1", 2**31],
        "expected_offset": [-1, 3, "3"],
    }
    keys = ["a", "b", "x" * 30] if key == "STRING" else [{"id": 1}, {"ID": 2}, {"id": 3}, {"id": None}]
    values = ["v", "", None] if value == "STRING" else [{"amount": 1}, {" Amount": "2"}, {"amount": None}, {}, None]
    noise = [{"key": None}, {"other": 1}, {"value": 7}, {"value": {"other": 1}}, {"Value": None}, {"Unnamed: 0": 1}]
    draw, records = random.Random(key), []
    for _ in range(600):
        flat, record = draw.random() < 0.5, {}
        for side, item in (("key", draw.choice(keys)), ("value", draw.choice(values))):
            if draw.random() < 0.95:
                record |= item if flat and isinstance(item, dict) else {side: item}
        if flat and "region" in key and draw.random() < 0.9:
            record["region"] = draw.choice(["north", None])
        record |= {"_" * flat + name: draw.choice(items) for name, items in metadata.items() if draw.random() < 0.2}
        records.append(record | (draw.choice(noise) if draw.random() < 0.15 else {}))
    strict = {
        "compaction.strategy": "header",
        "compaction.strategy.header": "seq",
        "compaction.header.invalid": "reject",
        "max.message.bytes": "32",
        "message.timestamp.before.max.ms": "1000",
    }
    assert_same_staging(build_logs(spark, key, value, strict | settings), records)


@pytest.mark.long
def test_key_hashes(spark):
    narrow = [pyarrow.array([-1, 5], name) for name in ("int8", "int16", "int32")]
    columns = [*COLUMNS, *narrow, pyarrow.array(DECIMALS, pyarrow.decimal128(30, 3))]
    parts = [pyarrow.table({f"c{number}": column, "last": range(len(column))}) for number, column in enumerate(columns)]
    table = pyarrow.concat_tables(parts, promote_options="default")
    key_type = from_arrow_type(pyarrow.struct(table.schema))
    hashes = spark.createDataFrame(table, key_type.simpleString()).selectExpr("xxhash64(struct(*))").collect()
    assert [hash_key(key, key_type) for key in to_python(table.to_struct_array())] == [row[0] for row in hashes]


def draw_request(draw, ends):
    records = []
    for _ in range(draw.choice([0, 1, 3, 4])):
        value = {"at": TIME, "tags": ["a"], "amount": draw.choice([1, 2, 3, 4, 5, None, 2**40])}
        record = {"key": draw.choice("abcd"), "value": draw.choice([value, value, None]), "timestamp": None}
        record["timestamp"] = draw.choice([None, -1, NOON - 10**9, -(10**13) * 2])
        records.append(record | {"expected_offset": draw.choice([-1] * 8 + [0, *ends.values()])})
    options = {
        "token": draw.choice([None, None, "first", "second"]),
        "expected_offset": draw.choice([None, None, ends, ends, {0: 0}]),
        "epoch": draw.choice([None] * 7 + [0, 1]),
    }
    return pyarrow.Table.from_pylist(records) if records and draw.random() < 0.4 else records, options


def try_append(topic, source, options):
    try:
        return replace(topic.append(source, **options), batch=None)
    except LakelogError as error:
        return error.name, str(error).replace(topic.root, ""), error.details


def read_stored(spark, topic):
    """Read every row through Spark, and the statistics of every file."""
    rows = spark.read.format("delta").load(topic.bronze.path).drop("batch").toArrow()
    commits = sorted(Path(topic.bronze.path).glob("_delta_log/*.json"))
    adds = [add for path in commits for line in path.read_text().splitlines() if (add := json.loads(line).get("add"))]
    files = [json.dumps([add["partitionValues"], json.loads(add["stats"])], sort_keys=True) for add in adds]
    return sorted(map(repr, rows.to_pylist())), sorted(files)


@pytest.mark.parametrize(
    ("scope", "steps"),
    [("partition", 0), *[pytest.param(scope, 8, marks=pytest.mark.long) for scope in ("partition", "key")]],
)
def test_sequences_of_appends(lake, tmp_path, clock, scope, steps):
    config = {"segment.bytes": 100, "check.expected.offsets.scope": scope, "producer.id.expiration.ms": 6000}
    value = "amount INT, at TIMESTAMP, tags ARRAY<STRING>, note STRING"
    topic = lake.create_topic("t", key="STRING", value=value, partitions=2, settings=config)
    native = Lake(str(shutil.copytree(lake.root, tmp_path / "twin")), clock=clock).topic("t")
    first = [{"key": key, "value": {"at": TIME}, "headers": [["h", 1]], "partition": 0} for key in "ab"]
    requests = [(first, {"token": "first"})] * 2
    if steps:
        requests += [(first, {"expected_offset": {0: 0}}), ([first[1] | {"expected_offset": 1}], {})]
        requests += [(pyarrow.table({"key": ["e"]}), {})]
    draw, outcomes = random.Random(scope), []
    for request in [*requests, *[None] * steps]:
        request = request or draw_request(draw, native.ends())
        outcomes.append([try_append(writer, *request) for writer in (topic, native)])
        clock.tick(1000)
    assert [pair for pair in outcomes if pair[0] != pair[1]] == []
    assert read_stored(lake.spark, native) == read_stored(lake.spark, topic)


@pytest.mark.long
def test_writers_take_turns_across_checkpoints_and_maintenance(lake, clock):
    topic = lake.create_topic("t", key="STRING", value="at TIMESTAMP, count INT")
    native = Lake(lake.root, clock=clock).topic("t")
    log = CommitLog(native)
    log.bootstrap()
    for number in range(110):
        if number == 9:
            # Spark writes a checkpoint at version 10.
            topic.append({"key": "spark", "value": {"at": TIME}}, token="spark")
            assert [row.value.at.replace(tzinfo=None) for row in log.catch_up()] == [TIME]
        log.append([{"key": "counter", "count": number}])
    assert not Path(topic.bronze.path, "_delta_log/._last_checkpoint.crc").exists()
    topic.snapshot("good")
    for number in range(20):
        native.append({"key": "wrong", "value": {}}, token=f"wrong {number}")
    assert topic.append([], token="wrong 0").repeated and native.append([], token="spark").repeated
    lake.spark.sql(f"OPTIMIZE {topic.bronze.sql()}")
    assert all(native.append([], token=f"wrong {number}").repeated for number in range(20))
    topic.restore("good")
    with pytest.raises(LakelogError, match="expects epoch 0"):
        log.append([{"key": "counter", "count": -1}])
    topic.configure(value="at TIMESTAMP, count INT, note STRING")
    assert native.append({"key": "new", "note": "added"}, token="wrong 0", epoch=1).offsets == {0: (111, 112)}
    topic.merge()
    latest = {row["key"]: (row["count"], row["note"]) for row in topic.latest().collect()}
    assert latest == {"spark": (None, None), "counter": (109, None), "new": (None, "added")}
    assert topic.verify().problems == []
