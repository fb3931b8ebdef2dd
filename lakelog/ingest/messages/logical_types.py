"""Read the logical types of Kafka Connect and Debezium that a JSON Schema or an Avro schema names.

Connect writes the decimal 12.34 as ``BNI=``, and a date as a number of days. Only the schema says so: JSON Schema in
``title``, and Avro in ``connect.name``. In a row, `LogicalReader` replaces such values with their text, on executors. A
change event is given its Connect schema instead, which the format ``debezium`` reads.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from decimal import Decimal
from typing import Any

from lakelog.ingest.columns import fold_name
from lakelog.ingest.messages.debezium.values import DECIMAL, DebeziumConverters
from lakelog.ingest.messages.events import Schema
from lakelog.ingest.messages.formats.connect import ConnectFormat
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.shapes import CONNECT_TYPES, NUMBERS, VOID, Shape, convert_schema
from lakelog.ingest.messages.stated import ANY_TYPE, FieldPath, StatedSchema
from lakelog.ingest.messages.values import InvalidMessage
from lakelog.ingest.values.converter import Converter, Field, format_json

Encodings = Mapping[FieldPath, Schema]
CONNECT_NAMES = {shape: name for name, shape in CONNECT_TYPES.items()}
# These are ISO 8601 text, which is right in a STRING column too.
READABLE_TYPES = ("io.debezium.time.ZonedTimestamp", "io.debezium.time.IsoDate", "io.debezium.time.IsoTimestamp")


def _list_parts(shape: Shape) -> dict[str, Shape]:
    """Return the types inside a type, under their names in a `FieldPath`."""
    if type(shape) is list:
        return {"element": shape[0]}
    if type(shape) is tuple:
        return {"value": shape[1]}
    return shape if type(shape) is dict else {}


def _convert_encoding(schema: Schema) -> Shape:
    return convert_schema(schema, None, ConnectFormat.logical_types)


def state_decoded(stated: StatedSchema) -> StatedSchema:
    """Return a schema with the types that its fields have after `LogicalReader`."""

    def convert(shape: Shape, path: FieldPath) -> Shape:
        if path in stated.encoded and shape != ANY_TYPE:
            return _convert_encoding(stated.encoded[path])
        parts = {name: convert(part, (*path, name)) for name, part in _list_parts(shape).items()}
        if type(shape) is list:
            return [parts["element"]]
        if type(shape) is tuple:
            return shape[0], parts["value"]
        return parts or shape

    return replace(stated, shape=convert(stated.shape, ()))


def format_connect_schema(stated: StatedSchema) -> str:
    """Return a JSON Schema in the notation of Connect's ``JsonConverter``. What that cannot express counts as text."""

    def convert(shape: Shape, path: FieldPath) -> dict[str, Any]:
        parts = {name: convert(part, (*path, name)) for name, part in _list_parts(shape).items()}
        schema: dict[str, Any]
        if type(shape) is dict:
            schema = {"type": "struct", "fields": [{**part, "field": name} for name, part in parts.items()]}
        elif type(shape) is list:
            schema = {"type": "array", "items": parts["element"]}
        elif type(shape) is tuple:
            schema = {"type": "map", "keys": {"type": "string"}, "values": parts["value"]}
        else:
            schema = {"type": CONNECT_NAMES.get(shape, "string")}
        return {**schema, **stated.encoded.get(path, {})}

    return format_json(convert(stated.shape, ()))


def list_encoded_columns(
    stated: StatedSchema, columns: Shape, referenced: Collection[str] = (), *, is_change: bool
) -> list[str]:
    """List the fields that a topic may expect in their encoded form.

    Those are its ``columns`` that are text or plain numbers, and the fields that its mapping has ``referenced``.
    """
    names = []
    read = set(map(fold_name, referenced))
    for path, schema in stated.encoded.items():
        in_row = path[1:] if is_change and path[:1] == ("after",) else path
        shape = columns
        for step in in_row:
            shape = {fold_name(name): part for name, part in _list_parts(shape).items()}.get(fold_name(step), VOID)
        decoded = _convert_encoding(schema)
        is_decimal = str(decoded).startswith("decimal")
        # A time of day is a number, and so only its decoded form is text.
        is_text = shape == "string" and (decoded != "string" or schema.get("name") == DECIMAL)
        is_read = bool(in_row) and fold_name(in_row[0]) in read
        if schema.get("name") not in READABLE_TYPES and (is_text or is_read or (shape in NUMBERS and not is_decimal)):
            names.append(".".join(in_row))
    return names


class LogicalReader:
    """Replaces the encoded values of a message with lakelog's own JSON for them.

    Args:
        to_json: The ``read`` method of the payload's reader, or None if the payload is JSON.
    """

    def __init__(self, stated: StatedSchema, to_json: Callable[[bytes], tuple[str | None, str | None]] | None) -> None:
        self._to_json = to_json
        self._convert = _build_converter(stated.shape, stated.encoded, ())

    def read(self, payload: bytes) -> tuple[str | None, str | None]:
        """Return the message as JSON and None, or None and the reason why it is invalid."""
        text, problem = (payload, None) if self._to_json is None else self._to_json(payload)
        if text is None:
            return None, problem
        try:
            return format_json(self._convert(json.loads(text, parse_float=Decimal))), None
        except InvalidMessage as error:
            return None, str(error)
        except (ValueError, ArithmeticError, RecursionError):
            return None, "is not JSON"


def _build_converter(shape: Shape, encoded: Encodings, path: FieldPath) -> Converter:
    """Build the converter of one place in a message. It leaves a value of the wrong structure to the decoder."""
    if path in encoded and shape != ANY_TYPE:
        return _build_formatter(encoded[path], path)
    parts = {
        name: _build_converter(part, encoded, (*path, name))
        for name, part in _list_parts(shape).items()
        if any(other[: len(path) + 1] == (*path, name) for other in encoded)
    }

    def convert(value: Any) -> Any:
        if type(shape) is list and type(value) is list:
            return list(map(parts["element"], value))
        if type(shape) is tuple and type(value) is dict:
            return {name: parts["value"](item) for name, item in value.items()}
        if type(shape) is dict and type(value) is dict:
            return {name: parts[name](item) if name in parts else item for name, item in value.items()}
        return value

    return convert


def _build_formatter(schema: Schema, path: FieldPath) -> Converter:
    from pyspark.sql.types import BinaryType, StringType

    shape = _convert_encoding(schema)
    field = Field(".".join(path), BinaryType() if shape == "binary" else StringType(), schema)
    decode = DebeziumConverters(DecodeOptions({}), lambda warning: None).build_field(field)

    def format_value(value: Any) -> Any:
        if value is None:
            return None
        try:
            decoded = decode(_encode_bytes(value))
        except (ValueError, TypeError, ArithmeticError):
            place = f" in {field.path}" if path else ""
            raise InvalidMessage(
                f"has {format_json(value)[:60]}{place}, which is not a valid {schema.get('name', 'base64 text')}"
            ) from None
        if shape == "binary":
            return {"hex": decoded.hex()}
        if shape == "timestamp":
            return f"{decoded}Z" if type(value) is int else decoded
        # In isostring mode, Debezium appends Z to dates and times that have no zone.
        return decoded.removesuffix("Z")

    return format_value


def _encode_bytes(value: Any) -> Any:
    """Write the bytes of an Avro record in base64, as Connect's JSON has them."""
    if type(value) is not dict:
        return value
    if list(value) == ["hex"]:
        return base64.b64encode(bytes.fromhex(value["hex"])).decode()
    return {name: _encode_bytes(item) for name, item in value.items()}
