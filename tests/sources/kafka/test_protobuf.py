"""Protobuf messages, written by the protobuf library and by Confluent's serializer."""

import base64
import json
import subprocess
import sys
from datetime import date, datetime
from decimal import Decimal

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.confluent.type import decimal_pb2
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    message_factory,
    struct_pb2,
    text_format,
    timestamp_pb2,
    wrappers_pb2,
)
from google.type import date_pb2
from pyspark import cloudpickle

from lakelog import InvalidConfig, InvalidRecords
from lakelog.ingest.messages import protobuf, protobuf_reader, wire
from lakelog.ingest.messages.decoding import Decoding, normalize_decode
from lakelog.ingest.messages.schema_registry import URL, SchemaRegistry
from tests.sources.kafka.conftest import CREDENTIALS

ADDRESS = """name: "shop/address.proto" package: "shop" syntax: "proto3"
message_type {name: "Address" field {name: "city" number: 1 type: TYPE_STRING}}"""
ORDER = """name: "shop/order.proto" package: "shop" syntax: "proto3"
dependency: ["shop/address.proto", "google/protobuf/timestamp.proto", "google/protobuf/wrappers.proto",
  "google/protobuf/struct.proto", "google/type/date.proto", "confluent/type/decimal.proto"]
enum_type {name: "Status" value {name: "NEW" number: 0} value {name: "PAID" number: 1}}
message_type {name: "Key" field {name: "id" number: 1 type: TYPE_INT64}}
message_type {name: "Order"
  field {name: "id" number: 1 type: TYPE_INT64}
  field {name: "status" number: 2 type: TYPE_ENUM type_name: ".shop.Status"}
  field {name: "total" number: 3 type: TYPE_MESSAGE type_name: ".confluent.type.Decimal"}
  field {name: "placed_at" number: 4 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp"}
  field {name: "due" number: 5 type: TYPE_MESSAGE type_name: ".google.type.Date"}
  field {name: "seats" number: 6 type: TYPE_MESSAGE type_name: ".google.protobuf.Int32Value"}
  field {name: "image" number: 7 type: TYPE_BYTES}
  field {name: "stops" number: 8 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".shop.Address"}
  field {name: "stock" number: 9 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".shop.Order.StockEntry"}
  field {name: "weight" number: 10 type: TYPE_FLOAT}
  field {name: "extra" number: 11 type: TYPE_MESSAGE type_name: ".google.protobuf.Struct"}
  field {name: "note" number: 12 type: TYPE_STRING oneof_index: 0 proto3_optional: true}
  oneof_decl {name: "_note"}
  nested_type {name: "StockEntry" options {map_entry: true}
    field {name: "key" number: 1 type: TYPE_STRING} field {name: "value" number: 2 type: TYPE_UINT64}}
  nested_type {name: "Line" field {name: "item" number: 1 type: TYPE_STRING}}}"""
FILES = [text_format.Parse(text, descriptor_pb2.FileDescriptorProto()) for text in (ADDRESS, ORDER)]
POOL = descriptor_pool.DescriptorPool()
for module in (descriptor_pb2, timestamp_pb2, wrappers_pb2, struct_pb2, date_pb2, decimal_pb2):
    for imported in (*module.DESCRIPTOR.dependencies, module.DESCRIPTOR):
        POOL.AddSerializedFile(imported.serialized_pb)
for file in FILES:
    POOL.Add(file)
Key, Order, Line = (
    message_factory.GetMessageClass(POOL.FindMessageTypeByName(f"shop.{name}"))
    for name in ("Key", "Order", "Order.Line")
)
FULL = Order(
    id=2**62,
    status=1,
    total={"value": (-1999).to_bytes(2, "big", signed=True), "scale": 2},
    placed_at={"seconds": 86_400, "nanos": 123_456_000},
    due={"year": 2026, "month": 2, "day": 1},
    seats={"value": 0},
    image=b"\0\xff",
    stops=[{"city": "Åre"}],
    stock={"bolt": 2**64 - 1},
    weight=0.5,
    note="",
)
FULL.extra.update({"gift": True})
VALUE = (
    "status STRING, total DECIMAL(9,2), placed_at TIMESTAMP, due DATE, seats INT, image BINARY,"
    " stops ARRAY<STRUCT<city: STRING>>, stock MAP<STRING, DECIMAL(20,0)>, weight FLOAT, extra VARIANT, note STRING"
)


@pytest.fixture
def descriptor(tmp_path):
    path = tmp_path / "order.desc"
    path.write_bytes(descriptor_pb2.FileDescriptorSet(file=FILES).SerializeToString())
    return path


@pytest.fixture
def reader(descriptor):
    return protobuf.load_reader(f"{descriptor}#shop.Order", "decode", framed=False)


def test_unset_field_has_its_default_or_is_null(reader):
    nulls = dict.fromkeys(("total", "placed_at", "due", "seats", "extra", "note"))
    defaults = {"id": 0, "status": "NEW", "image": {"hex": ""}, "stops": [], "stock": {}, "weight": 0.0}
    assert json.loads(reader.read(b"")[0]) == nulls | defaults


def test_what_a_newer_producer_adds_is_not_lost(reader):
    document = json.loads(reader.read(Order(status=7).SerializeToString() + b"\x78\x05")[0])
    assert document["status"] == "7"
    assert document["undeclared_field_15"] == "5"


@pytest.mark.parametrize(("mode", "fraction"), [("fail", "123456789"), ("truncate", "123456")])
def test_nanoseconds_are_dropped_only_on_request(descriptor, mode, fraction):
    decode = {"value": f"protobuf:{descriptor}#shop.Order", "nanosecond.handling.mode": mode}
    reader = Decoding.of(normalize_decode(decode, "decode"), "decode").readers["value"].files[""]
    order = Order.FromString(FULL.SerializeToString())
    order.placed_at.nanos = 123_456_789
    expected = json.loads(reader.read(FULL.SerializeToString())[0]) | {"placed_at": f"1970-01-02T00:00:00.{fraction}Z"}
    assert json.loads(reader.read(order.SerializeToString())[0]) == expected


@pytest.mark.parametrize(
    "data", [FULL.SerializeToString()[:-1], b"\xff", Order(placed_at={"nanos": -1}).SerializeToString()]
)
def test_damaged_message_is_invalid(reader, data):
    text, problem = reader.read(data)
    assert text is None
    assert "cannot be read with its Protobuf schema" in problem


@pytest.mark.parametrize(
    ("form", "message"),
    [
        ("protobuf", "needs a descriptor file or a Schema Registry"),
        ("protobuf:order.desc", "has 2 message types. .* Types: shop.Key, shop.Order"),
        ("protobuf:order.desc#Order", "has no message type Order"),
        ("protobuf:order.proto", "is not a descriptor file. Create one with `protoc"),
        ("protobuf:alone.desc#shop.Order", "imports shop/address.proto, which is missing.*--include_imports"),
        ("protobuf:absent.desc", "cannot be read"),
    ],
)
def test_wrong_descriptor_names_the_fix(descriptor, tmp_path, form, message):
    (tmp_path / "order.proto").write_text('syntax = "proto3";\nmessage Order {}')
    (tmp_path / "alone.desc").write_bytes(descriptor_pb2.FileDescriptorSet(file=FILES[1:]).SerializeToString())
    with pytest.raises(InvalidConfig, match=message):
        Decoding.of(normalize_decode({"value": form}, "decode", tmp_path), "decode")


def test_executors_read_protobuf_without_lakelog(reader):
    cloudpickle.register_pickle_by_value(protobuf_reader)
    script = (
        "import pickle, sys; sys.modules['lakelog'] = None; print(pickle.load(sys.stdin.buffer).read(b'\\x08\\x07')[0])"
    )
    result = subprocess.run([sys.executable, "-c", script], input=cloudpickle.dumps(reader), capture_output=True)
    assert json.loads(result.stdout)["id"] == 7, result.stderr


@pytest.mark.long
def test_messages_are_appended_with_a_descriptor_file(lake, spark, descriptor):
    framed = b"\0\0\0\0\x09\x02\x02" + Order(id=2, status=1).SerializeToString()
    messages = [
        (b"%d" % FULL.id, FULL.SerializeToString()),
        (b"2", framed),
        (b"0", b""),
        (b"3", b"\x08\x03"),
        (b"3", None),
    ]
    topic = lake.create_topic("orders", key="id BIGINT", value=VALUE)
    frame = spark.createDataFrame(messages, "key BINARY, value BINARY").coalesce(1)
    topic.append(frame, decode={"value": f"protobuf:{descriptor}#shop.Order"})
    topic.merge()
    columns = {"placed_at": "CAST(placed_at AS TIMESTAMP_NTZ)", "extra": "to_json(extra)"}
    names = ["id", *topic.types.value.names]
    empty, paid, full = topic.latest().orderBy("id").selectExpr(*(columns.get(name, name) for name in names)).collect()
    assert tuple(empty) == (0, "NEW", None, None, None, None, b"", [], {}, 0.0, None, None)
    assert tuple(paid)[:2] == (2, "PAID")
    assert tuple(full) == (
        *(2**62, "PAID", Decimal("-19.99"), datetime(1970, 1, 2, 0, 0, 0, 123456), date(2026, 2, 1), 0, b"\0\xff"),
        *([("Åre",)], {"bolt": 2**64 - 1}, 0.5, '{"gift":true}', ""),
    )


@pytest.mark.long
def test_messages_are_read_with_the_registered_schema(spark, registry):
    client = SchemaRegistryClient({"url": registry.options[URL], "basic.auth.user.info": CREDENTIALS})

    def serialize(message, **conf):
        context = SerializationContext("orders", MessageField.VALUE, [])
        return ProtobufSerializer(type(message), client, conf)(message, context), context.headers

    as_text = client.register_schema("text", Schema('syntax = "proto3"; message A {}', "PROTOBUF"))
    key, _ = serialize(Key(id=1))
    messages = [
        (key, []),
        serialize(Line(item="bolt")),
        serialize(Line(item="nut"), **{"schema.id.serializer": header_schema_id_serializer}),
        serialize(FULL),
        (key[:5] + b"\x02\x08", []),
        (b"\0" + as_text.to_bytes(4, "big") + b"\0", []),
        (b"\x08\x01", []),
    ]
    schema = "value BINARY, headers ARRAY<STRUCT<key: STRING, value: BINARY>>"
    frame = spark.createDataFrame(messages, schema).coalesce(1)
    reader = wire.build_readers({"value": "protobuf", **registry.options}, "decode")["value"]
    results = [result for (result,) in frame.select(reader.to_json(frame, "value")).collect()]
    assert [result.json for result in results[:3]] == ['{"id":1}', '{"item":"bolt"}', '{"item":"nut"}']
    order = json.loads(results[3].json)
    assert order["total"] == "-19.99"
    assert order["stops"] == [{"city": "Åre"}]
    problems = ("does not name a message type", "use the format protobuf:FILE", "has no schema id")
    for result, problem in zip(results[4:], problems, strict=True):
        assert problem in result.problem


def test_registry_is_asked_for_descriptors(registry):
    client = SchemaRegistryClient({"url": registry.options[URL], "basic.auth.user.info": CREDENTIALS})
    data = ProtobufSerializer(Key, client)(Key(id=1), SerializationContext("orders", MessageField.VALUE))
    registry.requests.clear()
    schema_id = str(int.from_bytes(data[1:5], "big"))
    SchemaRegistry(registry.options, "decode").fetch([(schema_id, None)], serialized=True)
    assert [path.partition("?")[0].split("/")[1] for path in registry.requests] == ["schemas", "subjects"]
    assert all("format=serialized" in path for path in registry.requests), registry.requests


def parse_file(text):
    return text_format.Parse(text, descriptor_pb2.FileDescriptorProto())


def write_descriptor(path, *texts):
    path.write_bytes(descriptor_pb2.FileDescriptorSet(file=map(parse_file, texts)).SerializeToString())
    return str(path)


@pytest.mark.parametrize(
    ("indexes", "problem"),
    [
        (b"\0", "is a shop.Key, not a shop.Order"),
        (b"\x04\x02\x02", "is a shop.Order.Line, not a shop.Order"),
        (b"\x02\x04", "does not name a message type"),
    ],
)
def test_message_of_another_type_is_invalid(descriptor, indexes, problem):
    reader = protobuf.load_reader(f"{descriptor}#shop.Order", "decode", framed=True)
    assert json.loads(reader.read(b"\x02\x02\x08\x07")[0])["id"] == 7
    assert problem in reader.read(indexes + b"\x08\x07")[1]


def test_type_of_an_imported_file_has_the_indexes_of_that_file(descriptor):
    reader = protobuf.load_reader(f"{descriptor}#shop.Address", "decode", framed=True)
    assert reader.read(b"\0\n\x03Ulm") == ('{"city":"Ulm"}', None)


def test_field_with_another_wire_type_is_invalid(reader):
    assert "shop.Order.id was written with another type" in reader.read(Line(item="bolt").SerializeToString())[1]


def test_extensions_are_read_as_fields(tmp_path):
    file = write_descriptor(
        tmp_path / "a.desc",
        """name: "a.proto" package: "shop"
        message_type {name: "A" field {name: "id" number: 1 type: TYPE_INT32} extension_range {start: 10 end: 20}}
        extension {name: "note" number: 10 type: TYPE_STRING extendee: ".shop.A"}
        extension {name: "id" number: 11 type: TYPE_INT32 label: LABEL_REPEATED extendee: ".shop.A"}""",
    )
    reader = protobuf.load_reader(file, "decode", framed=False)
    assert json.loads(reader.read(b"\x08\x01")[0]) == {"id": 1}
    assert json.loads(reader.read(b"\x08\x01\x52\x02hi\x58\x05")[0]) == {"id": 1, "note": "hi", "shop_id": [5]}


def test_descriptor_with_two_versions_of_a_file_is_rejected(tmp_path):
    file = write_descriptor(tmp_path / "a.desc", ADDRESS, ADDRESS.replace("city", "town"))
    with pytest.raises(InvalidConfig, match=r"two versions of shop/address\.proto"):
        protobuf.load_reader(file, "decode", framed=False)


@pytest.mark.parametrize("imports", [[("status", 2), ("item", 1)], [("item", 1), ("status", 2)]])
def test_version_that_a_schema_imports_itself_counts(registry, imports):
    def register(path, text, *references):
        registry.responses[path] = {
            "schemaType": "PROTOBUF",
            "schema": base64.b64encode(parse_file(f'syntax: "proto3" {text}').SerializeToString()).decode(),
            "references": [{"name": name, "subject": name, "version": version} for name, version in references],
        }

    status = 'enum_type {name: "Status" value {name: "NEW" number: 0} %s}'
    field = 'field {name: "status" number: 1 type: TYPE_ENUM type_name: ".Status"}'
    register("/subjects/status/versions/1", status % "")
    register("/subjects/status/versions/2", status % 'value {name: "SENT" number: 2}')
    register("/subjects/item/versions/1", f'dependency: "status" message_type {{name: "Item" {field}}}', ("status", 1))
    register("/schemas/ids/5", f'dependency: ["status", "item"] message_type {{name: "Order" {field}}}', *imports)
    schema = SchemaRegistry(registry.options, "decode").fetch([("5", None)], serialized=True)["5"]
    reader = protobuf.build_registered_reader(schema.texts, schema.imports, truncates=False)
    assert reader.read(b"\0\x08\x02") == ('{"status":"SENT"}', None)


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"partial": True}, {"where": "true"}])
def test_maps_have_integer_and_boolean_keys(lake, spark, tmp_path, options):
    maps = "".join(
        f"""field {{name: "{name}" number: {number} label: LABEL_REPEATED type_name: ".A.{name.title()}Entry"}}
        nested_type {{name: "{name.title()}Entry" options {{map_entry: true}}
          field {{name: "key" number: 1 type: {key}}} field {{name: "value" number: 2 type: TYPE_STRING}}}}"""
        for number, name, key in ((1, "seats", "TYPE_INT64"), (2, "flags", "TYPE_BOOL"))
    )
    file = write_descriptor(tmp_path / "a.desc", f'name: "a.proto" syntax: "proto3" message_type {{name: "A" {maps}}}')
    message = protobuf.load_reader(file, "decode", framed=False).build_class()
    topic = lake.create_topic("a", key="id INT", value="seats MAP<INT, STRING>, flags MAP<BOOLEAN, STRING>")

    def append(**fields):
        frame = spark.createDataFrame([(b"1", message(**fields).SerializeToString())], "key BINARY, value BINARY")
        topic.append(frame, decode={"value": f"protobuf:{file}"}, **options)

    append(seats={-1: "a", 10: "b", 2: "c"}, flags={True: "yes"})
    assert [tuple(row.value) for row in topic.read().collect()] == [({-1: "a", 10: "b", 2: "c"}, {True: "yes"})]
    with pytest.raises(InvalidRecords, match="seats"):
        append(seats={2**40: "a"})
