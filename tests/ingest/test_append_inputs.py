"""The kinds of input that append accepts."""

from __future__ import annotations

import datetime
import gzip
import json
import shutil
import subprocess
import sys
import textwrap
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from pyspark.sql import functions as F
from pyspark.sql.types import StringType

from lakelog import InvalidRecords, InvalidRequest, Lake, NotFound
from lakelog.api.binding.access import get_context
from lakelog.ingest.inputs.opening import parse_request
from lakelog.ingest.staging import spark as staging
from lakelog.model.records import Types
from lakelog.storage import frames
from tests.conftest import NOON
from tests.tables import write_lines

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from lakelog import Topic

UTC = datetime.UTC


def _collect_rows(frame: DataFrame) -> list[tuple[Any, ...]]:
    return [tuple(row) for row in frame.collect()]


def _read_log(topic: Topic, *columns: str) -> list[tuple[Any, ...]]:
    return _collect_rows(topic.read().selectExpr(*columns))


@pytest.fixture(scope="module")
def orders(shared_lake: Lake) -> Topic:
    """A topic with STRUCT key and value."""
    return shared_lake.create_topic(
        "orders", key="order_id BIGINT, region STRING", value="status STRING, amount DECIMAL(10,2)"
    )


@pytest.mark.long
def test_dict_records_keep_every_field(shared_lake: Lake) -> None:
    """Covers bytes, ordered headers of every type, timestamps, flags and tombstone payloads."""
    topic = shared_lake.create_topic("dicts", partitions=2)
    headers = [["n", 5], ["t", "é"], ["x", {"hex": "00ff"}], ["t", None], ["", ""]]
    answer = topic.append(
        [
            {"key": "a", "value": "1", "timestamp": 17, "headers": headers, "partition": 1},
            {"key": {"hex": "ff00"}, "value": None, "partition": 1},
            {"key": "", "value": "", "timestamp": -1, "tombstone": True, "partition": 0},
        ]
    )
    assert (answer.offsets, answer.records) == ({0: (0, 1), 1: (0, 2)}, 3)
    assert _read_log(topic, "partition", "offset", "hex(key)", "hex(value)", "unix_millis(timestamp)", "tombstone") == [
        (0, 0, "", "", -1, True),
        (1, 0, "61", "31", 17, False),
        (1, 1, "FF00", None, NOON, True),
    ]
    stored = topic.read(partition=1, limit=1).collect()[0]["headers"]
    assert [(row["key"], row["value"] and bytes(row["value"])) for row in stored] == [
        ("n", (5).to_bytes(8, "big")),
        ("t", "é".encode()),
        ("x", b"\x00\xff"),
        ("t", None),
        ("", bytearray()),
    ]


@pytest.mark.long
def test_record_and_flat_frames_are_equivalent(orders: Topic, spark: SparkSession) -> None:
    """A DataFrame with a ``key`` column holds records. Otherwise its columns are matched to fields by name."""
    flat = spark.sql(
        "SELECT 7L AS order_id, 'EU' AS region, 'paid' AS status, CAST(9.5 AS DECIMAL(10,2)) AS amount,"
        " TIMESTAMP_MILLIS(5) AS _timestamp"
    )
    records = spark.sql(
        "SELECT named_struct('order_id', 7L, 'region', 'EU') AS key, named_struct('status', 'paid',"
        " 'amount', CAST(9.5 AS DECIMAL(10,2))) AS value,"
        " TIMESTAMP_MILLIS(5) AS timestamp"
    )
    orders.append(flat)
    orders.append(records)
    first, second = _read_log(
        orders, "key.order_id", "key.region", "value.status", "value.amount", "unix_millis(timestamp)", "tombstone"
    )[:2]
    assert first == second
    orders.merge()
    assert orders.latest().filter("order_id = 7").select(
        "order_id", "region", "status", "_offset", "_partition"
    ).collect() == [(7, "EU", "paid", 1, 0)]
    orders.append(spark.sql("SELECT 7L AS order_id, 'EU' AS region, true AS _tombstone"))
    orders.merge()
    assert orders.latest().filter("order_id = 7").count() == 0
    assert orders.deleted().filter("order_id = 7").count() == 1


@pytest.mark.long
def test_kafka_source_frame_is_accepted(shared_lake: Lake, spark: SparkSession) -> None:
    """The topic, offset and timestampType columns of Spark's Kafka source are ignored."""
    topic = shared_lake.create_topic("from_kafka", partitions=2)
    frame = spark.sql(
        "SELECT CAST('k' AS BINARY) AS key, CAST('v' AS BINARY) AS value, 'other' AS topic,"
        " 1 AS partition, 4711L AS offset,"
        " TIMESTAMP_MILLIS(12345) AS timestamp, 0 AS timestampType, array(named_struct('key', 'h',"
        " 'value', CAST('x' AS BINARY))) AS headers"
        " UNION ALL SELECT CAST('k' AS BINARY), NULL, 'other', 1, 4712L, TIMESTAMP_MILLIS(12346), 0, NULL"
    )
    assert topic.append(frame).offsets == {1: (0, 2)}
    assert _read_log(
        topic,
        "partition",
        "offset",
        "string(key)",
        "string(value)",
        "unix_millis(timestamp)",
        "string(headers[0].value)",
        "tombstone",
    ) == [(1, 0, "k", "v", 12345, "x", False), (1, 1, "k", None, 12346, None, True)]


def test_file_formats_are_equivalent(shared_lake: Lake, spark: SparkSession, tmp_path: Path) -> None:
    """NDJSON, compressed NDJSON, CSV and Parquet of the same records end in the same log."""
    topic = shared_lake.create_topic("formats", key="STRING", value="BIGINT", partitions=5)
    rows = [(f"k{index}", index * 10, NOON - index) for index in range(3)]
    lines = [json.dumps({"key": key, "value": value, "timestamp": time}) for key, value, time in rows]
    plain = write_lines(tmp_path / "a.ndjson", *lines)
    (tmp_path / "a.jsonl.gz").write_bytes(gzip.compress("\n".join(lines).encode()))
    table = write_lines(
        tmp_path / "a.csv", "key,value,timestamp", *[f"{key},{value},{time}" for key, value, time in rows]
    )
    spark.createDataFrame(rows, "key STRING, value BIGINT, timestamp BIGINT").coalesce(1).write.parquet(
        str(tmp_path / "a.parquet")
    )
    logs = []
    for source in (plain, str(tmp_path / "a.jsonl.gz"), table, str(tmp_path / "a.parquet")):
        ends = topic.ends()
        assert topic.append(source).records == 3
        fresh = [
            row
            for row in _read_log(topic, "partition", "offset", "key", "value", "unix_millis(timestamp)")
            if row[1] >= ends[row[0]]
        ]
        logs.append([(partition, *rest) for partition, _, *rest in fresh])
    assert logs[0] == logs[1] == logs[2] == logs[3]
    assert sorted(row[1:] for row in logs[0]) == rows


@pytest.mark.long
def test_offsets_follow_file_order(shared_lake: Lake, spark: SparkSession, tmp_path: Path) -> None:
    """Offsets follow path and line order without gaps, however Spark splits and schedules the files."""
    topic = shared_lake.create_topic("splits", key="STRING", value="BIGINT", partitions=2)
    expected: dict[int, list[int]] = {0: [], 1: []}
    paths, number = [], 0
    for name, count in (("b.ndjson", 700), ("a.ndjson", 5), ("c.ndjson", 400)):
        paths.append((name, count))
    for name, count in sorted(paths):
        lines = []
        for _ in range(count):
            lines.append(json.dumps({"key": f"k{number % 7}", "value": number, "partition": number % 2}))
            expected[number % 2].append(number)
            number += 1
        write_lines(tmp_path / name, *lines)
    spark.conf.set("spark.sql.files.maxPartitionBytes", "3000")
    try:
        answer = topic.append([str(tmp_path / name) for name, _ in paths], file_order="path")
    finally:
        spark.conf.unset("spark.sql.files.maxPartitionBytes")
    assert answer.offsets == {partition: (0, len(values)) for partition, values in expected.items()}
    rows = _read_log(topic, "partition", "offset", "value")
    assert rows == [
        (partition, offset, value) for partition, values in expected.items() for offset, value in enumerate(values)
    ]


@pytest.mark.long
def test_frame_order_is_preserved(shared_lake: Lake, spark: SparkSession) -> None:
    """A sorted frame arrives sorted."""
    topic = shared_lake.create_topic("sorted_frame", key="STRING", value="BIGINT")
    topic.append(spark.range(0, 5000, 1, 4).selectExpr("'k' || id % 9 AS key", "id AS value").orderBy("value"))
    assert _collect_rows(topic.read().filter("offset <> value")) == []
    assert topic.ends() == {0: 5000}


def test_default_partition_is_key_hash(shared_lake: Lake, spark: SparkSession) -> None:
    """Every writer must compute the same partition: pmod(xxhash64(key), n)."""
    topic = shared_lake.create_topic("hashed", key="STRING", value="STRING", partitions=3)
    topic.append([{"key": f"key-{index}", "value": "v"} for index in range(40)])
    assert _collect_rows(topic.read().filter("partition <> pmod(xxhash64(key), 3)")) == []
    assert len({partition for partition, *_ in _read_log(topic, "partition")}) == 3


@pytest.mark.long
def test_duckdb_reads_tables_directly(shared_lake: Lake) -> None:
    """Other engines need only one WHERE clause to see the live rows."""
    import duckdb
    from deltalake import DeltaTable

    topic = shared_lake.create_topic("shared", key="STRING", value="STRING")
    topic.append(
        [
            {"key": "a", "value": "1"},
            {"key": "b", "value": "2"},
            {"key": "a", "value": "3"},
            {"key": "b", "value": None},
        ]
    )
    topic.merge()
    engine = duckdb.connect()
    engine.register("silver", DeltaTable(f"{shared_lake.root}/shared/silver").to_pyarrow_dataset().to_table())
    engine.register("bronze", DeltaTable(f"{shared_lake.root}/shared/bronze").to_pyarrow_dataset().to_table())
    assert engine.sql('SELECT key, value, "offset" FROM silver WHERE NOT tombstone').fetchall() == [("a", "3", 2)]
    assert engine.sql('SELECT "offset", key, value FROM bronze WHERE control IS NULL ORDER BY "offset"').fetchall() == [
        (0, "a", "1"),
        (1, "b", "2"),
        (2, "a", "3"),
        (3, "b", None),
    ]


@pytest.mark.soak
def test_large_append_with_small_driver(tmp_path: Path) -> None:
    """No data passes through the driver, so a 2 GB heap is enough for five million records."""
    program = textwrap.dedent(
        """
        import sys
        from lakelog import Lake, local_session
        spark = local_session(memory="2g", master="local[2]")
        folder = sys.argv[1]
        rows = spark.range(5_000_000).selectExpr("'key-' || id % 1000000 AS key", "repeat('v', 100) AS value")
        rows.write.parquet(folder + "/in.parquet")
        topic = Lake(spark, folder + "/lake").create_topic("big", key="STRING", value="STRING", partitions=4)
        answer = topic.append(folder + "/in.parquet")
        assert answer.records == 5_000_000, answer
        assert sum(end - first for first, end in answer.offsets.values()) == 5_000_000, answer
        totals = topic.read().groupBy("partition").agg({"offset": "max", "*": "count"})
        assert totals.filter("`max(offset)` + 1 <> `count(1)`").count() == 0
        """
    )
    process = subprocess.run(
        [sys.executable, "-c", program, str(tmp_path)], capture_output=True, text=True, timeout=1800, check=False
    )
    assert process.returncode == 0, process.stderr[-3000:]


@pytest.mark.long
def test_repeated_file_is_appended_once(shared_lake: Lake, tmp_path: Path) -> None:
    topic = shared_lake.create_topic("repeated", key="STRING", value="STRING")
    x, y = (write_lines(tmp_path / f"{key}.ndjson", json.dumps({"key": key, "value": "1"})) for key in "xy")
    assert topic.append([x, x]).records == 1
    packed = parse_request(shared_lake.spark, [x, y], None, topic.types)
    # One task reads x, y and x.
    rows = packed.rows.unionAll(parse_request(shared_lake.spark, [x], None, topic.types).rows).coalesce(1)
    rows = rows.withColumn("row_order", F.monotonically_increasing_id())
    with pytest.raises(InvalidRequest, match=r"/x\.ndjson: the file is named more than once"):
        staging.stage_request(get_context(topic).log, replace(packed, rows=rows), NOON)


@pytest.mark.long
@pytest.mark.parametrize("by", ["path", "name"])
def test_dropped_source_table_is_reported(shared_lake: Lake, tmp_path: Path, by: str) -> None:
    topic = shared_lake.create_topic(f"of_a_table_by_{by}", key="STRING", value="STRING")
    rows = shared_lake.spark.createDataFrame([("a", "b")], "key STRING, value STRING").write.format("delta")
    if by == "path":
        rows.save(str(tmp_path / "src"))
        frame = shared_lake.spark.read.format("delta").load(str(tmp_path / "src"))
        shutil.rmtree(tmp_path / "src")
    else:
        rows.saveAsTable("of_a_source")
        frame = shared_lake.spark.table("of_a_source")
        shared_lake.spark.sql("DROP TABLE of_a_source")
    with pytest.raises(
        (NotFound, InvalidRequest),
        match="The input cannot be read|The input DataFrame reads a table|/src: there is no Delta table or file",
    ):
        topic.append(frame)
    assert topic.ends() == {0: 0}


def test_unresolvable_source_frame_is_reported() -> None:
    """A Spark Connect DataFrame is not analyzed until it is first inspected."""

    class Gone:
        sparkSession = None

        @property
        def isStreaming(self) -> bool:
            raise RuntimeError("[TABLE_OR_VIEW_NOT_FOUND] The table or view `src` cannot be found.")

    with pytest.raises(NotFound, match="The input cannot be read: .*`src` cannot be found"):
        parse_request(Gone.sparkSession, Gone(), None, Types(StringType(), StringType()))  # type: ignore[arg-type]


@pytest.mark.long
def test_variant_null_becomes_sql_null(shared_lake: Lake) -> None:
    """This matches NDJSON input. SQL would otherwise treat a VARIANT null as a value."""
    strict = shared_lake.create_topic("variants", key="STRING", value="VARIANT", settings={"tombstone.strict": True})
    with pytest.raises(InvalidRecords, match="null value without the tombstone flag"):
        strict.append(shared_lake.spark.sql("SELECT 'k' AS key, parse_json('null') AS value"))
    fields = "v VARIANT, l ARRAY<VARIANT>, m MAP<STRING, VARIANT>, s STRUCT<v: VARIANT>, i INT"
    types = Types(*(frames.parse_type(shared_lake.spark, text, what="value") for text in ("k STRING", fields)))
    null, variant = "parse_json('null')", "parse_json('[null]')"
    flat = (
        f"{null} AS v, array({variant}, {null}) AS l, map('x', {null}, 'y', {variant}) AS m,"
        f" named_struct('v', {null}) AS s, 1 AS i"
    )
    expressions = (
        "value.v IS NULL",
        "to_json(value.l)",
        "value.m['x'] IS NULL",
        "to_json(value.m['y'])",
        "value.s IS NOT NULL AND value.s.v IS NULL",
        "value.i",
    )
    of_flat_columns, of_records, of_nothing = (
        parse_request(shared_lake.spark, shared_lake.spark.sql(f"SELECT {columns}"), None, types).rows.selectExpr(
            *expressions
        )
        for columns in (
            f"'k' AS k, {flat}",
            f"named_struct('k', 'k') AS key, struct({flat}) AS value",
            f"named_struct('k', 'k') AS key, CAST(NULL AS {types.value.simpleString()}) AS value",
        )
    )
    all_null = (True, "[[null],null]", True, "[null]", True, 1)
    assert _collect_rows(of_flat_columns.unionAll(of_records).unionAll(of_nothing)) == [
        all_null,
        all_null,
        (True, None, True, None, False, None),
    ]


@pytest.mark.long
@pytest.mark.classic("a Connect server has its own working directory")
def test_relative_path_follows_the_working_directory(lake: Lake, tmp_path: Path, monkeypatch) -> None:
    topic = lake.create_topic("parts", key="id INT", value="item STRING")
    (tmp_path / "parts.csv").write_text("id,item\n1,bolt\n")
    monkeypatch.chdir(tmp_path)
    assert topic.sync("parts.csv", dry_run=True).inserted == 1
