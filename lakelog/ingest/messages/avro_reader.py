"""Convert Avro records to JSON text on executors.

This module is sent to executors by value, so they need fastavro but not lakelog. It must not import lakelog.
"""

from __future__ import annotations

import base64
import copy
import io
import json
import math
from collections.abc import Mapping, Sequence
from typing import Any

CONNECT_TYPES = {"int": "int32", "long": "int64", "enum": "string", "fixed": "bytes", "record": "struct"}
# For schemas that have a logical type but no ``connect.name``.
CONNECT_NAMES = {
    "decimal": "org.apache.kafka.connect.data.Decimal",
    "date": "org.apache.kafka.connect.data.Date",
    "time-millis": "org.apache.kafka.connect.data.Time",
    "time-micros": "io.debezium.time.MicroTime",
    "timestamp-millis": "org.apache.kafka.connect.data.Timestamp",
    "timestamp-micros": "io.debezium.time.MicroTimestamp",
    "timestamp-nanos": "io.debezium.time.NanoTimestamp",
}
# Where a parsed field has its default. Under its own name, fastavro would reject some defaults that Java accepts.
DEFAULT = "lakelog.default"


class AvroReader:
    """A reader for the records of one writer schema.

    Args:
        schemas: The schemas that define named types, followed by the writer schema, each as JSON text.
        framed: The records come from a Schema Registry serializer, which writes a top-level ``bytes`` value
            without its length.
        connect: Produce what Kafka Connect's ``JsonConverter`` writes with ``schemas.enable=true``. By default,
            produce lakelog's own JSON conventions.

    Attributes:
        resolved: The reader schema, as `parse_schemas` returns it, if it is not the writer schema.
    """

    def __init__(self, schemas: Sequence[str], *, framed: bool, connect: bool = False) -> None:
        self.schemas = tuple(schemas)
        self.resolved: tuple[Any, dict[str, Any]] | None = None
        self.connect = connect
        self._schema, _ = parse_schemas(schemas, logical_types=not connect)
        wrapper, named_types = parse_schemas(schemas)
        schema = wrapper["fields"][0]["type"]
        self._raw_bytes = framed and (schema["type"] if isinstance(schema, dict) else schema) == "bytes"
        self._connect_schema = _dump_json(_build_connect_schema(schema, named_types)) if connect else None

    def resolve_to(self, wrapper: Any, named_types: dict[str, Any]) -> AvroReader:
        """Return a copy that resolves its records to a reader schema."""
        reader = copy.copy(self)
        reader.resolved = wrapper, named_types
        return reader

    def read(self, payload: bytes) -> tuple[str | None, str | None]:
        """Return the record as JSON and None, or None and the reason why it is invalid."""
        import fastavro

        stream = io.BytesIO()
        if self._raw_bytes:
            fastavro.schemaless_writer(stream, "long", len(payload))
        stream.write(payload)
        stream.seek(0)
        try:
            wrapper: Any = fastavro.schemaless_reader(stream, self._schema, self.resolved[0] if self.resolved else None)
        except fastavro.read.SchemaResolutionError as error:
            return None, (
                f"does not fit the latest Avro schema: {str(error)[:100]}; to read each message as it was written, set"
                " the decode option use.latest.version to false"
            )
        except Exception as error:
            return None, f"cannot be read with its Avro schema: {type(error).__name__}: {str(error)[:100]}"
        if unread := len(stream.read()):
            size = "1 byte" if unread == 1 else f"{unread} bytes"
            return None, f"has {size} after the end of the Avro record, so it was written with another schema"
        text = _dump_json(self._convert(wrapper["value"]))
        return (f'{{"schema":{self._connect_schema},"payload":{text}}}' if self.connect else text), None

    def _convert(self, value: Any) -> Any:
        """Convert a value to JSON types without losing information."""
        if value is None or isinstance(value, (bool, int, str)):
            return value
        if isinstance(value, dict):
            return {name: self._convert(item) for name, item in value.items()}
        if isinstance(value, (list, tuple)):
            return [self._convert(item) for item in value]
        if isinstance(value, bytes):
            return base64.b64encode(value).decode() if self.connect else {"hex": value.hex()}
        if isinstance(value, float):
            return value if math.isfinite(value) else json.dumps(value)
        return value.isoformat() if hasattr(value, "isoformat") else str(value)


def _dump_json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def parse_schemas(schemas: Sequence[str], *, logical_types: bool = True) -> tuple[Any, dict[str, Any]]:
    """Return the last schema wrapped in a one-field record, and the named types of all schemas.

    The wrapper does not change the encoding. fastavro keeps named types only with a record.
    """
    import fastavro

    def prepare(node: dict[str, Any]) -> dict[str, Any]:
        if not logical_types:
            node.pop("logicalType", None)
        if "type" in node and "default" in node and node["default"] not in node.get("symbols", ()):
            node[DEFAULT] = node.pop("default")
        return node

    *references, schema = [json.loads(text, object_hook=prepare) for text in schemas]
    named_types: dict[str, Any] = {}
    for reference in references:
        fastavro.parse_schema(reference, named_types)
    wrapper = {"type": "record", "name": "_LakelogWrapper", "fields": [{"name": "value", "type": schema}]}
    return fastavro.parse_schema(wrapper, named_types), named_types


def _build_connect_schema(schema: Any, named_types: Mapping[str, Any], *, optional: bool = False) -> dict[str, Any]:
    """Recover the Kafka Connect schema that an Avro converter translated, in ``JsonConverter``'s notation."""
    if isinstance(schema, list):
        branches = [branch for branch in schema if branch != "null"]
        if len(branches) != 1:
            raise ValueError("a Debezium schema cannot contain a union of several types")
        return _build_connect_schema(branches[0], named_types, optional="null" in schema)
    if isinstance(schema, str):
        schema = named_types.get(schema, {"type": schema})
    avro_type = schema["type"]
    result = {"type": schema.get("connect.type") or CONNECT_TYPES.get(avro_type, avro_type)}
    if avro_type == "record":
        result["fields"] = [
            {**_build_connect_schema(field["type"], named_types), "field": field["name"]} for field in schema["fields"]
        ]
    elif avro_type == "array":
        result["items"] = _build_connect_schema(schema["items"], named_types)
    elif avro_type == "map":
        result["keys"] = _build_connect_schema("string", named_types)
        result["values"] = _build_connect_schema(schema["values"], named_types)
    parameters = schema.get("connect.parameters")
    if parameters is None and schema.get("logicalType") == "decimal":
        parameters = {"scale": str(schema.get("scale", 0)), "connect.decimal.precision": str(schema["precision"])}
    result |= {
        "optional": optional,
        "name": schema.get("connect.name") or CONNECT_NAMES.get(schema.get("logicalType")) or schema.get("name"),
        "version": schema.get("connect.version"),
        "parameters": parameters,
        "default": schema.get("connect.default"),
    }
    return {name: value for name, value in result.items() if value is not None}
