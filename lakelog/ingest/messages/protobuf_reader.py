"""Convert Protobuf messages to JSON text on executors.

This module is sent to executors by value, so they need protobuf but not lakelog. It must not import lakelog.
"""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from decimal import Decimal
from typing import Any

# Well-known types whose standard JSON form is the value that they stand for.
JSON_TYPES = frozenset(
    f"google.protobuf.{name}" for name in ("Timestamp", "Duration", "FieldMask", "Struct", "Value", "ListValue")
)
WRAPPERS = "google/protobuf/wrappers.proto"


class ProtobufReader:
    """A reader for the messages of one schema file.

    Args:
        files: Serialized ``FileDescriptorProto``s, each after those that it imports.
        framed: Each message starts with the indexes by which a Schema Registry serializer names its type.
        name: The full name of the message type. Without it, the indexes select a type of the last file.
        truncates: Cut timestamps to microseconds.
    """

    def __init__(
        self, files: Sequence[bytes], *, framed: bool, name: str | None = None, truncates: bool = False
    ) -> None:
        self._files, self._framed, self._name = list(files), framed, name
        self._truncates = truncates
        # Message classes cannot be pickled, so each task builds them when it first reads.
        self._classes: dict[tuple[int, ...], Any] = {}

    def build_class(self, indexes: Sequence[int] = (0,)) -> Any:
        """Return the class of the named message type, or else of the one at a path of indexes."""
        from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

        pool = descriptor_pool.DescriptorPool()
        for file in self._files:
            pool.AddSerializedFile(file)
        name = self._name
        if name is None:
            last = descriptor_pb2.FileDescriptorProto.FromString(self._files[-1])
            name, types = last.package, last.message_type
            for index in indexes:
                name, types = f"{name}.{types[index].name}", types[index].nested_type
        return message_factory.GetMessageClass(pool.FindMessageTypeByName(name.lstrip(".")))

    def read(self, payload: bytes) -> tuple[str | None, str | None]:
        """Return the message as JSON and None, or None and the reason why it is invalid."""
        from google.protobuf.message import DecodeError

        try:
            indexes, start = _read_indexes(payload) if self._framed else ((0,), 0)
            if indexes not in self._classes:
                self._classes[indexes] = self.build_class(indexes)
        except IndexError:
            return None, "does not name a message type of its Protobuf schema"
        try:
            message = self._classes[indexes].FromString(bytes(payload[start:]))
            if self._truncates:
                _truncate_timestamps(message)
            document = _convert_message(message)
        except (DecodeError, ValueError) as error:
            return None, f"cannot be read with its Protobuf schema: {str(error)[:100]}"
        return json.dumps(document, ensure_ascii=False, separators=(",", ":")), None


def _read_indexes(payload: bytes) -> tuple[tuple[int, ...], int]:
    """Return the indexes at the start of a message, and where they end. Raise `IndexError` if they are malformed.

    They are zigzag varints that follow their count. The first type of a file is abbreviated as a count of zero.
    """
    numbers: list[int] = []
    position = 0
    while not numbers or len(numbers) <= numbers[0]:
        number = 0
        for shift in range(0, 35, 7):
            byte = payload[position]
            position += 1
            number |= (byte & 127) << shift
            if byte < 128:
                break
        if number & 1:
            raise IndexError("negative index")
        numbers.append(number >> 1)
    return tuple(numbers[1:]) or (0,), position


def _truncate_timestamps(message: Any) -> None:
    """Cut the timestamps at every depth of a message to microseconds."""
    if message.DESCRIPTOR.full_name == "google.protobuf.Timestamp":
        message.nanos -= message.nanos % 1000
    for field, value in message.ListFields():
        if field.message_type is None:
            continue
        items = [value] if field.has_presence else value
        if field.message_type.GetOptions().map_entry:
            items = value.values() if field.message_type.fields_by_name["value"].message_type else ()
        for item in items:
            _truncate_timestamps(item)


def _convert_message(message: Any) -> Any:
    """Convert a message to JSON types. A field that is not set has its default, or is null if it has presence."""
    from google.protobuf import json_format, unknown_fields

    name = message.DESCRIPTOR.full_name
    if name in JSON_TYPES:
        try:
            return json_format.MessageToDict(message)
        except json_format.Error as error:
            raise ValueError(error) from None
    if name == "google.type.Date":
        return f"{message.year:04}-{message.month:02}-{message.day:02}"
    if name == "confluent.type.Decimal":
        return format(Decimal(f"{int.from_bytes(message.value, 'big', signed=True)}e{-message.scale}"), "f")
    fields = {field.name: _convert_field(message, field) for field in message.DESCRIPTOR.fields}
    if message.DESCRIPTOR.file.name == WRAPPERS or name == "google.type.Decimal":
        return fields["value"]
    # The producer has a newer schema. Under these names, the topic's unknown.columns decides what happens.
    for unknown in unknown_fields.UnknownFieldSet(message):
        data = unknown.data
        fields[f"undeclared_field_{unknown.field_number}"] = data.hex() if type(data) is bytes else str(data)
    return fields


def _convert_field(message: Any, field: Any) -> Any:
    value = getattr(message, field.name)
    if field.has_presence:
        return _convert_value(value, field) if message.HasField(field.name) else None
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        entry = field.message_type.fields_by_name["value"]
        return {key: _convert_value(value[key], entry) for key in sorted(value)}
    if isinstance(value, (bool, int, float, str, bytes)):
        return _convert_value(value, field)
    return [_convert_value(item, field) for item in value]


def _convert_value(value: Any, field: Any) -> Any:
    if field.message_type is not None:
        return _convert_message(value)
    if field.enum_type is not None:
        known = field.enum_type.values_by_number.get(value)
        return str(value) if known is None else known.name
    if isinstance(value, bytes):
        return {"hex": value.hex()}
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    return value
