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
OTHER_TYPE = "; compile the producer's current .proto file, or quarantine other types with quality.on.failure"


class ProtobufReader:
    """A reader for the messages of one schema file.

    Args:
        files: Serialized ``FileDescriptorProto``s, each after those that it imports.
        framed: Each message starts with the indexes by which a Schema Registry serializer names its type.
        name: The full name of the message type, which the indexes must select in its file. Without it, they select any
            type of the last file.
        truncates: Cut timestamps to microseconds.
    """

    def __init__(
        self, files: Sequence[bytes], *, framed: bool, name: str | None = None, truncates: bool = False
    ) -> None:
        self.files = list(files)
        self._framed = framed
        self._name = name
        self._truncates = truncates
        # Message classes cannot be pickled, so each task builds them when it first reads.
        self._classes: dict[tuple[int, ...], Any] = {}

    def build_class(self, indexes: Sequence[int] = ()) -> Any:
        """Return the class of the message type at a path of indexes. Without any, return the named or the first type.

        Raises:
            IndexError: There is no type at the path.
            TypeError: The type at the path is not the named one.
        """
        from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

        pool = descriptor_pool.DescriptorPool()
        for file in self.files:
            pool.AddSerializedFile(file)
        if self._name and not indexes:
            return message_factory.GetMessageClass(pool.FindMessageTypeByName(self._name))
        serialized = pool.FindMessageTypeByName(self._name).file.serialized_pb if self._name else self.files[-1]
        file = descriptor_pb2.FileDescriptorProto.FromString(serialized)
        name = file.package
        types = file.message_type
        for index in indexes or (0,):
            name = f"{name}.{types[index].name}".lstrip(".")
            types = types[index].nested_type
        if self._name and name != self._name:
            raise TypeError(f"is a {name}, not a {self._name}")
        return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))

    def find_descriptor(self, payload: bytes) -> Any:
        """Return the type of a message, given its start. Raises the errors of `build_class`."""
        return self.build_class(_read_indexes(payload)[0] if self._framed else ()).DESCRIPTOR

    def read(self, payload: bytes) -> tuple[str | None, str | None]:
        """Return the message as JSON and None, or None and the reason why it is invalid."""
        from google.protobuf.message import DecodeError

        try:
            indexes, start = _read_indexes(payload) if self._framed else ((), 0)
            if indexes not in self._classes:
                self._classes[indexes] = self.build_class(indexes)
        except IndexError:
            return None, f"does not name a message type of its Protobuf schema{OTHER_TYPE if self._name else ''}"
        except TypeError as error:
            return None, f"{error}{OTHER_TYPE}"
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
    fields = {field.name: _read_field(message, field) for field in message.DESCRIPTOR.fields}
    if message.DESCRIPTOR.file.name == WRAPPERS or name == "google.type.Decimal":
        return fields["value"]
    if message.DESCRIPTOR.extension_ranges:
        fields |= _convert_extensions(message)
    # The producer has a newer schema. Under these names, the topic's unknown.columns decides what happens.
    for unknown in unknown_fields.UnknownFieldSet(message):
        data = unknown.data
        declared = message.DESCRIPTOR.fields_by_number.get(unknown.field_number)
        # proto2 also sets aside the number of an enum value that it does not know.
        if declared is not None and not (declared.enum_type and type(data) is int):
            raise ValueError(f"{declared.full_name} was written with another type")
        fields[f"undeclared_field_{unknown.field_number}"] = data.hex() if type(data) is bytes else str(data)
    return fields


def _convert_extensions(message: Any) -> dict[str, Any]:
    """Convert the extensions that are set. One that shares its name with another field has its full name."""
    declared = message.DESCRIPTOR
    names = [field.name for field in (*declared.fields, *declared.file.pool.FindAllExtensions(declared))]
    return {
        field.name if names.count(field.name) == 1 else field.full_name.replace(".", "_"): _convert_field(field, value)
        for field, value in message.ListFields()
        if field.is_extension
    }


def _read_field(message: Any, field: Any) -> Any:
    is_unset = field.has_presence and not message.HasField(field.name)
    return None if is_unset else _convert_field(field, getattr(message, field.name))


def _convert_field(field: Any, value: Any) -> Any:
    if field.has_presence:
        return _convert_value(value, field)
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
