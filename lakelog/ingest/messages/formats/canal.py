"""Canal's flat JSON messages, which TiCDC and other tools for MySQL also write. Runs on executors."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from lakelog.ingest.messages.debezium.values import DECIMAL, VARIABLE_DECIMAL
from lakelog.ingest.messages.events import NO_SCHEMA, ChangeEvent, Schema
from lakelog.ingest.messages.formats.tool_format import ABSENT_COLUMNS, ToolFormat, select_key
from lakelog.ingest.messages.parsing import read_field
from lakelog.ingest.messages.values import JSON_COLUMN, ColumnConverters
from lakelog.ingest.values.converter import Converter, Field, Mismatch
from lakelog.model.changes import CHANGE, DELETE, SKIPPED, SNAPSHOT, TRUNCATE

OPERATIONS = {"INSERT": CHANGE, "UPDATE": CHANGE, "DELETE": DELETE, "INIT": SNAPSHOT}
# The Connect type of each MySQL number type, and that of its unsigned form.
NUMBER_TYPES = {
    "tinyint": ("int16", "int16"),
    "smallint": ("int16", "int32"),
    **dict.fromkeys(("mediumint", "year"), ("int32", "int32")),
    **dict.fromkeys(("int", "integer"), ("int32", "int64")),
    **dict.fromkeys(("bigint", "bit"), ("int64", "int64")),
    "float": ("float32", "float32"),
    **dict.fromkeys(("double", "real"), ("float64", "float64")),
}
# Canal writes a TIMESTAMP in the time zone of its own process, without naming the zone.
LOGICAL_TYPES = {
    "date": "io.debezium.time.IsoDate",
    **dict.fromkeys(("datetime", "timestamp"), "io.debezium.time.IsoTimestamp"),
    "json": JSON_COLUMN,
}
COLUMN_TYPE = re.compile(r"\s*(\w*)\s*(?:\((.*)\))?(.*)", re.DOTALL)


class CanalConverters(ColumnConverters):
    """Converts Canal's values, which are all text."""

    def build_binary(self, field: Field) -> Converter:
        """Read each character of a binary column as one byte."""
        convert = super().build_binary(field)
        if field.schema.get("type", "bytes") != "bytes":
            return convert
        return lambda value: value.encode("latin-1") if type(value) is str else convert(value)

    def build_string(self, field: Field) -> Converter:
        """Replace the number of an ENUM or a SET by its labels."""
        convert = super().build_string(field)
        labels = field.schema.get("labels")
        is_set = field.schema.get("is_set")
        if not labels:
            return convert

        def convert_labels(value: Any) -> Any:
            if not (type(value) is str and value.isdecimal()):
                return convert(value)
            if (number := int(value)) >= (1 << len(labels) if is_set else len(labels) + 1):
                raise Mismatch(f"its column has only {len(labels)} labels")
            if is_set:
                return convert(",".join(label for bit, label in enumerate(labels) if number >> bit & 1))
            return convert(labels[number - 1] if number else "")

        return convert_labels


class CanalFormat(ToolFormat):
    """The rows of one statement in ``data``, with the earlier values of their changed columns in ``old``."""

    tool = "Canal"
    converters = CanalConverters
    own_options = ABSENT_COLUMNS
    truncates_by_arrival = True
    position_advice = "Canal sends none, so keep the messages of a table in one Kafka partition."
    schemaless_warning = "The messages have no mysqlType, so numbers look like text."

    _types: Any = None
    _schemas: tuple[Schema, Schema] = NO_SCHEMA, NO_SCHEMA

    def read_object(self, key: Any, message: dict[str, Any]) -> Sequence[ChangeEvent]:
        """Return an event for each row, in the order in which MySQL changed them."""
        kind = message.get("type")
        rows = message.get("data")
        names = message.get("pkNames")
        table = self.find_table(message.get("database"), None, message.get("table"))
        position = self.parse_position(read_field(message, "_tidb.commitTs"))
        millis = message.get("es") or None
        if kind == "TRUNCATE":
            return (ChangeEvent(TRUNCATE, table, position=position, timestamp=millis),)
        if "isDdl" in message and (message["isDdl"] is True or not rows):
            return (ChangeEvent(SKIPPED, subject="DDL statements" if message["isDdl"] else "markers"),)
        operation = self.find_operation(message, "type", OPERATIONS)
        rows = rows or message.get("old") if operation is DELETE else rows
        if type(rows) is not list:
            raise self.reject("it has no array in data")
        olds = (message.get("old") if kind == "UPDATE" else None) or [None] * len(rows)
        if type(olds) is not list or len(olds) != len(rows):
            raise self.reject("its old does not have one entry for each row in data")
        schema, key_schema = self._find_schemas(message.get("mysqlType"), names)
        partial = kind == "UPDATE" and self.keeps_absent()
        return [
            ChangeEvent(
                operation,
                table,
                self.require_object(row, "data"),
                select_key(row, names),
                old,
                position,
                millis,
                schema=schema,
                key_schema=key_schema,
                partial=partial,
            )
            for row, old in zip(rows, olds, strict=True)
        ]

    def _find_schemas(self, types: Any, key_names: Any) -> tuple[Schema, Schema]:
        """Return the Connect schemas of the row and the key. They are the same objects until the types change."""
        if type(types) is not dict or not types:
            return NO_SCHEMA, NO_SCHEMA
        if (types, key_names) != self._types:
            fields = {name: {"field": name, **_describe_column(str(text))} for name, text in types.items()}
            key_fields = select_key(fields, key_names) or {}
            row, key = ({"type": "struct", "fields": list(part.values())} for part in (fields, key_fields))
            self._types = (types, key_names)
            self._schemas = (row, key)
        return self._schemas


def _describe_column(text: str) -> Schema:
    """Return the Connect schema of a MySQL type, such as ``decimal(10,2) unsigned``."""
    match = COLUMN_TYPE.fullmatch(text)
    assert match is not None
    name = match[1].lower()
    arguments = match[2] or ""
    is_unsigned = "unsigned" in match[3].lower()
    if name == "bigint" and is_unsigned:
        name = "decimal"
        arguments = "20"
    if name in NUMBER_TYPES:
        return {"type": NUMBER_TYPES[name][is_unsigned]}
    if name in ("decimal", "numeric"):
        if not (sizes := re.fullmatch(r"\s*(\d\d?)\s*(?:,\s*(\d\d?)\s*)?", arguments)):
            return {"type": "string", "name": VARIABLE_DECIMAL}
        parameters = {"connect.decimal.precision": sizes[1], "scale": sizes[2] or "0"}
        return {"type": "string", "name": DECIMAL, "parameters": parameters}
    if name in ("enum", "set"):
        labels = [label.replace("''", "'") for label in re.findall(r"'((?:[^']|'')*)'", arguments)]
        return {"type": "string", "labels": labels, "is_set": name == "set"}
    return {"type": "bytes" if name.endswith(("blob", "binary")) else "string", "name": LOGICAL_TYPES.get(name)}
