"""The Python value converter, as the writer without Spark and the message decoder use it."""

import json
from datetime import datetime

import pyarrow
import pytest
from pyspark.sql.pandas.types import to_arrow_type

from lakelog.ingest.messages.shapes import convert_to_type
from lakelog.ingest.values.native import DECODER, RecordConverters
from lakelog.ingest.values.native_records import RecordProblem
from lakelog.model import delta_types
from tests.ingest.debezium.captures import decode_lines
from tests.ingest.value_cases import DEFAULT

KEY = {"id": "long"}
SHAPES = ("byte", "long", "decimal(12,2)", "float", "double", "boolean", "string", "binary", "date", "timestamp")
VALUES = [
    *dict.fromkeys(json.dumps(text) for _, text, _ in DEFAULT),
    *'3 3.0 3.5 3e2 128 1.239 1e39 20260314.0 1770000000000 true "3" "true" "TRUE" "yes" "-inf" [1] {}'.split(),
    *('{"hex":"00ff"}', '{"hex":"0"}', '"2026/03/14"', '"2026-03-14T00:00:00Z"', '"2026-03-14T24:00:00"'),
]
NANOS = {"type": "int64", "name": "io.debezium.time.NanoTimestamp"}
TRUNCATE = {"nanosecond.handling.mode": "truncate"}


def decode(value, shape, options=None, schema=None):
    row = {"id": 1, "val": value}
    if schema:
        row = {"schema": {"type": "struct", "fields": [{**schema, "field": "val"}]}, "payload": row}
    (record,) = decode_lines([row], KEY, {"val": shape}, options)
    return record["problem"] or record["value"]["val"]


@pytest.mark.parametrize("shape", SHAPES)
def test_json_messages_accept_what_records_accept(shape):
    """tests/properties/test_native_parity.py compares records with Spark in turn."""
    spark_type = convert_to_type(shape)
    convert = RecordConverters("fail").build("value.val", delta_types.from_json(spark_type.json()))
    records = decode_lines([f'{{"id":1,"val":{text}}}' for text in VALUES], KEY, {"val": shape}, {"value": "json"})
    accepted = 0
    for text, record in zip(VALUES, records, strict=True):
        try:
            (expected,) = pyarrow.array(
                [convert(DECODER.decode(text))], to_arrow_type(spark_type, timezone="UTC")
            ).to_pylist()
        except RecordProblem:
            # Only messages may have a Z on a date, a time of zero without its zeros, or an offset such as +130.
            assert record["problem"] or shape in ("date", "timestamp"), text
        else:
            assert repr(record["value"]) == repr({"val": expected}), text
            accepted += 1
    assert 0 < accepted < len(VALUES)


@pytest.mark.parametrize(
    ("value", "shape", "options", "schema", "expected"),
    [
        ("2026-03-14T10:00:00Z", "timestamp_ntz", {"value": "json"}, None, "2026-03-14 10:00:00"),
        ("2026-03-14Z", "date", {"value": "json"}, None, "2026-03-14"),
        ("2026-03-14 10:00 +130", "timestamp", {"value": "json"}, None, "2026-03-14 08:30:00+00:00"),
        ({"scale": 1, "value": "ZA=="}, "decimal(4,1)", {"value": "json"}, None, "10.0"),
        (12, "string", None, {"type": "int32"}, "12"),
        (1.5, "string", None, None, "1.5"),
        (False, "string", None, None, "false"),
        (12, "string", {"time.unit": "ms", "time.unit.val": "none"}, None, "12"),
        ("1234", "long", None, {"type": "string"}, "1234"),
        ("1234", "long", {"decimal.handling.mode": "string"}, None, "1234"),
        (1_999, "timestamp_ntz", TRUNCATE, NANOS, "1970-01-01 00:00:00.000001"),
        (-1, "timestamp_ntz", TRUNCATE, NANOS, "1969-12-31 23:59:59.999999"),
        ("2026-03-14T10:00:00.1234567+01:00", "timestamp", TRUNCATE, None, "2026-03-14 09:00:00.123456+00:00"),
    ],
)
def test_message_value_is_converted(value, shape, options, schema, expected):
    converted = decode(value, shape, options, schema)
    assert str(converted) == expected
    assert isinstance(converted, datetime) == shape.startswith("timestamp")


@pytest.mark.parametrize(
    ("value", "shape", "options", "schema", "problem"),
    [
        (12, "string", {"value": "json"}, None, "should be string but is 12"),
        (12, "string", None, None, "if it is a number, set the decode option time.unit.val to none"),
        ("1234", "long", None, None, "it may be a decimal in base64"),
        (1770000000000, "timestamp", None, None, "does not specify the unit"),
        (2**63 - 1, "timestamp", TRUNCATE, NANOS, "outside the years 1 to 9999"),
        ("2026-03-14T10:00:00.1234567Z", "timestamp", None, None, "nanosecond.handling.mode to truncate"),
        ("2026-03-14T10:00:00+01:00", "timestamp_ntz", None, None, "declare the column as TIMESTAMP"),
        ({"1": 1, "01": 2}, ("long", "long"), {"value": "json"}, None, "two of its keys"),
    ],
)
def test_ambiguous_message_value_is_rejected(value, shape, options, schema, problem):
    assert problem in decode(value, shape, options, schema)


@pytest.mark.parametrize("text", ["2026-03-14T24:00:00", "2026-03-14T24:00:00.000000Z"])
def test_hour_24_is_rejected_on_every_python(text):
    """Since Python 3.14, `datetime.fromisoformat` reads it as the next midnight. Spark rejects it."""
    convert = RecordConverters("fail").build("value.val", delta_types.DeltaType("timestamp"))
    with pytest.raises(RecordProblem, match="should be timestamp"):
        convert(text)
    assert "should be timestamp" in str(decode(text, "timestamp"))
