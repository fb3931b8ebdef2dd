"""Messages captured from Debezium, and helpers to decode them with and without Spark."""

import json
import lzma
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path

import pyarrow
from pyspark.sql.pandas.types import to_arrow_type

from lakelog.ingest.messages.decoder import RECORD_FIELDS, RecordDecoder
from lakelog.ingest.messages.decoding import Decoding, normalize_decode
from lakelog.ingest.messages.formats import FORMATS
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.shapes import convert_to_type
from lakelog.model.changes import MARK

DATA = Path(__file__).parents[2] / "data" / "debezium"
SCENARIOS = json.loads(lzma.decompress((DATA / "scenarios.json.xz").read_bytes()))
MYSQL = json.loads(lzma.decompress((DATA / "mysql.json.xz").read_bytes()))
CONCURRENT = json.loads(lzma.decompress((DATA / "concurrent.json.xz").read_bytes()))
# The decode options that a scenario needs.
OPTIONS = {
    "type_time_noschema": {"time.unit.val": "us"},
    "type_timestamp_noschema": {"time.unit.val": "us"},
    "type_timestamp3_noschema": {"time.unit.val": "ms"},
    "type_time_tuned": {"time.precision.mode": "isostring"},
    "type_bytea_tuned": {"binary.handling.mode": "hex"},
    "types_isostring": {"binary.handling.mode": "hex"},
    "flattened_connect": {"binary.handling.mode": "base64-url-safe"},
    "flattened_rewrite_noschema": {"time.unit": "ms", "decimal.handling.mode": "precise"},
    "truncate": {"truncate.handling.mode": "delete"},
    "redelivery_partial_by_timestamp": {"timestamp.field": "source.ts_ms"},
}
# Scenarios that cannot equal PostgreSQL as they are configured, with the remedy that the user is given.
REMEDIES = {
    "add_column_default": "Run a Debezium incremental snapshot",
    "drop_column": "Run a Debezium incremental snapshot",
}
# Debezium sends one large array of these scenarios as NULL instead of a placeholder.
TOAST_TYPES = [name for name in SCENARIOS if name.startswith("toast_types")]
REPLICABLE = [name for name in SCENARIOS if name not in (*REMEDIES, *TOAST_TYPES, "truncate_not_sent")]


def parse_shape(ddl):
    if ddl.startswith("ARRAY<"):
        return [parse_shape(ddl[6:-1])]
    return {"BIGINT": "long", "INT": "integer", "SMALLINT": "short"}.get(ddl, ddl.lower())


def list_columns(name):
    return SCENARIOS[name]["columns"] + SCENARIOS[name]["added"]


def read_expected(name):
    """Return PostgreSQL's final rows as the Python values of their Spark types."""
    parsers = {
        "bytea": lambda text: bytes.fromhex(text[2:]),
        "jsonb": lambda value: json.dumps(value, ensure_ascii=False),
        "DATE": date.fromisoformat,
        "DOUBLE": float,
        "TIMESTAMP": lambda text: datetime.strptime(text, "%Y-%m-%dT%H:%M:%S.%f%z"),
        "TIMESTAMP_NTZ": datetime.fromisoformat,
    }
    rows = json.loads(SCENARIOS[name]["expected"], parse_float=Decimal)
    for column, source_type, spark_type in list_columns(name):
        parse = parsers.get(source_type) or parsers.get(spark_type)
        for row in rows:
            if parse and row[column] is not None:
                row[column] = parse(row[column])
    return rows


def decode_lines(lines, key, value, options=None, ignore_unknown=False):
    """Decode lines without Spark, and return the records as Arrow would hand them over."""
    settings = normalize_decode({"value": "debezium", **(options or {})}, "decode")
    types = {"key": convert_to_type(key), "value": convert_to_type(value)}
    form = FORMATS[settings["value"]]
    decoder = RecordDecoder(form, *types.values(), DecodeOptions(settings, ignore_unknown), lines=True)
    records = []
    for line in lines:
        text = line if isinstance(line, str) else json.dumps(line)
        for fields in decoder.decode(None, text.encode()):
            record = dict(zip(RECORD_FIELDS, fields, strict=True))
            notices = (record.pop("notices") or "").split("\n")
            record["marks"] = [text for text in notices if text.startswith(MARK)]
            record["warnings"] = "\n".join(text for text in notices if not text.startswith(MARK)) or None
            for side, data_type in types.items():
                (record[side],) = pyarrow.array([record[side]], to_arrow_type(data_type, timezone="UTC")).to_pylist()
            if record["event"] != "snapshot end":
                records.append(record)
    return records


def decode_scenario(name, options=None, lines=None):
    key, value = (
        {column: parse_shape(ddl) for column, _, ddl in columns}
        for columns in (SCENARIOS[name]["key"], list_columns(name))
    )
    return decode_lines(lines or SCENARIOS[name]["lines"], key, value, options)


def build_change(op, key, position, status="live"):
    """Return a captured message with another operation, row and position."""
    message = json.loads(SCENARIOS["key_bigint_noschema"]["lines"][0])
    row, value = {"id": key, "status": status}, message["value"]
    value.update(op=op, before=row if op == "d" else None, after=row if op in "cru" else None, ts_ms=position)
    value["source"] = {"connector": "postgresql", "lsn": position}
    return {**message, "key": None if op == "t" else {"id": key}}


def build_records(spark, messages, options=None, **arguments):
    """Return messages as Spark's Kafka source delivers them."""
    sides = {
        side: pyarrow.array(
            [message[side] and json.dumps(message[side], separators=(",", ":")) for message in messages], "binary"
        )
        for side in ("key", "value")
    }
    times = pyarrow.array([message["timestamp"] * 1000 for message in messages], pyarrow.timestamp("us", "UTC"))
    table = pyarrow.table({**sides, "offset": range(len(messages)), "timestamp": times})
    frame = spark.createDataFrame(table).selectExpr("*", "'orders' AS topic", "0 AS partition")
    return KafkaRecords(frame, Decoding.of({"value": "debezium", **(options or {})}, "decode"), **arguments)
