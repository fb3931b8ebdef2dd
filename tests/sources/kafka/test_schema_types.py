"""The types that schemas state, and the resolution of old Avro messages."""

import io
import json

import fastavro
import pytest
from google.protobuf import descriptor_pb2, text_format

from lakelog.ingest.messages import avro, avro_schemas, json_schemas, protobuf, protobuf_schemas
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.framing import list_uses, split_bytes
from lakelog.ingest.messages.shapes import convert_to_type
from tests.sources.kafka.serializers import MONEY, Serializers, build_record

DAY = {"type": "int", "logicalType": "date"}


def field(name, kind, **others):
    return {"name": name, "type": kind, **others}


def build_reader(fields):
    return avro.build_reader([json.dumps(build_record(fields))], framed=False, connect=False)


def read_resolved(written, row, latest, columns=None):
    stream = io.BytesIO()
    fastavro.schemaless_writer(stream, build_record(written), row)
    reader = avro_schemas.resolve(build_reader(written), build_reader(latest).schemas, columns, keeps_removed=False)
    text, problem = reader.read(stream.getvalue())
    return problem or json.loads(text)


@pytest.mark.parametrize(
    ("kind", "expected"),
    [
        ("int", "int"),
        ("float", "float"),
        ({"type": "string", "avro.java.string": "String"}, "string"),
        ({"type": "string", "logicalType": "date"}, "string"),
        ({"type": "fixed", "name": "Hash", "size": 4}, "binary"),
        ({"type": "enum", "name": "Status", "symbols": ["NEW"]}, "string"),
        ({"type": "long", "logicalType": "local-timestamp-micros"}, "timestamp_ntz"),
        (MONEY | {"precision": 50}, "string"),
        ({"type": "map", "values": {"type": "array", "items": ["null", DAY]}}, "map<string,array<date>>"),
        (["null", "int", "long"], "bigint"),
        (["string", "long"], "variant"),
        (["null", "Order"], "variant"),
    ],
)
def test_avro_type(kind, expected):
    stated = avro_schemas.describe_schema(build_reader([field("a", kind)]))
    assert convert_to_type(stated.shape["a"]).simpleString() == expected


@pytest.mark.parametrize(
    ("kind", "default", "expected"),
    [
        ("string", "EUR", "EUR"),
        (DAY, 1, "1970-01-02"),
        (MONEY, "\u0003\u00b6", "9.50"),
        ("bytes", "\u00ff", {"hex": "ff"}),
        ("double", "NaN", "NaN"),
        (["string", "null"], None, None),
        (["null", "string"], "EUR", "EUR"),
        ({"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]}, "PAID", "PAID"),
        ({"type": "array", "items": DAY}, [0], ["1970-01-01"]),
        (build_record([field("day", DAY, default=0)], "Due"), {}, {"day": "1970-01-01"}),
    ],
)
def test_old_message_gets_the_default(kind, default, expected):
    old = [field("id", "int")]
    assert read_resolved(old, {"id": 1}, [*old, field("a", kind, default=default)]) == {"id": 1, "a": expected}


def test_alias_gives_one_column_at_any_depth():
    def nest(inner):
        return [
            inner,
            field("lines", {"type": "array", "items": build_record([inner], "Line")}),
            field("top", ["null", "Line"]),
        ]

    def fill(name):
        return {name: 1, "lines": [{name: 2}], "top": {name: 3}}

    old = nest(field("amount", "int"))
    new = nest(field("total", "long", aliases=["amount"]))
    assert read_resolved(old, fill("amount"), new) == fill("total")
    columns = {"amount": "integer", "lines": [{"amount": "integer"}]}
    assert read_resolved(old, fill("amount"), new, columns) == fill("amount")
    assert read_resolved(new, fill("total"), new, columns) == fill("amount")


def test_removed_field_is_read_only_if_it_has_a_column():
    old = [field("home", build_record([field("city", "string")], "Address")), field("work", "Address")]
    row = {"home": {"city": "Oslo"}, "work": {"city": "Bodø"}}
    assert read_resolved(old, row, [field("a", "double")], {"work": {}}) == {"a": None, "work": {"city": "Bodø"}}


def test_removed_symbol_needs_a_default():
    def status(*symbols, **others):
        return [field("status", {"type": "enum", "name": "Status", "symbols": symbols, **others})]

    assert read_resolved(status("OLD"), {"status": "OLD"}, status("OTHER", default="OTHER")) == {"status": "OTHER"}
    assert "use.latest.version to false" in read_resolved(status("OLD"), {"status": "OLD"}, status("OTHER"))


@pytest.mark.parametrize("subject", ["orders-value", "orders-shop.Order", "shop.Order", "unrelated"])
def test_latest_schema_is_found_under_each_naming_strategy(registry, subject):
    writer = Serializers(registry, "orders")
    old = split_bytes(writer.write_avro(build_record([field("a", "int")]), {"a": 1}))
    new = split_bytes(writer.write_avro(build_record([field("b", "int", default=2)]), {"b": 3}))
    registry.responses[f"/subjects/{subject}/versions/latest"] = registry.responses.pop(
        "/subjects/orders-value/versions/latest"
    )

    def read(sample, **options):
        reader = Decoding.of({"value": "avro", **registry.options, **options}, "decode").readers["value"]
        return json.loads(reader.read_sample(sample, list_uses(sample, "orders-value"))[0][0])

    assert read([old, new]) == {"a": 1}
    if subject == "unrelated":
        assert read([old, new], **{"use.latest.version": True}) == {"a": 1, "b": 2}
    else:
        assert read([old], **{"use.latest.version": True}) == {"b": 2}


@pytest.mark.long
def test_field_that_only_the_mapping_reads_outlives_its_removal(spark, lake, registry):
    writer = Serializers(registry, "orders")
    old = writer.write_avro(build_record([field("total", "int"), field("gone", "boolean")]), {"total": 1, "gone": True})
    new = writer.write_avro(build_record([field("total", "int")]), {"total": 2})
    frame = spark.createDataFrame(
        [("orders", b"a", old), ("orders", b"b", new)], "topic STRING, key BINARY, value BINARY"
    )
    topic = lake.create_topic("orders", key="id STRING", value="total INT")
    decode = {"value": "avro", "use.latest.version": True, "key.identifies.row": True, **registry.options}
    topic.append(frame.coalesce(1), decode=decode, delete_when="gone")
    assert dict(topic.read().select("key.id", "tombstone").collect()) == {"a": True, "b": False}


def test_json_schema_types():
    properties = {
        "home": {"oneOf": [{"type": "null"}, {"$ref": "#/$defs/address"}]},
        "days": {"type": "array", "items": {"type": "string", "format": "date"}},
        "stock": {"type": "object", "additionalProperties": {"type": "integer", "connect.type": "int32"}},
        "either": {"type": ["string", "integer"]},
        "parent": {"$ref": "#"},
        "elsewhere": {"$ref": "other.json"},
        "anything": True,
    }
    address = {"properties": {"city": {"type": "string", "description": "As on\n the label"}}}
    stated = json_schemas.describe_schema(
        json.dumps({"allOf": [{"properties": properties}], "$defs": {"address": address}})
    )
    assert convert_to_type(stated.shape).simpleString() == (
        "struct<home:struct<city:string>,days:array<date>,stock:map<string,int>,either:variant,parent:variant,"
        "elsewhere:void,anything:void>"
    )
    assert stated.comments == {("home", "city"): "As on the label"}
    assert json_schemas.describe_schema('{"type": 7}').shape == "void"


def test_protobuf_types(tmp_path):
    text = """file {name: "van.proto" syntax: "proto3" dependency: "google/protobuf/wrappers.proto"
    source_code_info {location {path: [4, 0, 2, 1] leading_comments: " Without the driver\\n"} location {path: [4, 0]}}
    message_type {name: "Van"
      field {name: "photos" number: 1 label: LABEL_REPEATED type: TYPE_BYTES}
      field {name: "seats" number: 2 type: TYPE_MESSAGE type_name: ".google.protobuf.Int32Value"}
      field {name: "stock" number: 3 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".Van.StockEntry"}
      field {name: "trailer" number: 4 type: TYPE_MESSAGE type_name: ".Van"}
      nested_type {name: "StockEntry" options {map_entry: true}
        field {name: "key" number: 1 type: TYPE_UINT32} field {name: "value" number: 2 type: TYPE_UINT64}}}}"""
    (tmp_path / "van.desc").write_bytes(text_format.Parse(text, descriptor_pb2.FileDescriptorSet()).SerializeToString())
    stated = protobuf_schemas.describe_schema(protobuf.load_reader(f"{tmp_path}/van.desc", "decode", framed=False), b"")
    assert convert_to_type(stated.shape).simpleString() == (
        "struct<photos:array<binary>,seats:int,stock:map<bigint,decimal(20,0)>,trailer:variant>"
    )
    assert stated.comments == {("seats",): "Without the driver"}
