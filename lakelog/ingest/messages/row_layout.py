"""Make a row of a message's key and value, as the options in `LAYOUT_OPTIONS` say. Runs on executors.

Afterwards both sides are objects, and an event has a key only if that key identifies the row. Type inference, mappings
and conversion therefore need no cases for the many kinds of Kafka key.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

from lakelog.ingest.columns import fold_name
from lakelog.ingest.messages.events import NO_SCHEMA, ChangeEvent, Schema
from lakelog.ingest.messages.options import KEY_COLUMN, KEY_IDENTIFIES_ROW, VALUE_COLUMN
from lakelog.ingest.messages.values import ENCODED_KEY_PROBLEM, InvalidMessage

# What Connect's StringConverter writes for a key with fields, such as Debezium's: Struct{id=1,region=eu}.
STRUCT_TEXT = re.compile(r"Struct\{(\w+=.*)\}", re.DOTALL)
STRUCT_SEPARATOR = re.compile(r",(?=\w+=)")
UNKEYED_TOMBSTONE = (
    f"is a tombstone, but the message's key does not say which row to delete ({KEY_IDENTIFIES_ROW} is false); if it"
    " does, set the topic up again with the message's key as its key; otherwise quarantine tombstones, or send deletes"
    " as rows for delete_when"
)
CONNECT_TYPES = {bool: "boolean", int: "int64"}


class RowLayout:
    """Rearranges the events of one Spark task.

    Args:
        key_columns: The names of the topic's key columns. A single name is the default of ``key.column``.
        has_changes: The values are change events, which state their own deletes.
    """

    def __init__(self, settings: Mapping[str, str], key_columns: Collection[str], *, has_changes: bool) -> None:
        self._identifies_row = settings.get(KEY_IDENTIFIES_ROW) != "false"
        self._has_changes = has_changes
        self._value_column = settings.get(VALUE_COLUMN)
        self._key_column = settings.get(KEY_COLUMN)
        self._scalar_column = self._key_column
        if self._identifies_row and not self._key_column and len(key_columns) == 1:
            (self._scalar_column,) = key_columns
        self._reads_text = bool(self._scalar_column or (self._identifies_row and key_columns))

    def apply(self, event: ChangeEvent) -> None:
        """Change an event in place, or raise `InvalidMessage`."""
        try:
            if self._value_column and event.row is not None:
                event.row = {self._value_column: event.row}
                event.schema = _wrap_schema(self._value_column, event.schema)
            if event.row is not None and type(event.row) is not dict:
                raise InvalidMessage("value is not a JSON object")
            if event.key is not None:
                self._name_key(event)
            if not self._identifies_row:
                self._move_key_into_row(event)
        except (AttributeError, LookupError, TypeError):
            raise InvalidMessage("has an invalid Kafka Connect schema") from None

    def _name_key(self, event: ChangeEvent) -> None:
        if type(event.key) is bytes and self._reads_text:
            event.key = parse_text_key(event.key)
        if is_object(event.key):
            if not self._key_column or len(event.key) != 1:
                return
            (event.key,) = event.key.values()
            event.key_schema = event.key_schema and event.key_schema["fields"][0]
        if self._scalar_column:
            event.key = {self._scalar_column: event.key}
            event.key_schema = _wrap_schema(self._scalar_column, event.key_schema)

    def _move_key_into_row(self, event: ChangeEvent) -> None:
        """Make ordinary columns of the key's fields that the row lacks."""
        key = event.key
        event.key = None
        if self._has_changes:
            return
        if event.row is None:
            raise InvalidMessage(UNKEYED_TOMBSTONE)
        if type(key) is not dict or type(event.row) is not dict or key.keys() <= event.row.keys():
            return
        present = set(map(fold_name, event.row))
        added = {name: value for name, value in key.items() if fold_name(name) not in present}
        event.row = added | event.row
        if event.schema:
            guessed = [{"field": name, "type": CONNECT_TYPES.get(type(key[name]), "string")} for name in key]
            fields = [item for item in (event.key_schema or NO_SCHEMA).get("fields", guessed) if item["field"] in added]
            event.schema = {**event.schema, "fields": [*fields, *event.schema["fields"]]}


def is_object(value: Any) -> bool:
    """Return whether a parsed key or value has fields. ``{"hex": …}`` stands for bytes."""
    return type(value) is dict and (len(value) != 1 or "hex" not in value)


def parse_text_key(data: bytes) -> str | dict[str, str]:
    """Return the text of a key that has no format, or its fields if Connect has printed a struct."""
    if data.startswith((b"\0", b"\1", b'{"')):
        raise InvalidMessage(ENCODED_KEY_PROBLEM)
    try:
        text = data.decode()
    except UnicodeDecodeError:
        raise InvalidMessage("key is not UTF-8 text") from None
    if match := STRUCT_TEXT.fullmatch(text):
        return dict(field.split("=", 1) for field in STRUCT_SEPARATOR.split(match[1]))
    return text


def _wrap_schema(name: str, schema: Schema | None) -> Schema | None:
    return {"type": "struct", "fields": [{**schema, "field": name}]} if schema else schema
