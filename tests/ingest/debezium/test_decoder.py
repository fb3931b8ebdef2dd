"""The Debezium decoder, without Spark."""

import json
import subprocess
import sys
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pyspark import cloudpickle

from lakelog import InvalidConfig, InvalidRequest
from lakelog.ingest.messages.debezium.format import DebeziumFormat
from lakelog.ingest.messages.debezium.positions import read_position
from lakelog.ingest.messages.decoder import RecordDecoder
from lakelog.ingest.messages.decoding import Decoding, normalize_decode
from lakelog.ingest.messages.kafka import derive_topic
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.shapes import convert_to_type, merge_shapes
from lakelog.ingest.messages.spark_decoder import ship_decoder
from lakelog.ingest.messages.types import TypeCollector
from lakelog.model.changes import (
    DELETE_EVENTS,
    ONLY_TOMBSTONES,
    POSITION_ORDERING,
    SCHEMA,
    STRAY_TOMBSTONE,
    UNSEQUENCED,
)
from tests.ingest.debezium.captures import (
    MYSQL,
    OPTIONS,
    REPLICABLE,
    SCENARIOS,
    TOAST_TYPES,
    build_change,
    decode_lines,
    decode_scenario,
    list_columns,
    parse_shape,
    read_expected,
)

KEY = {"id": "long"}
IN_ORDER = [
    name
    for name in REPLICABLE
    if not name.startswith(("redelivery_partial", "truncate")) and name not in ("toast", "toast_noschema")
]
NANOS = {"type": "int64", "name": "io.debezium.time.NanoTimestamp"}
MICROS = {"type": "int64", "name": "io.debezium.time.MicroTimestamp"}
CENTS = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}


def fold(records):
    assert [record["problem"] for record in records] == [None] * len(records)
    latest = {tuple(record["key"].values()): record for record in records if record["event"] != "skip"}
    return [
        {**row["key"], **row["value"]} for _, row in sorted(latest.items()) if row["event"] in ("change", "snapshot")
    ]


def decode_value(value, shape, schema=None, options=None):
    row = {"id": 1, "val": value}
    if schema:
        row = {"schema": {"type": "struct", "fields": [{**schema, "field": "val"}]}, "payload": row}
    return decode_lines([row], KEY, {"val": shape}, options)[0]


def list_values(name):
    return [json.dumps(json.loads(line)["value"]) for line in SCENARIOS[name]["lines"]]


def derive(lines, key=()):
    return derive_topic([line.encode() for line in lines], Decoding.of("debezium", "decode"), key)


@pytest.mark.parametrize("name", IN_ORDER)
def test_captures_decode_to_the_rows_of_postgresql(name, monkeypatch):
    records = decode_scenario(name, OPTIONS.get(name))
    assert fold(records) == read_expected(name)
    # Two flattened captures have an LSN, but not the sequence that gives commit order.
    assert sum(UNSEQUENCED in record["marks"] for record in records) == name.startswith("flattened_")
    assert not any(record["warnings"] for record in records)
    monkeypatch.setitem(sys.modules, "msgspec", None)
    assert decode_scenario(name, OPTIONS.get(name)) == records


@pytest.mark.parametrize("name", ["key_composite", "pk_update", "reinsert_noschema", "flattened_rewrite_noschema"])
def test_key_is_taken_from_the_row(name):
    assert fold(decode_scenario(name, OPTIONS.get(name), list_values(name))) == read_expected(name)


def test_mysql_capture_survives_redelivery():
    collector = TypeCollector(DebeziumFormat, DecodeOptions({"value": "debezium"}), {}, lines=True)
    collector.add(None, MYSQL["lines"][0].encode())
    (table,) = collector.tables.values()
    records = decode_lines(MYSQL["lines"] + MYSQL["lines"][2:10], *table.shapes.values())

    def format_cell(value):
        if isinstance(value, bytes):
            return value.hex().upper()
        return "NULL" if value is None else str(value).removesuffix("+00:00").replace('":', '": ')

    rows = fold(sorted(records, key=lambda record: record["position"]))
    assert ["\t".join(map(format_cell, row.values())) for row in rows] == MYSQL["expected"].splitlines()


def test_delete_that_is_lost_with_its_key_is_marked():
    records = decode_scenario("flattened", lines=list_values("flattened"))
    assert (records[0]["marks"][0], records[5]["marks"]) == (ONLY_TOMBSTONES, [STRAY_TOMBSTONE])


@pytest.mark.parametrize(
    ("name", "expected"),
    [("add_column_default", [None, True]), ("drop_column", [False, None]), ("add_column", [None, False])],
)
def test_each_schema_is_marked_once(name, expected):
    marks = [mark for record in decode_scenario(name) for mark in record["marks"] if mark.startswith(SCHEMA)]
    assert [json.loads(mark.removeprefix(SCHEMA)).get("val") for mark in marks] == expected


def test_invalid_message_keeps_the_marks_of_its_stream():
    (record,) = decode_lines([build_change("c", "x", 1)], {"id": "long"}, {"status": "string"})
    assert record["problem"] and record["marks"] == [DELETE_EVENTS]


@pytest.mark.parametrize("name", [name for name in OPTIONS if not name.startswith("redelivery")])
def test_error_or_warning_names_the_remedy(name):
    remedy = next(iter(OPTIONS[name]))
    assert any(remedy in (record["problem"] or record["warnings"] or "") for record in decode_scenario(name))


@pytest.mark.parametrize("name", TOAST_TYPES)
def test_placeholder_is_recognized_in_every_type(name):
    update = SCENARIOS[name]["lines"][1]
    value = json.loads(update)["value"]
    row = value.get("payload", value)["after"]
    for column, _, ddl in list_columns(name)[1:]:
        for shape in (parse_shape(ddl), "variant", ("string", "string")):
            (record,) = decode_lines([update], KEY, {column: shape}, ignore_unknown=True)
            assert row[column] is None or (record["value"], record["absent"]) == ({column: None}, [column]), column


def test_custom_placeholder():
    record = decode_value("?", "string", options={"unavailable.value.placeholder": "hex:3f"})
    assert record["absent"] == ["val"]


def test_delete_keeps_a_real_row_and_drops_placeholders():
    delete, tombstone = decode_scenario("reinsert")[3:5]
    assert delete["value"] == {"status": None, "updated_at": None}
    assert tombstone == {**delete, "value": None}
    assert decode_lines([build_change("d", 1, 5)], KEY, {"status": "string"})[0]["value"] == {"status": "live"}


@pytest.mark.parametrize(
    ("value", "shape", "schema", "expected"),
    [
        ("9357", "decimal(12,4)", CENTS, Decimal("-5574.45")),
        ("9357", "string", CENTS, "-5574.45"),
        ("ZA==", "long", CENTS, 1),
        ("9" * 38, "decimal(38,0)", None, Decimal("9" * 38)),
        (1, "string", NANOS, "1970-01-01T00:00:00.000000001"),
        (1, "boolean", {"type": "int16"}, True),
        (7, "long", MICROS, 7),
        (9223372036825200000, "string", MICROS, "infinity"),
        (-719162, "date", None, date(1, 1, 1)),
        ("2024-07-01 01:00 Europe/London", "timestamp", None, datetime(2024, 7, 1, tzinfo=UTC)),
        ("2024-06-30T22:30:00-01:30", "timestamp", None, datetime(2024, 7, 1, tzinfo=UTC)),
        ({"hex": "00ff"}, "binary", None, b"\0\xff"),
        ({"a": [{"b": 1}]}, ("string", [{"b": "date"}]), None, [("a", [{"b": date(1970, 1, 2)}])]),
    ],
)
def test_value_is_converted(value, shape, schema, expected):
    assert decode_value(value, shape, schema)["value"] == {"val": expected}


@pytest.mark.parametrize(
    ("value", "shape", "schema", "problem"),
    [
        ("9357", "decimal(9,1)", CENTS, "-5574.45 has more decimal places"),
        ("9357", "decimal(5,2)", CENTS, "too many digits"),
        (1, "timestamp", NANOS, "more precise than a microsecond"),
        (9223372036825200000, "timestamp", MICROS, "declare the column as STRING"),
        (5, "date", MICROS, "should be date but is 5"),
        ("2024-07-01 01:00 BST", "timestamp", None, "ambiguous"),
        ("2024-02-30", "date", None, "should be date"),
        (2**31, "integer", None, "should be int but is 2147483648"),
        (True, "integer", None, "should be int but is true"),
        (2, "boolean", None, "should be boolean but is 2"),
        (1e39, "float", None, "should be float"),
        ("\ud800", "string", None, "should be string"),
        ([{"c": 1}], [{"b": "long"}], None, "value.val[] has an unknown field c"),
        (1, "decimal(9,2)", {**CENTS, "parameters": 1}, "invalid Kafka Connect schema"),
    ],
)
def test_lossy_value_is_rejected(value, shape, schema, problem):
    assert problem in decode_value(value, shape, schema)["problem"]


def test_ambiguous_decimal_is_a_number_with_a_warning():
    record = decode_value("9357", "decimal(10,2)")
    assert record["value"] == {"val": 9357}
    assert "decimal.handling.mode" in record["warnings"]
    for mode, expected in (("precise", Decimal("-5574.45")), ("string", 9357)):
        record = decode_value("9357", "decimal(10,2)", options={"decimal.handling.mode": mode})
        assert (record["value"], record["warnings"]) == ({"val": expected}, None)


NAMES = st.sampled_from(
    "key value schema payload op after before source fields name id val lsn ts_ms __op scale hex".split()
)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=4) | st.sampled_from("cdt"),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner, max_size=4),
    max_leaves=8,
)


@settings(deadline=None)
@given(JSON)
def test_any_json_gives_a_record_or_a_problem(document):
    for shape in ("long", "float", "decimal(9,2)", "string", "binary", "date", "timestamp", "variant", ["long"]):
        lines = [json.dumps(document), {"id": 1, "val": document}, {"schema": document, "payload": {"val": 1}}]
        for record in decode_lines(lines, KEY, {"val": shape}):
            assert record["problem"] or record["value"] or record["event"] != "change"


@pytest.mark.parametrize(
    ("key_shape", "key_format", "expected"),
    [("string", {}, '{"id":7}'), ("long", {}, 7), (KEY, {}, (7,)), (KEY, {"key": "json"}, (7,))],
)
def test_key_types(key_shape, key_format, expected):
    value_shape = {"status": "string", **(KEY if key_shape == "string" else {})}
    options = DecodeOptions({"value": "debezium", **key_format})
    decoder = RecordDecoder(
        DebeziumFormat, convert_to_type(key_shape), convert_to_type(value_shape), options, lines=False
    )
    assert decoder.decode(b'{"id":7}', json.dumps(build_change("c", 7, 1)["value"]).encode())[0][1] == expected


def test_unknown_key_field_is_never_ignored():
    (record,) = decode_lines(SCENARIOS["key_composite"]["lines"][:1], KEY, {"status": "string"}, ignore_unknown=True)
    assert record["problem"] == "field_mismatch\tkey has an unknown field region"


@pytest.mark.parametrize(
    ("earlier", "later"),
    [
        ({"file": "mysql-bin.999999", "pos": 2**33}, {"file": "mysql-bin.1000000", "pos": 4}),
        ({"file": "binlog.000003", "pos": 154, "row": 9}, {"file": "binlog.000003", "pos": 484, "row": 0}),
        ({"file": "binlog.8388608", "pos": 900}, {"file": "binlog.8388609", "pos": 4}),
        ({"lsn": 136, "sequence": '["40","136"]'}, {"lsn": 64, "sequence": '["256","64"]'}),
        ({"lsn": 64, "sequence": '[null,"64"]'}, {"lsn": 136, "sequence": '["40","136"]'}),
        ({"scn": "999"}, {"scn": "1000"}),
        ({"scn": "705", "commit_scn": "706"}, {"scn": "700", "commit_scn": "710"}),
        ({"change_lsn": "00000027:00ff0758:0005"}, {"change_lsn": "00000028:00000010:0001"}),
        (
            {"change_lsn": "00000027:00000758:0005", "commit_lsn": "00000027:00000758:0006"},
            {"change_lsn": "00000027:00000750:0002", "commit_lsn": "00000027:00000760:0001"},
        ),
        ({"commit_lsn": "00200000:00ff0758:0005"}, {"commit_lsn": "00200001:00000010:0001"}),
        ({"commit_lsn": "00000027:1fff0758:0005"}, {"commit_lsn": "00000028:00000010:0001"}),
    ],
)
def test_positions_follow_the_commits(earlier, later):
    assert read_position(earlier)[0] < read_position(later)[0]


@pytest.mark.parametrize("option", ["position.field", "timestamp.field"])
def test_missing_named_field_is_an_error(option):
    assert option in decode_value(1, "long", options={option: "source.typo"})["problem"]


def test_options_are_flattened():
    assert normalize_decode("debezium", "decode") == {"key": "debezium", "value": "debezium"}
    nested = {"value": "debezium", "time": {"unit": {"at": "ms"}}}
    assert normalize_decode(nested, "decode") == {"value": "debezium", "time.unit.at": "ms"}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"decimal.handling.mod": "string"}, "Did you mean decimal.handling.mode"),
        ({"time.unit.at": "s"}, "Use one of: ms, us, ns"),
        ({"value": "json", "time.unit": "ms"}, "applies only to these formats: debezium"),
        ({"unavailable.value.placeholder": "hex:1"}, "two hexadecimal digits"),
        ({"key": ["json"]}, "decode.key must be a string"),
    ],
)
def test_invalid_option_is_rejected(options, message):
    with pytest.raises(InvalidConfig, match=message):
        normalize_decode({"value": "debezium", **options}, "decode")


@pytest.mark.parametrize("name", [name for name in IN_ORDER if not SCENARIOS[name]["debezium"]])
def test_topic_is_derived_from_schemas(name):
    spellings = {"TIMESTAMP": "timestamp_ltz", "DECIMAL(38,10)": "decimal(38,18)"}
    key, value = (
        f"struct<{', '.join(f'`{column}`: {spellings.get(ddl, ddl.lower())}' for column, _, ddl in columns)}>"
        for columns in (SCENARIOS[name]["key"], list_columns(name))
    )
    topic = derive(SCENARIOS[name]["lines"])
    assert (topic.key, topic.value, topic.config, topic.warnings) == (key, value, POSITION_ORDERING, ())


def test_derivation_reports_what_the_sample_lacks():
    assert "no schemas" in derive(SCENARIOS["type_date_noschema"]["lines"]).warnings[0]
    assert derive(SCENARIOS["flattened"]["lines"]).config == {}
    assert "__" not in derive(SCENARIOS["flattened_connect"]["lines"]).value
    assert derive(list_values("delete"), ["id"]) == derive(SCENARIOS["delete"]["lines"])
    for lines, message in ((list_values("delete"), "no message keys"), ([], "no rows"), (["", "{"], "Line 2")):
        with pytest.raises(InvalidRequest, match=message):
            derive(lines)


def test_types_widen_across_messages():
    first, second = {"a": "decimal(10,2)", "b": ["void"]}, {"a": "decimal(5,4)", "b": ["long"], "c": "date"}
    assert merge_shapes(first, second) == {**second, "a": "decimal(12,4)"}


def test_decoder_runs_where_lakelog_is_not_installed():
    ship_decoder()
    types = convert_to_type(KEY), convert_to_type({"val": "decimal(10,2)"})
    options, line = DecodeOptions({"value": "debezium"}), SCENARIOS["type_numeric"]["lines"][0].encode()
    task = cloudpickle.dumps(
        lambda: RecordDecoder(DebeziumFormat, *types, options, lines=True).decode(None, line)[0][2][0]
    )
    program = "import pickle, sys; sys.modules['lakelog'] = None; print(pickle.load(sys.stdin.buffer)())"
    assert subprocess.check_output([sys.executable, "-c", program], input=task).strip() == b"1034.50"
