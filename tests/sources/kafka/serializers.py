"""Three orders as real serializers write them. The last order has a second schema, which adds ``rate``.

Confluent's serializers run in this process. The output of Kafka's and Connect's Java classes is in serialized.json, so
that the fast tests can use it. Renew it with ``python -m tests.sources.kafka.serializers``.
"""

import functools
import json
import subprocess
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.confluent import meta_pb2
from confluent_kafka.schema_registry.confluent.type import decimal_pb2
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

from lakelog.ingest.messages.schema_registry import URL
from tests.sources.kafka.broker import jars
from tests.sources.kafka.conftest import CREDENTIALS

CAPTURE = Path(__file__).with_name("serialized.json")
FIRST, SECOND, EVOLVED = 1001, 1002, 1003
UPDATED_AT = datetime.fromtimestamp(1_700_000_000, UTC)
JAVA_KEYS = (
    "text",
    "short",
    "integer",
    "long",
    "struct_text",
    "json_object",
    "json_string",
    "connect_struct",
    "connect_long",
)
REGISTRY_KEYS = ("avro_string", "avro_record", "protobuf", "json_schema")
KEY_FORMATS = (*JAVA_KEYS, *REGISTRY_KEYS)
STATED = {
    "order_id": "bigint",
    "total": "decimal(12,2)",
    "weight": "double",
    "note": "string",
    "updated_at": "timestamp",
}
# The columns of the first two orders in each format of values. Only plain JSON leaves them to a guess.
COLUMNS = {
    "json": {"order_id": "bigint", "total": "decimal(18,2)", "weight": "bigint", "updated_at": "timestamp"},
    "connect": STATED,
    "debezium": STATED | {"updated_at": "timestamp_ntz"},
    "avro": STATED,
    "protobuf": STATED,
    "json_schema": STATED | {"total": "decimal(38,2)"},
}
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}
AVRO_FIELDS = [
    {"name": "order_id", "type": "long"},
    {"name": "total", "type": MONEY, "doc": "With tax"},
    {"name": "weight", "type": "double"},
    {"name": "note", "type": ["null", "string"], "default": None},
    {"name": "updated_at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "rate", "type": ["null", "double"], "default": None},
]
JSON_PROPERTIES = {
    "order_id": {"type": "integer"},
    "total": {"type": "number", "multipleOf": 0.01, "description": "With tax"},
    "weight": {"type": "number"},
    "note": {"type": ["string", "null"]},
    "updated_at": {"type": "string", "format": "date-time"},
    "rate": {"type": "number"},
}
PROTO = """name: "order.proto" package: "shop" syntax: "proto3"
dependency: ["google/protobuf/timestamp.proto", "confluent/meta.proto", "confluent/type/decimal.proto"]
message_type {name: "Key" field {name: "order_id" number: 1 type: TYPE_INT64}}
message_type {name: "Order" oneof_decl {name: "_note"}
  field {name: "order_id" number: 1 type: TYPE_INT64}
  field {name: "total" number: 2 type: TYPE_MESSAGE type_name: ".confluent.type.Decimal"
    options {[confluent.field_meta] {
      doc: "With tax" params {key: "precision" value: "12"} params {key: "scale" value: "2"}}}}
  field {name: "weight" number: 3 type: TYPE_DOUBLE}
  field {name: "note" number: 4 type: TYPE_STRING oneof_index: 0 proto3_optional: true}
  field {name: "updated_at" number: 5 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp"}
  field {name: "rate" number: 6 type: TYPE_DOUBLE}}"""


def run_java_serializers():
    """Return what Serialize.java writes, by format and order, with one character for each byte."""
    command = ["java", "-cp", f"{jars('connect-json')}/*", str(CAPTURE.with_name("Serialize.java"))]
    lines = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=120).stdout.splitlines()
    return {f"{form} {number}": bytes.fromhex(data).decode("latin-1") for form, number, data in map(str.split, lines)}


def read_captured(form, number):
    return json.loads(CAPTURE.read_text())[f"{form} {number}"].encode("latin-1")


def build_record(fields, name="Order"):
    return {"type": "record", "name": name, "namespace": "shop", "fields": fields}


@functools.cache
def build_proto_class(name, fields):
    file = text_format.Parse(PROTO, descriptor_pb2.FileDescriptorProto())
    del file.message_type[1].field[fields:]
    pool = descriptor_pool.DescriptorPool()
    for module in (descriptor_pb2, timestamp_pb2, meta_pb2, decimal_pb2):
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}"))


class Serializers:
    """Writes the messages of one Kafka topic, and registers their schemas."""

    def __init__(self, registry, topic):
        self.registry = registry
        self.topic = topic
        self.client = SchemaRegistryClient({"url": registry.options[URL], "basic.auth.user.info": CREDENTIALS})

    def choose_decode(self, key_format, value_format):
        """Return what a user tells ``init``: nothing, or one format for both sides together with the registry."""
        if key_format in JAVA_KEYS and value_format in ("json", "connect", "debezium"):
            return {}
        form = value_format if value_format in ("avro", "protobuf") else "json"
        return {"key": form, "value": form, **self.registry.options}

    def write_avro(self, schema, value, side="value"):
        return AvroSerializer(self.client, json.dumps(schema))(value, SerializationContext(self.topic, side))

    def write_json(self, value, side):
        schema = {"title": side, "type": "object", "properties": {name: JSON_PROPERTIES[name] for name in value}}
        return JSONSerializer(json.dumps(schema), self.client)(value, SerializationContext(self.topic, side))

    def write_protobuf(self, message, side):
        return ProtobufSerializer(type(message), self.client)(message, SerializationContext(self.topic, side))

    def write_key(self, form, number):
        if form == "avro_string":
            return self.write_avro("string", str(number), "key")
        if form == "avro_record":
            return self.write_avro(build_record(AVRO_FIELDS[:1], "Key"), {"order_id": number}, "key")
        if form == "protobuf":
            return self.write_protobuf(build_proto_class("Key", 5)(order_id=number), "key")
        return self.write_json({"order_id": number}, "key") if form == "json_schema" else read_captured(form, number)

    def write_value(self, form, number):
        order = {"order_id": number, "total": Decimal("9.50"), "weight": 2.0, "note": None, "updated_at": UPDATED_AT}
        if number == EVOLVED:
            order["rate"] = 0.25
        if form == "avro":
            return self.write_avro(build_record(AVRO_FIELDS[: len(order)]), order)
        if form == "protobuf":
            order["total"] = {"value": (950).to_bytes(2, "big"), "scale": 2}
            order["updated_at"] = {"seconds": int(UPDATED_AT.timestamp()), "nanos": 789}
            return self.write_protobuf(build_proto_class("Order", len(order))(**order), "value")
        order |= {"total": 9.5, "updated_at": f"{UPDATED_AT:%Y-%m-%dT%H:%M:%S}.000000789Z"}
        if form == "json_schema":
            return self.write_json(order, "value")
        return json.dumps(order).encode() if form == "json" else read_captured(form, number)


if __name__ == "__main__":
    CAPTURE.write_text(json.dumps(run_java_serializers(), indent=1, sort_keys=True) + "\n")
