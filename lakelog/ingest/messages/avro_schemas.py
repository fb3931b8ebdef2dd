"""Derive Spark types from Avro schemas, and prepare the reader schema that fastavro resolves old messages to."""

from __future__ import annotations

import contextlib
import io
from collections.abc import Mapping, Sequence
from typing import Any

from lakelog.ingest.columns import fold_name
from lakelog.ingest.messages.avro_reader import DEFAULT, AvroReader, parse_schemas
from lakelog.ingest.messages.shapes import CONNECT_TYPES, VOID, Shape, choose_decimal
from lakelog.ingest.messages.stated import ANY_TYPE, FieldPath, StatedSchema, unite_shapes

PRIMITIVES = {"null": VOID, "int": "integer", "bytes": "binary", "fixed": "binary", "enum": "string"}
# By the underlying and the logical type. The specification says to ignore any other combination.
LOGICAL_TYPES = {
    ("int", "date"): "date",
    ("int", "time-millis"): "string",
    ("long", "time-micros"): "string",
    ("long", "timestamp-millis"): "timestamp",
    ("long", "timestamp-micros"): "timestamp",
    ("long", "local-timestamp-millis"): "timestamp_ntz",
    ("long", "local-timestamp-micros"): "timestamp_ntz",
}
# The real type of a reader's field that the writer lacks. See `_Resolution._fill_in`.
FILLED_TYPE = "lakelog.type"
NamedTypes = Mapping[str, Any]


def describe_schema(reader: AvroReader) -> StatedSchema:
    """Return the types, comments and defaults of the records that a reader produces."""
    wrapper, named_types = reader.resolved or parse_schemas(reader.schemas)
    stated = StatedSchema()

    def convert(schema: Any, path: FieldPath, parents: tuple[str, ...]) -> Shape:
        branches = _list_branches(schema, named_types)
        if len(branches) > 1 and any(branch["type"] in ("record", "array", "map") for branch in branches):
            # Several kinds of record in one topic are rows with the fields of all.
            return ANY_TYPE if path else VOID
        return unite_shapes(convert_branch(branch, path, parents) for branch in branches)

    def convert_branch(schema: Any, path: FieldPath, parents: tuple[str, ...]) -> Shape:
        # A reader that writes Connect's notation leaves the encodings to the format debezium.
        if not reader.connect:
            stated.is_from_connect |= "connect.name" in schema
            if "logicalType" not in schema:
                name = schema.get("connect.name", schema.get("name"))
                stated.add_logical_type(path, name, schema.get("connect.parameters"))
        if schema["type"] == "array":
            return [convert(schema["items"], (*path, "element"), parents)]
        if schema["type"] == "map":
            return "string", convert(schema["values"], (*path, "value"), parents)
        if "fields" not in schema:
            return _convert_scalar(schema)
        if schema["name"] in parents or not schema["fields"]:
            return ANY_TYPE
        fields = {}
        for field in schema["fields"]:
            inner = (*path, field["name"])
            fields[field["name"]] = convert(field.get(FILLED_TYPE, field["type"]), inner, (*parents, schema["name"]))
            stated.add_comment(inner, field.get("doc"))
            if field.get(DEFAULT) is not None:
                stated.defaults.add(inner)
        return fields

    stated.shape = convert(wrapper["fields"][0]["type"], (), ())
    return stated


def _convert_scalar(schema: Mapping[str, Any]) -> Shape:
    kind = schema["type"]
    logical_type = schema.get("logicalType", "")
    if logical_type == "decimal" and kind in ("bytes", "fixed"):
        scale = schema.get("scale", 0)
        precision = schema.get("precision", 38)
        # Connect's converters state 64 digits for a decimal whose precision they do not know.
        if precision == 64 and "connect.name" in schema:
            precision = 38
        return choose_decimal(max(precision - scale, 0), scale)
    if kind == "int" and schema.get("connect.type") in ("int8", "int16"):
        return CONNECT_TYPES[schema["connect.type"]]
    return LOGICAL_TYPES.get((kind, logical_type)) or PRIMITIVES.get(kind, kind)


def _list_branches(schema: Any, named_types: NamedTypes) -> list[Any]:
    """Return the definitions of a union's types other than null, or the definition of a single type."""
    branches = schema if isinstance(schema, list) else [schema]
    defined = [named_types.get(branch, {"type": branch}) if isinstance(branch, str) else branch for branch in branches]
    return [branch for branch in defined if branch["type"] != "null"]


def find_record(schemas: Sequence[str]) -> Any:
    """Return the record that a schema describes, or None if it describes another type."""
    wrapper, named_types = parse_schemas(schemas)
    branches = _list_branches(wrapper["fields"][0]["type"], named_types)
    return branches[0] if len(branches) == 1 and "fields" in branches[0] else None


def is_same_record(written: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    """Return whether two records are versions of one type, by their unqualified names or the reader's aliases."""
    names = [name.rpartition(".")[2] for name in (wanted["name"], *wanted.get("aliases", ()))]
    return written["name"].rpartition(".")[2] in names


def resolve(writer: AvroReader, latest: Sequence[str], columns: Shape, *, keeps_removed: bool) -> AvroReader:
    """Return a reader that gives the records of ``writer`` the fields of the ``latest`` schema.

    The table outlives any one schema, so the topic's ``columns`` adjust the specification's rules. A renamed field
    keeps the name of its column, and a removed field is still read if it has a column. A field that was added without
    a default is null. With ``keeps_removed``, all removed fields are read.
    """
    wrapper, named_types = parse_schemas(latest)
    _, written_types = parse_schemas(writer.schemas)
    resolution = _Resolution(written_types, named_types, latest, keeps_removed=keeps_removed)
    resolution.adjust(wrapper["fields"][0]["type"], columns)
    if tuple(latest) == writer.schemas and not resolution.has_renamed:
        return writer
    # A removed field may refer to a type that only the writer defines.
    for name, definition in written_types.items():
        named_types.setdefault(name, definition)
    return writer.resolve_to(wrapper, named_types)


class _Resolution:
    """Adjusts a parsed reader schema, in place, to one writer schema and to a topic's columns."""

    def __init__(
        self, written_types: NamedTypes, named_types: NamedTypes, latest: Sequence[str], *, keeps_removed: bool
    ) -> None:
        self._written = [definition for definition in written_types.values() if "fields" in definition]
        self._named_types = named_types
        self._original_types = parse_schemas(latest)[1]
        self._keeps_removed = keeps_removed
        self._adjusted: set[str] = set()
        self.has_renamed = False

    def adjust(self, schema: Any, columns: Shape) -> None:
        """Adjust the records at every depth of a type. ``columns`` is the topic's type at the same place."""
        for branch in _list_branches(schema, self._named_types):
            if branch["type"] in ("array", "map"):
                inner = columns[-1] if type(columns) in (list, tuple) else VOID
                self.adjust(branch.get("items") or branch["values"], inner)
            elif "fields" in branch and branch["name"] not in self._adjusted:
                self._adjusted.add(branch["name"])
                fields = columns if type(columns) is dict else {}
                self._adjust_record(branch, {fold_name(name): shape for name, shape in fields.items()})

    def _adjust_record(self, record: Any, columns: Mapping[str, Shape]) -> None:
        versions = [written for written in self._written if is_same_record(written, record)]
        if not versions:
            return
        written = next((version for version in versions if version["name"] == record["name"]), versions[0])
        unread = {field["name"]: field for field in written["fields"]}
        own_names = {field["name"] for field in record["fields"]}
        originals = self._original_types[record["name"]]["fields"]
        for field, original in zip(record["fields"], originals, strict=True):
            names = [field["name"], *(alias for alias in field.get("aliases", ()) if alias not in own_names)]
            field["name"] = next((name for name in names if fold_name(name) in columns), names[0])
            self.has_renamed |= field["name"] != names[0]
            field["aliases"] = [name for name in (field["name"], *names) if name in unread][:1]
            if field["aliases"]:
                del unread[field["aliases"][0]]
                self.adjust(field["type"], columns.get(fold_name(field["name"])))
            else:
                self._fill_in(field, original)
        record["fields"] += [unread[name] for name in unread if self._keeps_removed or fold_name(name) in columns]

    def _fill_in(self, field: Any, original: Any) -> None:
        """Set the value of a field that the writer lacks.

        fastavro does not apply logical types to defaults, so a date would stay a number. It does pass on the default
        of a null field unchanged.
        """
        field[FILLED_TYPE] = field["type"]
        field["type"] = "null"
        field["default"] = _decode_default(original.get(DEFAULT), original["type"], self._original_types)


def _decode_default(value: Any, schema: Any, named_types: NamedTypes) -> Any:
    """Return a default as fastavro would read it from a message. As in Java, an invalid default counts as none."""
    import fastavro

    for branch in _list_branches(schema, named_types):
        kind = branch["type"]
        if kind == "array" and type(value) is list:
            return [_decode_default(item, branch["items"], named_types) for item in value]
        if kind == "map" and type(value) is dict:
            return {name: _decode_default(item, branch["values"], named_types) for name, item in value.items()}
        if kind == "record" and type(value) is dict:
            return {
                field["name"]: _decode_default(value.get(field["name"], field.get(DEFAULT)), field["type"], named_types)
                for field in branch["fields"]
            }
        if kind in ("array", "map", "record") or value is None:
            continue
        with contextlib.suppress(TypeError, ValueError, AttributeError, OverflowError):
            if kind in ("float", "double"):
                return float(value)
            stream = io.BytesIO()
            fastavro.schemaless_writer(stream, branch, value.encode("latin-1") if kind in ("bytes", "fixed") else value)
            return fastavro.schemaless_reader(io.BytesIO(stream.getvalue()), branch, None)
    return None
