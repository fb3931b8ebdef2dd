"""Derive Spark types from Protobuf schemas. They hold what `protobuf_reader` produces."""

from __future__ import annotations

from typing import Any

from lakelog.ingest.messages.protobuf_reader import WRAPPERS, ProtobufReader
from lakelog.ingest.messages.shapes import WIDE_DECIMAL, Shape, choose_decimal
from lakelog.ingest.messages.stated import ANY_TYPE, FieldPath, StatedSchema

# By ``FieldDescriptor.cpp_type``: int32, int64, uint32, uint64, double, float, bool, enum and string.
SCALARS = dict(
    enumerate(("integer", "long", "long", "decimal(20,0)", "double", "float", "boolean", "string", "string"), 1)
)
WELL_KNOWN_TYPES = {
    "google.protobuf.Timestamp": "timestamp",
    "google.protobuf.Duration": "string",
    "google.protobuf.FieldMask": "string",
    "google.protobuf.Struct": ANY_TYPE,
    "google.protobuf.Value": ANY_TYPE,
    "google.protobuf.ListValue": ANY_TYPE,
    "google.type.Date": "date",
}
DECIMALS = ("confluent.type.Decimal", "google.type.Decimal")
# The field numbers in descriptor.proto by which a source location names a message, a nested message and a field.
MESSAGE_TAG = 4
NESTED_TAG = 3
FIELD_TAG = 2


def describe_schema(reader: ProtobufReader, payload: bytes) -> StatedSchema:
    """Return the types and comments of the message type that the start of a payload names, if it names any."""
    stated = StatedSchema()
    try:
        root = reader.find_descriptor(payload)
    except (IndexError, TypeError):
        return stated
    source_comments = _read_source_comments(reader)

    def convert_message(message: Any, path: FieldPath, parents: tuple[str, ...]) -> Shape:
        if message.full_name in WELL_KNOWN_TYPES:
            return WELL_KNOWN_TYPES[message.full_name]
        if message.file.name == WRAPPERS:
            return convert_value(message.fields[0], path, parents)
        if message.full_name in parents or not message.fields:
            return ANY_TYPE
        return {
            field.name: convert_field(field, (*path, field.name), (*parents, message.full_name))
            for field in message.fields
        }

    def convert_field(field: Any, path: FieldPath, parents: tuple[str, ...]) -> Shape:
        stated.add_comment(path, getattr(_read_meta(field), "doc", "") or source_comments.get(field.full_name))
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            return tuple(convert_value(part, (*path, "value"), parents) for part in field.message_type.fields)
        # Protobuf 7 has replaced ``label`` with ``is_repeated``.
        is_repeated = field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED
        if is_repeated:
            return [convert_value(field, (*path, "element"), parents)]
        return convert_value(field, path, parents)

    def convert_value(field: Any, path: FieldPath, parents: tuple[str, ...]) -> Shape:
        if field.message_type is None:
            return "binary" if field.type == field.TYPE_BYTES else SCALARS[field.cpp_type]
        if field.message_type.full_name in DECIMALS:
            return _convert_decimal(field)
        return convert_message(field.message_type, path, parents)

    stated.shape = convert_message(root, (), ())
    return stated


def _convert_decimal(field: Any) -> Shape:
    """Return the type of a decimal field. Each value has its own scale, unless Confluent's option states it."""
    parameters = dict(getattr(_read_meta(field), "params", {}))
    precision = parameters.get("precision", "38")
    scale = parameters.get("scale", "")
    if not (precision.isdecimal() and scale.isdecimal()):
        return WIDE_DECIMAL
    return choose_decimal(max(int(precision) - int(scale), 0), int(scale))


def _read_meta(field: Any) -> Any:
    """Return a field's option ``confluent.field_meta``, or None if its schema does not import that option."""
    from google.protobuf import message_factory

    try:
        extension = field.containing_type.file.pool.FindExtensionByName("confluent.field_meta")
    except KeyError:
        return None
    options = message_factory.GetMessageClass(extension.containing_type)
    return options.FromString(field.GetOptions().SerializeToString()).Extensions[extension]


def _read_source_comments(reader: ProtobufReader) -> dict[str, str]:
    """Return the comments that ``protoc --include_source_info`` has kept, by the full name of their field."""
    from google.protobuf import descriptor_pb2

    comments = {}
    for file in map(descriptor_pb2.FileDescriptorProto.FromString, reader.files):
        for location in file.source_code_info.location:
            tags = list(location.path)[::2]
            indexes = list(location.path)[1::2]
            if tags != [MESSAGE_TAG, *[NESTED_TAG] * (len(indexes) - 2), FIELD_TAG] or len(indexes) != len(tags):
                continue
            messages = [file.message_type[indexes[0]]]
            for index in indexes[1:-1]:
                messages.append(messages[-1].nested_type[index])
            names = [file.package, *(message.name for message in messages), messages[-1].field[indexes[-1]].name]
            comments[".".join(filter(None, names))] = location.leading_comments or location.trailing_comments
    return comments
