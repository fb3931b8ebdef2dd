"""The logical types of Connect and Debezium in a registry's schemas.

The messages were captured from Debezium. Their JSON Schemas are translated here, in the layout of Confluent's
``JsonSchemaConverter``, which writes the same payloads as ``JsonConverter``.
"""

import gzip
import io
import json
import struct
import subprocess
import sys
from datetime import UTC, date, datetime
from decimal import Decimal

import fastavro
import pytest
from pyspark import cloudpickle

from lakelog import InvalidRequest, NotReady
from lakelog.ingest.messages import json_schemas
from lakelog.ingest.messages.avro import build_reader
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.framing import list_uses, split_bytes
from lakelog.ingest.messages.logical_types import LogicalReader, list_encoded_columns
from lakelog.ingest.messages.shapes import convert_to_type
from lakelog.ingest.messages.spark_decoder import ship_decoder
from lakelog.sources.kafka.sample_rows import examine
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running
from tests.sources.kafka.capture_avro import CAPTURE
from tests.sources.kafka.samples import Setup, build_sample, decode_sample
from tests.sources.kafka.serializers import Serializers, build_record

CAPTURED = json.loads(gzip.decompress(CAPTURE.read_bytes()))
KEY, EVENT = map(json.loads, CAPTURED["json"][0])
# The last row of a snapshot would be followed by a marker.
EVENT["payload"]["source"]["snapshot"] = "true"
ROW_SCHEMA = EVENT["schema"]["fields"][1] | {"optional": False}
DECIMAL = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
COLUMNS = {
    "price": ("decimal(10,2)", Decimal("-26588.24")),
    "rate": ("decimal(38,18)", Decimal("0.00125")),
    "image": ("binary", b"\0\xff"),
    "released": ("date", date(1969, 12, 31)),
    "opens": ("string", "08:30:00.5"),
    "updated": ("timestamp_ntz", datetime.fromisoformat("2024-02-29 01:02:03.000004")),
}
TYPES = {name: ddl for name, (ddl, _) in COLUMNS.items()}
VALUES = {name: value for name, (_, value) in COLUMNS.items()}


def translate(schema):
    kind = schema["type"]
    if kind == "struct":
        translated = {"type": "object", "properties": {field["field"]: translate(field) for field in schema["fields"]}}
    elif kind == "array":
        translated = {"type": "array", "items": translate(schema["items"])}
    elif kind == "map":
        translated = {"type": "object", "connect.type": "map", "additionalProperties": translate(schema["values"])}
    elif kind == "bytes":
        translated = {"type": "number" if schema.get("name") == DECIMAL["name"] else "string", "connect.type": kind}
    elif kind == "double":
        translated = {"type": "number", "connect.type": "float64"}
    else:
        translated = {"type": "integer", "connect.type": kind} if kind.startswith("int") else {"type": kind}
    names = {"name": "title", "parameters": "connect.parameters"}
    translated |= {new: schema[old] for old, new in names.items() if old in schema}
    return {"oneOf": [{"type": "null"}, translated]} if schema.get("optional") else translated


def write_json(registry, schema, payload):
    number = 100 + len(registry.responses)
    registry.responses[f"/schemas/ids/{number}"] = {"schemaType": "JSON", "schema": json.dumps(translate(schema))}
    return struct.pack(">bi", 0, number) + json.dumps(payload).encode()


def write_row(registry, form):
    """Return the first captured row without its envelope, as ExtractNewRecordState sends it."""
    if form == "json":
        return write_json(registry, ROW_SCHEMA, EVENT["payload"]["after"])
    event = split_bytes(bytes.fromhex(CAPTURED["avro"][0][1]))
    schema = json.loads(CAPTURED["registry"][f"/schemas/ids/{event.schema_id}"]["schema"])
    row = fastavro.schemaless_reader(io.BytesIO(event.payload), schema)["after"]
    return Serializers(registry, "orders").write_avro(schema["fields"][0]["type"][1], row)


def pick(row):
    return {name: row[name] for name in COLUMNS}


@pytest.mark.parametrize("form", ["json", "avro"])
def test_rows_get_their_logical_types(registry, form):
    setup = Setup([(b"1", write_row(registry, form))], {"value": form, **registry.options})
    assert pick(setup.types) == TYPES
    assert pick(setup.rows[0]) == VALUES
    assert setup.rows[0]["sold"] == datetime(2024, 2, 28, 23, 2, 3, tzinfo=UTC)


def test_change_events_are_read_as_with_an_embedded_schema(registry):
    messages = build_sample([(write_json(registry, **KEY), write_json(registry, **EVENT))])
    sample = examine(messages, registry.options, ())
    embedded = examine(build_sample([(KEY, EVENT)]), {}, ())
    assert (sample.key, sample.value, sample.warnings) == (embedded.key, embedded.value, embedded.warnings)
    others = dict.fromkeys(EVENT["payload"]["after"].keys() - {"id"}, "string") | {"tags": ["string"]}
    (row,) = decode_sample(messages, sample.decode, convert_to_type({"id": "long"}), convert_to_type(others | TYPES))
    assert pick(row) == VALUES


def test_keys_nested_values_and_invalid_encodings(registry):
    fields = [
        {"field": "totals", "type": "map", "values": {"type": "array", "items": DECIMAL | {"optional": True}}},
        {"field": "at", "type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"},
    ]
    key = write_json(registry, DECIMAL, "BNI=")
    rows = [{"totals": {"a": ["BNI=", 12.34, None]}, "at": 0}, {"totals": {"a": ["?"]}}]
    setup = Setup(
        [(key, write_json(registry, {"type": "struct", "fields": fields}, row)) for row in rows], registry.options
    )
    number = Decimal("12.34")
    assert setup.rows == [
        {"id": number, "totals": [("a", [number, number, None])], "at": datetime(1970, 1, 1, tzinfo=UTC)},
        f'has "?" in totals.value.element, which is not a valid {DECIMAL["name"]}',
    ]


@pytest.mark.parametrize(
    ("columns", "referenced", "encoded"),
    [
        ({"price": "decimal(10,2)", "at": "string", "day": "date"}, [], []),
        ({}, [], []),
        ({"price": "double"}, [], []),
        ({"price": "string", "at": "long", "day": "integer"}, [], ["price", "at", "day"]),
        ({"day": "date"}, ["Day"], ["day"]),
    ],
)
def test_which_columns_may_be_encoded(columns, referenced, encoded):
    fields = [
        {"field": "price", **DECIMAL},
        {"field": "at", "type": "int64", "name": "io.debezium.time.MicroTime"},
        {"field": "day", "type": "int32", "name": "io.debezium.time.Date"},
    ]
    stated = json_schemas.describe_schema(json.dumps(translate({"type": "struct", "fields": fields})))
    assert list_encoded_columns(stated, columns, referenced, is_change=False) == encoded


def test_reader_runs_where_lakelog_is_not_installed():
    ship_decoder()
    reader = LogicalReader(json_schemas.describe_schema(json.dumps(translate(ROW_SCHEMA))), None)
    task = cloudpickle.dumps(lambda: reader.read(b'{"price": "BNI="}')[0])
    program = "import pickle, sys; sys.modules['lakelog'] = None; print(pickle.load(sys.stdin.buffer)())"
    assert json.loads(subprocess.check_output([sys.executable, "-c", program], input=task)) == {"price": "12.34"}


@pytest.mark.long
def test_appends_decode_by_default_and_stop_at_an_encoded_column(lake, spark, registry):
    def append(topic, form, value, option=None):
        frame = spark.createDataFrame([(b"1", value)], "key BINARY, value BINARY")
        decode = {"value": form, **registry.options, **({"logical.types": option} if option else {})}
        return list(topic.append(frame, decode=decode).warnings)

    config = {"unknown.columns": "ignore"}
    new = lake.create_topic("new", key="id BIGINT", value=", ".join(map(" ".join, TYPES.items())), settings=config)
    for form in ("json", "avro"):
        assert append(new, form, write_row(registry, form)) == []
    append(new, "debezium", write_json(registry, **EVENT))
    assert [row["value"].asDict() for row in new.read().collect()] == [VALUES] * 3

    old = lake.create_topic("old", key="id BIGINT", value="price STRING, released INT", settings=config)
    with pytest.raises(InvalidRequest, match="Kafka Connect encodes price, released.*logical.types=false"):
        append(old, "json", write_row(registry, "json"))
    assert append(old, "json", write_row(registry, "json"), "false") == []
    assert [tuple(row["value"]) for row in old.read().collect()] == [(EVENT["payload"]["after"]["price"], -1)]


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_encoded_column_is_published_as_chosen(lake, broker, registry):
    def run(key, **option):
        topics.produce(broker, "prices", [topics.Message(0, key, write_json(registry, schema, {"price": "BNI="}))])
        decode = {"value": "json", **registry.options, **option}
        source = {"kafka": "prices", "bootstrap_servers": broker.address, "decode": decode}
        lake.run({"topics": {"prices": {"sources": [source]}}})

    def read():
        return dict(lake.spark.read.format("delta").load(f"{lake.root}/prices/published").collect())

    schema = {"type": "struct", "fields": [{"field": "price", **DECIMAL}]}
    topic = lake.create_topic("prices", key="id BIGINT", value="price STRING", settings={"publish.table": "true"})
    topics.create(broker, "prices")
    run(b"1", **{"logical.types": "false"})
    with pytest.raises(InvalidRequest, match="Kafka Connect encodes price.*retention ends") as stopped:
        run(b"2")
    assert read() == {1: "BNI="}
    topic.resume(accept=stopped.value.details["accept"])
    with pytest.raises(InvalidRequest, match="Kafka Connect encodes price"):
        run(b"3")
    assert read() == {1: "BNI=", 2: "12.34"}


@pytest.mark.parametrize(("kind", "schema"), [("AVRO", build_record([{"name": "id", "type": "long"}])), ("JSON", {})])
def test_long_key_is_not_taken_for_a_schema_id(registry, kind, schema):
    registry.responses["/schemas/ids/1"] = {"schemaType": kind, "schema": json.dumps(schema)}
    rows = [{"id": number, "item": "bolt"} for number in range(20_000_000, 20_000_005)]
    setup = Setup([(struct.pack(">q", row["id"]), row) for row in rows], registry.options)
    assert (setup.sample.decode["key"], setup.rows) == ("long", rows)


def test_avro_key_of_eight_bytes_is_not_taken_for_a_long(registry):
    key = Serializers(registry, "orders").write_avro("long", 20_000, "key")
    assert len(key) == 8
    assert Setup([(key, {"item": "bolt"})], registry.options).rows == [{"id": 20_000, "item": "bolt"}]


def test_union_keeps_its_value(registry, monkeypatch):
    writer = Serializers(registry, "orders")
    fields = [{"name": "amount", "type": ["double", "long"]}, {"name": "safe", "type": ["long", "double"]}]
    sample = [split_bytes(writer.write_avro(build_record(fields), {"amount": ("long", 2**53 + 1), "safe": 1}))]
    writer.write_avro(build_record([*fields, {"name": "note", "type": "null"}]), {"amount": 1.0, "safe": 1})
    reader = Decoding.of({"value": "avro", "use.latest.version": "true", **registry.options}, "decode").readers["value"]
    uses = list_uses(sample, "orders-value")
    ((text, _),) = reader.read_sample(sample, uses)
    assert json.loads(text)["amount"] == 2**53 + 1
    monkeypatch.setattr(fastavro, "__version_info__", (1, 14, 0))
    with pytest.raises(NotReady, match="fastavro 1.15 or later"):
        build_reader(['"long"'], framed=False, connect=False)


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_existing_topic_keeps_its_encodings_until_it_is_replaced(lake, registry, tmp_path):
    schema = {"type": "struct", "fields": [{"field": "id", "type": "int64"}, {"field": "price", **DECIMAL}]}
    lake.create_topic("items", key="id BIGINT", value="price STRING", settings={"publish.table": "true"})
    with running(tmp_path / "broker") as broker:
        topics.create(broker, "items")
        topics.produce(
            broker, "items", [topics.Message(0, b"1", write_json(registry, schema, {"id": 1, "price": "BNI="}))]
        )
        encoded = {"value": "json", "logical.types": "false", **registry.options}
        decoded = {**encoded, "logical.types": "true"}
        for options, price in [
            ({"decode": encoded}, "BNI="),
            # The lake remembers the options that a replacement leaves out, apart from the registry's.
            ({"decode": {"value": "json", **registry.options}, "replace": True}, "BNI="),
            ({"decode": decoded, "types": "price DECIMAL(10,2)", "replace": True}, Decimal("12.34")),
        ]:
            lake.run(lake.init("items", f"kafka://{broker.address}/items", yes=True, **options))
            published = lake.spark.read.format("delta").load(f"{lake.root}/items/published")
            assert published.collect() == [(1, price)]
