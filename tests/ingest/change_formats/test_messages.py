"""The formats of Maxwell, Canal, GoldenGate, DMS, DynamoDB and MongoDB, without Spark."""

import base64
import json
import subprocess
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pyspark import cloudpickle

from lakelog.ingest.messages.decoder import RecordDecoder
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.formats import FORMATS
from lakelog.ingest.messages.kafka import derive_topic
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.shapes import convert_to_type
from lakelog.ingest.messages.spark_decoder import ship_decoder
from lakelog.model.changes import POSITION_ORDERING, UNAPPLIED
from tests.ingest.debezium.captures import decode_lines

DATA = Path(__file__).parents[2] / "data" / "change-formats"
FILES = {
    "maxwell": "maxwell.ndjson",
    "canal": "canal.ndjson",
    "ogg": "ogg.ndjson",
    "dms": "dms.ndjson",
    "dynamodb": "dynamodb-batch.json",
    "mongodb": "mongodb.ndjson",
}
KEY, VAN = {"id": "long"}, {"name": "string", "seats": "integer"}
UTC = UTC


def read_lines(name):
    return (DATA / name).read_text().splitlines()


def decode(form, lines, value=VAN, key=KEY, **options):
    options = {name.replace("_", "."): text for name, text in options.items()}
    return decode_lines(lines, key, value, {"value": form, **options})


def summarize(records):
    """Return each record as its problem, or as its event, id and value."""
    return [
        record["problem"] or (record["event"], *record["key"].values(), *(record["value"] or {}).values())
        for record in records
        if record["event"] != "skip"
    ]


def build_maxwell(kind, data, **fields):
    return {"database": "depot", "table": "vans", "type": kind, "ts": 1770000000, "data": data, **fields}


def build_canal(kind, data, types=None, **fields):
    head = {"database": "depot", "table": "vans", "isDdl": False, "es": 1770000000000, "pkNames": ["id"]}
    return {**head, "type": kind, "data": data, "mysqlType": types and {"id": "bigint", **types}, **fields}


def build_ogg(kind, **fields):
    head = {"table": "PDB.DEPOT.VANS", "op_ts": "2026-02-02 10:00:00.000000", "pos": "00000000030000004711"}
    return {**head, "op_type": kind, **fields}


def build_dms(kind, data, table="vans", **fields):
    metadata = {"timestamp": "2026-02-02T10:00:00.000001Z", "record-type": "data", "operation": kind}
    return {"data": data, **fields, "metadata": {**metadata, "schema-name": "depot", "table-name": table}}


def build_dynamodb(kind, image, time=1770000000, **fields):
    change = {"ApproximateCreationDateTime": time, "Keys": {"id": {"N": "1"}}}
    return {"eventName": kind, "dynamodb": change | ({} if image is None else {"NewImage": image}), **fields}


def build_mongodb(op, after, count=1, **fields):
    source = {"connector": "mongodb", "db": "depot", "collection": "vans", "ts_ms": 1770000000000, "ord": count}
    value = {"op": op, "after": after and json.dumps(after), "source": source, **fields}
    return {"key": {"id": '{"$numberLong": "1"}'}, "value": value}


# A message that sets the column val of row 1, given the value as the tool writes it.
WITH_VALUE = {
    "maxwell": lambda value: build_maxwell("insert", {"id": 1, "val": value}),
    "canal": lambda typed: build_canal("INSERT", [{"id": "1", "val": typed[1]}], {"val": typed[0]}),
    "ogg": lambda value: build_ogg("I", after={"ID": 1, "VAL": value}),
    "dms": lambda value: build_dms("insert", {"id": 1, "val": value}),
    "dynamodb": lambda value: build_dynamodb("INSERT", {"val": value}),
    "mongodb": lambda value: build_mongodb("c", {"_id": 1, "val": value}),
}
NOON = datetime(2026, 2, 2, 12, 0, 0, 123000)
UUID = "00010203-0405-0607-0809-0a0b0c0d0e0f"
SIZES = "('small','it''s big','a,b')"


@pytest.mark.parametrize(
    ("form", "value", "shape", "expected"),
    [
        ("maxwell", "0000-00-00", "date", None),
        ("maxwell", "0000-00-00 00:00:00.000000", "timestamp", None),
        ("maxwell", "0000-00-00", "string", "0000-00-00"),
        ("maxwell", "AP8=", "binary", b"\0\xff"),
        ("maxwell", 1, "boolean", True),
        ("maxwell", 12, "string", "12"),
        ("maxwell", {"tags": ["é", 1.5]}, "string", '{"tags":["é",1.5]}'),
        ("maxwell", 2**64 - 1, "decimal(20,0)", 2**64 - 1),
        ("canal", ("decimal(10,2)", "1234.5"), "decimal(10,2)", Decimal("1234.5")),
        ("canal", ("decimal(10,2)", "1234"), "string", "1234"),
        ("canal", ("tinyint(1)", "0"), "boolean", False),
        ("canal", ("BLOB", "\0ÿ"), "binary", b"\0\xff"),
        ("canal", ("varchar(9)", "ÿ"), "binary", "ÿ".encode()),
        ("canal", (f"enum{SIZES}", "2"), "string", "it's big"),
        ("canal", (f"enum{SIZES}", "0"), "string", ""),
        ("canal", (f"set{SIZES}", "3"), "string", "small,it's big"),
        ("canal", ("datetime(3)", "2026-02-02 12:00:00.123"), "timestamp_ntz", NOON),
        ("canal", ("datetime", "0000-00-00 00:00:00"), "timestamp_ntz", None),
        ("ogg", "2026-02-02:12:00:00.123000000", "timestamp_ntz", NOON),
        ("ogg", "2026-02-02:13:00:00.123000000 +01:00", "timestamp", NOON.replace(tzinfo=UTC)),
        ("ogg", "2026-02-02 00:00:00", "date", date(2026, 2, 2)),
        ("ogg", "17.50", "decimal(4,1)", Decimal("17.5")),
        ("dms", "2026-02-02T12:00:00.123Z", "timestamp_ntz", NOON),
        ("dms", "0x00FF", "binary", b"\0\xff"),
        ("dynamodb", {"N": "9" * 38}, "decimal(38,0)", Decimal("9" * 38)),
        ("dynamodb", {"B": "AP8="}, "binary", b"\0\xff"),
        ("dynamodb", {"NS": ["1", "2.0"]}, ["long"], [1, 2]),
        ("dynamodb", {"M": {"on": {"L": [{"BOOL": True}, {"NULL": True}]}}}, {"on": ["boolean"]}, {"on": [True, None]}),
        ("mongodb", {"$date": 1770033600123}, "timestamp", NOON.replace(tzinfo=UTC)),
        ("mongodb", {"$date": {"$numberLong": "-86400000"}}, "date", date(1969, 12, 31)),
        ("mongodb", {"$date": "2026-02-02T12:00:00.123Z"}, "timestamp_ntz", NOON),
        ("mongodb", {"$numberDecimal": "1234567890.12345678"}, "decimal(20,8)", Decimal("1234567890.12345678")),
        ("mongodb", {"$numberDouble": "-Infinity"}, "double", float("-inf")),
        ("mongodb", {"$binary": "AP8=", "$type": "00"}, "binary", b"\0\xff"),
        ("mongodb", {"$binary": {"base64": "AAECAwQFBgcICQoLDA0ODw==", "subType": "04"}}, "string", UUID),
        ("mongodb", [{"ref": {"$oid": "65f0"}}], [{"ref": "string"}], [{"ref": "65f0"}]),
    ],
)
def test_value_is_unwrapped(form, value, shape, expected):
    assert summarize(decode(form, [WITH_VALUE[form](value)], {"val": shape})) == [("change", 1, expected)]


@pytest.mark.parametrize(("shape", "warns"), [("date", True), ("timestamp", True), ("string", False)])
def test_zero_date_warns_if_it_becomes_null(shape, warns):
    (record,) = decode("maxwell", [WITH_VALUE["maxwell"]("0000-00-00")], {"val": shape})
    assert ("in value.val became NULL" in str(record["warnings"])) == warns


@pytest.mark.parametrize(
    ("form", "value", "shape", "problem"),
    [
        ("maxwell", "2026-00-00", "date", "its month or day is zero; declare the column as STRING"),
        ("maxwell", "not base64", "binary", "it is not base64"),
        ("maxwell", 2, "boolean", "should be boolean but is 2"),
        ("canal", (f"enum{SIZES}", "4"), "string", "has only 3 labels"),
        ("canal", ("decimal(10,2)", "1.25"), "long", "should be bigint"),
        ("ogg", "2026-02-02:12:00:00.123456789", "timestamp", "nanosecond.handling.mode to truncate"),
        ("ogg", "2026-02-02:12:00:00", "date", "should be date"),
        ("dms", "0xZZ", "binary", "not hexadecimal"),
        ("dynamodb", {"N": "many"}, "long", 'value.val is not a DynamoDB attribute value: {"N":"many"}'),
        ("dynamodb", "plain", "string", "not a DynamoDB attribute value"),
        ("mongodb", {"$numberLong": "x"}, "long", "after is not MongoDB Extended JSON"),
        ("mongodb", {"$date": 2**62}, "timestamp", "should be timestamp"),
    ],
)
def test_lossy_value_is_rejected(form, value, shape, problem):
    assert problem in decode(form, [WITH_VALUE[form](value)], {"val": shape})[0]["problem"]


@pytest.mark.parametrize(
    ("form", "value", "expected"),
    [
        ("maxwell", "0000-00-00", "date"),
        ("maxwell", "2026-02-02 12:00:00", "timestamp_ntz"),
        ("maxwell", 2**64 - 1, "decimal(38,18)"),
        ("dms", "2026-02-02T12:00:00Z", "timestamp_ltz"),
        ("ogg", "2026-02-02:12:00:00", "timestamp_ntz"),
        ("canal", ("int(10) unsigned", "1"), "bigint"),
        ("canal", ("bigint unsigned", "1"), "decimal(20,0)"),
        ("canal", ("DECIMAL(10, 2)", None), "decimal(10,2)"),
        ("canal", ("mediumblob", None), "binary"),
        ("canal", ("timestamp(6)", None), "timestamp_ntz"),
        ("dynamodb", {"S": "2026-02-02"}, "string"),
        ("dynamodb", {"N": "1.5"}, "double"),
        ("dynamodb", {"N": "1234567890.12345678"}, "decimal(38,18)"),
        ("dynamodb", {"BS": ["AP8="]}, "array<binary>"),
        ("dynamodb", {"N": "1.50"}, "decimal(38,18)"),
        ("dynamodb", {"N": "1.0E-4"}, "double"),
        ("maxwell", 2.0, "double"),
        ("maxwell", {"unitPrice": 9.99}, "struct<`unitprice`: decimal(38,18)>"),
        ("mongodb", {"$numberDecimal": "1.5"}, "decimal(38,18)"),
        ("mongodb", {"$numberDecimal": "2"}, "decimal(38,18)"),
        ("mongodb", {"$numberDouble": "1.5"}, "double"),
        ("mongodb", {"$date": 0}, "timestamp_ltz"),
    ],
)
def test_type_is_derived(form, value, expected):
    message = json.dumps(WITH_VALUE[form](value)).encode()
    key = {"ogg": "ID", "mongodb": "_id"}.get(form, "id")
    assert derive_topic([message], Decoding.of(form, "decode"), [key]).value.lower() == f"struct<`val`: {expected}>"


@pytest.mark.parametrize(
    ("form", "message", "name", "positioned"),
    [
        ("maxwell", build_maxwell("insert", {"id": 1}, primary_key_columns=["id"], position="log.01:4"), "id", True),
        ("maxwell", {"key": {"table": "vans", "pk.id": 1}, "value": build_maxwell("insert", {"Id": 1})}, "Id", False),
        ("canal", build_canal("INSERT", [{"id": "1"}], {"val": "text"}), "id", False),
        ("canal", build_canal("INSERT", [{"id": "1"}], {"val": "text"}, _tidb={"commitTs": 2**58}), "id", True),
        ("ogg", build_ogg("I", after={"ID": 1}, primary_keys=["ID"]), "ID", True),
        ("dynamodb", build_dynamodb("INSERT", {}), "id", True),
        ("mongodb", build_mongodb("c", {"_id": 1}), "_id", True),
    ],
)
def test_key_and_ordering_are_derived(form, message, name, positioned):
    topic = derive_topic([json.dumps(message).encode()], Decoding.of(form, "decode"))
    assert (topic.key, topic.config) == (f"struct<`{name}`: bigint>", POSITION_ORDERING if positioned else {})


@pytest.mark.parametrize(
    ("form", "earlier", "later"),
    [
        ("maxwell", *(build_maxwell("insert", {"id": 1}, position=at) for at in ("a.b.999999:900", "a.b.1000000:4"))),
        ("ogg", *(build_ogg("I", after={"ID": 1}, pos=at) for at in ("00000000019999999999", "00000000020000000001"))),
        ("dynamodb", build_dynamodb("INSERT", {}, 1.77e9), build_dynamodb("INSERT", {}, 1770000000001)),
        ("dynamodb", build_dynamodb("INSERT", {}, 1770000000001), build_dynamodb("INSERT", {}, 1770000000001001)),
        ("dynamodb", build_dynamodb("INSERT", {}, 1770000000), build_dynamodb("INSERT", {}, "2026-02-02T02:40:01Z")),
        ("mongodb", build_mongodb("c", {"_id": 1}, 9), build_mongodb("u", {"_id": 1}, 10)),
    ],
)
def test_positions_follow_the_log(form, earlier, later):
    first, second = decode(form, [earlier, later])
    assert first["position"] < second["position"]


@pytest.mark.parametrize(
    ("form", "message", "subject"),
    [
        ("maxwell", build_maxwell("bootstrap-start", {}), "bootstrap markers"),
        ("maxwell", build_maxwell("insert", {"id": 1}, database="maxwell", table="bootstrap"), "bootstrap markers"),
        ("maxwell", {"type": "database-create", "database": "depot", "ts": 1770000000000}, "DDL statements"),
        ("maxwell", {"key": {"pk.id": 1}, "value": None}, "messages without a value"),
        ("canal", build_canal("ALTER", None, isDdl=True), "DDL statements"),
        ("canal", build_canal("TIDB_WATERMARK", None), "markers"),
        ("ogg", build_ogg("U", table="GG.GG_HEARTBEAT", after={"AT": 1}), "heartbeats"),
        ("dms", build_dms("insert", {"TASK": "a"}, "awsdms_status"), "control messages"),
        ("dms", read_lines("dms.ndjson")[0], "control messages"),
        ("mongodb", {"ts_ms": 1770000000000}, "heartbeats"),
    ],
)
def test_control_message_is_skipped_and_named(form, message, subject):
    (record,) = decode(form, [message])
    assert (record["event"], record["problem"]) == ("skip", None)
    assert f"Skipped {subject}" in record["warnings"]


ACE = {"id": 8, "name": "Ace", "seats": 2}


@pytest.mark.parametrize(
    ("form", "message"),
    [
        ("maxwell", build_maxwell("update", ACE, old={"id": 2})),
        ("canal", build_canal("UPDATE", [{"id": "8", "name": "Ace", "seats": "2"}], old=[{"id": "2"}])),
        ("ogg", build_ogg("U", before={"ID": 2, "NAME": "Ace", "SEATS": 1}, after={"ID": 8, "SEATS": 2})),
        ("dms", build_dms("update", ACE, **{"before-image": {"id": 2}})),
        ("dms", build_dms("update", {**ACE, "BI_id": 2})),
    ],
)
def test_key_change_deletes_the_previous_key(form, message):
    assert summarize(decode(form, [message])) == [("delete", 2), ("change", 8, "Ace", 2)]


def test_row_moves_to_a_key_that_another_has_just_left():
    message = build_canal(
        "UPDATE", [{"id": "3", "name": "b"}, {"id": "2", "name": "a"}], old=[{"id": "2"}, {"id": "1"}]
    )
    expected = [("delete", 2), ("change", 3, "b"), ("delete", 1), ("change", 2, "a")]
    assert summarize(decode("canal", [message], {"name": "string"})) == expected


@pytest.mark.parametrize(
    ("form", "message", "default"),
    [
        ("maxwell", build_maxwell("update", {"id": 1, "seats": 5}), "keep"),
        ("canal", build_canal("UPDATE", [{"id": "1", "seats": "5"}], old=[{}]), "keep"),
        ("ogg", build_ogg("U", before={}, after={"ID": 1, "SEATS": 5}), "keep"),
        ("dms", build_dms("update", {"id": 1, "seats": 5}), "null"),
    ],
)
def test_absent_columns_are_kept_or_null(form, message, default):
    filled_in = {"keep": "name", "null": None}
    assert decode(form, [message])[0]["unavailable"] == filled_in[default]
    for mode, column in filled_in.items():
        assert decode(form, [message], absent_columns=mode)[0]["unavailable"] == column


def test_maxwell_column_that_is_only_in_old_became_null():
    (record,) = decode("maxwell", [build_maxwell("update", {"id": 1, "seats": 5}, old={"name": "Ace"})])
    assert (record["value"], record["unavailable"]) == ({"name": None, "seats": 5}, None)


@pytest.mark.parametrize("key", [UUID, '["depot","vans",[{"id":8}]]', '{"table":"vans","pk.id":8}'])
def test_maxwell_kafka_key_need_not_be_json(key):
    types = convert_to_type(KEY), convert_to_type(VAN)
    options = DecodeOptions({"key": "maxwell", "value": "maxwell"})
    decoder = RecordDecoder(FORMATS["maxwell"], *types, options, lines=False)
    messages = (json.dumps(build_maxwell(kind, ACE)).encode() for kind in ("table-alter", "insert"))
    records = [record[:3] for message in messages for record in decoder.decode(key.encode(), message)]
    assert records == [("skip", None, None), ("change", (8,), ("Ace", 2))]


def test_mongodb_update_without_its_document():
    description = {"updatedFields": '{"seats": 5, "engine.size": 2}', "removedFields": ["colour"]}
    (record,) = decode("mongodb", [build_mongodb("u", None, updateDescription=description)], VAN | {"colour": "string"})
    assert (record["value"]["seats"], record["absent"], record["unavailable"]) == (5, ["name"], "name")
    assert record["marks"] == [f'{UNAPPLIED}"engine"']


def test_snapshot_rows():
    for form, message in (
        ("maxwell", build_maxwell("bootstrap-insert", ACE, position="binlog.000009:4")),
        ("ogg", build_ogg("I", after=ACE, pos="0" * 20)),
        ("dms", build_dms("load", ACE)),
        ("dynamodb", {"Item": {"id": {"N": "8"}, "name": {"S": "Ace"}, "seats": {"N": "2"}}}),
    ):
        records = decode(form, [message])
        assert (summarize(records), records[0]["position"]) == ([("snapshot", 8, "Ace", 2)], None), form


def test_kinesis_records_are_unwrapped():
    item = {"val": {"B": base64.b64encode(b"AP8=").decode()}}
    record = build_dynamodb("INSERT", item, recordFormat="application/json", tableName="vans")
    data = base64.b64encode(json.dumps(record).encode()).decode()
    batch = {"Records": [{"kinesis": {"data": data}}, {"Data": data}, build_dynamodb("REMOVE", None)]}
    expected = [("change", 1, b"\0\xff")] * 2 + [("delete", 1, None)]
    assert summarize(decode("dynamodb", [batch, {"Records": []}], {"val": "binary"})) == expected


@pytest.mark.parametrize("table", ["vans", "DEPOT.vans"])
def test_table_is_chosen(table):
    arn = "arn:aws:dynamodb:eu-west-1:1:table/depot.vans/stream/2026-02-02T10:00:00.000"
    messages = {form: build(None) for form, build in WITH_VALUE.items() if form not in ("canal", "dynamodb")}
    messages["canal"] = build_canal("INSERT", [{"id": "1"}])
    messages["dynamodb"] = build_dynamodb(
        "INSERT", {}, eventSourceARN=arn if "." in table else arn.replace("depot.", "")
    )
    for form, message in messages.items():
        assert summarize(decode(form, [message], {"val": "string"}, table=table)) == [("change", 1, None)], form
        assert summarize(decode(form, [message], {"val": "string"}, table="routes")) == [], form


@pytest.mark.parametrize(
    ("form", "message", "problem"),
    [
        ("maxwell", build_canal("INSERT", []), 'not a Maxwell change event: its type is "INSERT", not one of insert'),
        ("maxwell", {"type": "insert", "encrypted": {}}, "set encrypt=none"),
        ("maxwell", build_maxwell("update", {"id": 1}, reason="too large"), "dead letters"),
        ("canal", build_canal("UPDATE", [{"id": "1"}, {"id": "2"}], old=[{}]), "one entry for each row"),
        ("canal", build_canal("TRUNCATE", None, isDdl=True), "truncate.handling.mode"),
        ("ogg", build_ogg("T"), "truncate.handling.mode"),
        ("ogg", build_ogg("I", ID=1), "it has no object in after"),
        ("ogg", build_ogg("U", before={"ID": 2}, after={"ID": 8}), "changes its key but lacks the column name"),
        ("dms", {"id": 1}, "it has no object in metadata"),
        ("dynamodb", build_dynamodb("MODIFY", None), "view type to NEW_IMAGE"),
        ("mongodb", build_mongodb("d", None)["value"], "include the keys"),
        ("mongodb", build_mongodb("c", {"_id": 1, "id": 2}), "key has to be named _id"),
        ("debezium", {**build_mongodb("c", {"_id": 1}), "key": {"id": 1}}, "set decode to mongodb"),
    ],
)
def test_invalid_message_names_the_fix(form, message, problem):
    assert problem in decode(form, [message])[0]["problem"]


def test_dms_truncate_is_not_skipped_like_other_control_messages():
    messages = [build_dms(kind, None) for kind in ("create-table", "truncate-table")]
    for message in messages:
        message["metadata"]["record-type"] = "control"
    assert "truncate.handling.mode" in decode("dms", messages)[1]["problem"]
    for mode, event in (("delete", "truncate"), ("skip", "skip")):
        assert [record["event"] for record in decode("dms", messages, truncate_handling_mode=mode)] == ["skip", event]


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=3) | st.sampled_from(["²", "1e9999"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(["id", "N", "$date"]), inner),
    max_leaves=4,
)


def replace_part(document, draw):
    if type(document) not in (dict, list) or not document or draw(st.integers(0, 3)) == 0:
        return draw(JSON)
    copy, name = (
        document.copy(),
        draw(st.sampled_from(list(document if type(document) is dict else range(len(document))))),
    )
    copy[name] = replace_part(copy[name], draw)
    return copy


@pytest.mark.parametrize("form", FILES)
@settings(deadline=None, max_examples=150, derandomize=True)
@given(data=st.data())
def test_damaged_message_gives_records_or_a_problem(form, data):
    message = replace_part(json.loads(data.draw(st.sampled_from(read_lines(FILES[form])))), data.draw)
    for record in decode(form, [json.dumps(message)], VAN | {"checked": "date"}, {"id": "string"}):
        assert record["problem"] or record["event"] in ("change", "snapshot", "delete", "tombstone", "skip")


def test_formats_run_where_lakelog_is_not_installed():
    ship_decoder()
    types = convert_to_type({"id": "string"}), convert_to_type(VAN | {"checked": "date"})
    inputs = [(FORMATS[form], DecodeOptions({"value": form}), read_lines(name)) for form, name in FILES.items()]

    def decode_all():
        return [
            list(map(RecordDecoder(form, *types, options, lines=True).decode, [None] * 9, map(str.encode, lines)))
            for form, options, lines in inputs
        ]

    program = "import pickle, sys; sys.modules['lakelog'] = None; print(pickle.load(sys.stdin.buffer)())"
    output = subprocess.check_output([sys.executable, "-c", program], input=cloudpickle.dumps(decode_all))
    assert output.decode().strip() == str(decode_all())


def test_decimal_that_a_double_column_rounds_is_reported():
    numbers = ("9.99", "0.30000000000000004", "0.10000000000000001", "12345678901234567.89")
    records = decode("dynamodb", [WITH_VALUE["dynamodb"]({"N": text}) for text in numbers], {"val": "double"})
    assert ["is rounded" in (record["warnings"] or "") for record in records] == [False, False, False, True]
