"""Convert the key and the row of a change event to a topic's types. Runs on executors."""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.ingest.columns import fold_name
from lakelog.ingest.messages.events import NO_SCHEMA, ChangeEvent, Schema
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import has_layout
from lakelog.ingest.messages.values import (
    KEY_DIFFERS,
    ColumnConverters,
    InvalidMessage,
    MismatchedFields,
    UnavailableValue,
)
from lakelog.ingest.values.converter import Converter, index_fields
from lakelog.model.changes import ABSENT_REMEDY, INSERTED, MAY_CHANGE_KEY, PARTIAL_INSERT, REKEYED, SCHEMA
from lakelog.model.records import UNUSED_FIELD

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

MAX_LAYOUTS = 1000


class Layout(NamedTuple):
    """How the column names of a message relate to those of the topic.

    Attributes:
        renames: The topic's spelling of the names that differ from it in case or separators.
        absent: The topic's value columns that the message lacks.
    """

    renames: dict[str, str]
    absent: list[str]


class RowConverter:
    """Converts the events of one Spark task. Column names are matched as in files, ignoring case and separators."""

    def __init__(self, form: MessageFormat, key_type: DataType, value_type: DataType) -> None:
        self._format = form
        self._types = {"key": key_type, "value": value_type}
        self._key_names: list[str] = getattr(key_type, "names", [])
        self._value_names: list[str] = getattr(value_type, "names", [])
        self._key_set = frozenset(self._key_names)
        self._spellings = {fold_name(name): name for name in (*self._key_names, *self._value_names)}
        self._layouts: dict[tuple[str, ...], Layout] = {}
        # The key columns, which a row may repeat. For an atomic key, the first message names the column.
        self._key_columns = self._key_names
        self._converters: dict[str, tuple[Schema | None, Converter]] = {}
        self._uses_row_key = False
        self._has_layout = has_layout(form.options.settings)
        self._marked_schema: Schema | None = None

    def convert_change(self, event: ChangeEvent) -> tuple[Any, Any, Any, list[str] | None, str | None]:
        """Convert an insert, an update or a snapshot row.

        Returns:
            The key, the previous key if it differs, the value, its absent fields, and one of those that has to be
            filled in from the current row.
        """
        row = event.row
        absent = None
        if type(row) is dict:
            renames, absent = self._layouts.get(tuple(row)) or self._add_layout(row)
            if renames:
                row = _rename(row, renames)
        key = self._convert_key(event, event.key, row)
        if row is None:
            return key, None, None, None, None
        if self._has_layout and type(event.key) is dict and type(row) is dict:
            self._require_same_key(event, row, key)
        if event.schema is not self._marked_schema and not event.partial:
            self._mark_schema(event.schema)
        if event.is_insert:
            self._mark_insert(absent or ())
        elif event.may_change_key:
            self._format.warn(MAY_CHANGE_KEY)
        previous_key = None if event.previous is None else self._convert_previous_key(event, row, key)
        cached = self._converters.get("value")
        convert = cached[1] if cached and cached[0] is event.schema else self._find_converter("value", event)
        try:
            value = convert(row)
        except UnavailableValue:
            value, unavailable = self._convert_without_placeholders(convert, row)
            return key, previous_key, value, [*unavailable, *(absent or ())], unavailable[0]
        if not absent:
            return key, previous_key, value, None, None
        if event.partial and previous_key is not None:
            raise InvalidMessage(
                f"value changes its key but lacks the column {absent[0]}, which lakelog cannot take over from the"
                f" previous key; {ABSENT_REMEDY}"
            )
        return key, previous_key, value, absent, absent[0] if event.partial else None

    def _require_same_key(self, event: ChangeEvent, row: dict[str, Any], key: Any) -> None:
        """Reject a row that repeats a field of the message's key with other content."""
        for index, name in enumerate(self._key_names):
            repeated = row.get(name)
            if repeated is None or str(repeated) == str(event.key.get(name)):
                continue
            if self._find_converter("row key", event)({name: repeated})[index] != key[index]:
                raise InvalidMessage(KEY_DIFFERS.format(name))

    def _mark_insert(self, absent: Collection[str]) -> None:
        self._format.warn(INSERTED)
        if any(name != UNUSED_FIELD for name in absent):
            self._format.warn(PARTIAL_INSERT)

    def _mark_schema(self, schema: Schema | None) -> None:
        """Tell the append of a new schema's columns. The source sends no events for the rows that DDL changes."""
        if schema and schema != self._marked_schema:
            try:
                fields = index_fields(schema)
                defaults = {name: field.get("default") is not None for name, field in fields.items()}
            except (AttributeError, KeyError, TypeError):
                raise InvalidMessage("value has an invalid Kafka Connect schema") from None
            self._format.warn(SCHEMA + json.dumps(defaults))
        self._marked_schema = schema

    def convert_delete(self, event: ChangeEvent) -> tuple[Any, Any]:
        """Return the key of a delete or a tombstone, and the row that it carries."""
        row = self._respell(event.row)
        source_key = self._respell(event.key)
        is_other_key = type(source_key) is dict and (self._uses_row_key or not self._key_set.issuperset(source_key))
        if is_other_key and type(row) is dict and self._key_set - row.keys() - source_key.keys():
            raise InvalidMessage(
                f"is a delete without the topic's key ({', '.join(self._key_names)}); have the source log whole rows"
                " (in PostgreSQL, REPLICA IDENTITY FULL), or key the topic by the table's primary key"
            )
        key = self._convert_key(event, event.key, row)
        try:
            return key, None if row is None else self._find_converter("value", event)(row)
        except UnavailableValue:
            return key, None

    def convert_key(self, event: ChangeEvent) -> Any:
        """Return only the key of an event, whose row may be invalid."""
        return self._convert_key(event, event.key, self._respell(event.row))

    def _respell(self, row: Any) -> Any:
        if type(row) is not dict:
            return row
        renames = (self._layouts.get(tuple(row)) or self._add_layout(row)).renames
        return _rename(row, renames) if renames else row

    def _add_layout(self, names: Collection[str]) -> Layout:
        sources: dict[str, str] = {}
        for name in names:
            target = self._spellings.get(fold_name(name))
            if target is None or target in names or name in self._key_set or name in self._value_names:
                continue
            if sources.setdefault(target, name) != name:
                raise InvalidMessage(f"has the columns {sources[target]} and {name}, which both match {target}")
        absent = [name for name in self._value_names if name not in names and name not in sources]
        if len(self._layouts) >= MAX_LAYOUTS:
            self._layouts.clear()
        layout = self._layouts[tuple(names)] = Layout({name: target for target, name in sources.items()}, absent)
        return layout

    def _convert_key(self, event: ChangeEvent, key: Any, row: Any) -> Any:
        """Convert the event's key, or take the key from the row if the topic is keyed by other columns."""
        side = "key"
        if type(key) is dict and self._key_names:
            if not self._key_set.issuperset(key) or len(key) != len(self._key_set):
                key = self._respell(key)
                # A part of the source's key is not unique, so it is left to fail with the name of the other part.
                if type(row) is dict and not self._key_set <= key.keys() and self._key_set <= row.keys():
                    key = {name: row[name] for name in self._key_names}
                    side = "row key"
                    self._uses_row_key = True
                    if event.logged_at is not None:
                        self._format.warn(REKEYED)
        elif type(key) is str and len(self._key_names) == 1:
            return self._convert_text_key(event, key, row)
        elif type(key) is bytes:
            try:
                return key.decode() if self._types["key"].typeName() == "string" else key
            except UnicodeDecodeError:
                raise InvalidMessage("key is not UTF-8 text") from None
        elif key is None:
            if type(row) is not dict or self._key_set.isdisjoint(row):
                return None
            try:
                key = {name: row[name] for name in self._key_names}
                side = "row key"
            except KeyError as error:
                raise MismatchedFields(f"has no key, and its row has no column {error.args[0]}") from None
        elif type(key) is dict and len(key) == 1 and "hex" not in key:
            if self._key_columns != list(key):
                self._key_columns = list(key)
                self._converters.clear()
            (key,) = key.values()
            if key is None:
                return None
        cached = self._converters.get(side)
        if cached and cached[0] is (event.key_schema if side == "key" else event.schema):
            return cached[1](key)
        return self._find_converter(side, event)(key)

    def _convert_text_key(self, event: ChangeEvent, text: str, row: Any) -> Any:
        """Convert a plain text key to the only field of the topic's key, which the row may repeat."""
        (name,) = self._key_names
        key = self._find_converter("key", event)({name: text})
        is_repeated = type(row) is dict and row.get(name) is not None
        if is_repeated and self._find_converter("row key", event)({name: row[name]}) != key:
            raise InvalidMessage(KEY_DIFFERS.format(name))
        return key

    def _convert_previous_key(self, event: ChangeEvent, row: Any, key: Any) -> Any:
        """Return the key before an update, or None if it is unchanged or unknown."""
        previous = self._respell(event.previous)
        if type(previous) is not dict or type(row) is not dict:
            return None
        for name in self._key_columns:
            if name in previous and previous[name] != row.get(name):
                break
        else:
            return None
        columns = {name: previous.get(name, row.get(name)) for name in self._key_columns}
        if all(value is None for value in columns.values()):
            return None
        previous_key = self._find_converter("row key", event)(columns if self._key_names else columns.popitem()[1])
        return None if previous_key == key else previous_key

    def _convert_without_placeholders(self, convert: Converter, row: Any) -> tuple[Any, list[str]]:
        """Convert a row, and list the columns that hold a placeholder for an unchanged value."""
        unavailable: list[str] = []
        while True:
            try:
                return convert(row), unavailable
            except UnavailableValue as error:
                name = error.path.removeprefix("value.")
                if not self._format.has_changes or name not in self._value_names or row.get(name) is None:
                    raise
                row = {**row, name: None}
                unavailable.append(name)

    def _find_converter(self, side: str, event: ChangeEvent) -> Converter:
        """Return the converter for ``key``, ``value`` or ``row key``, rebuilding it when the schema changes."""
        given = event.key_schema if side == "key" else event.schema
        cached = self._converters.get(side)
        path = "value" if side == "value" else "key"
        if cached is not None and cached[0] == given:
            converter = cached[1]
        else:
            try:
                schema = self._respell_schema(given or NO_SCHEMA)
                if path == "key" and self._key_columns != self._key_names:
                    schema = index_fields(schema).get(self._key_columns[0], NO_SCHEMA)
                factory = self._format.create_converters("key" if side == "key" else "value", given or NO_SCHEMA)
                if side == "key" and self._has_plain_key(event):
                    factory = ColumnConverters(self._format.options, self._format.warn)
                converter = factory.build(path, self._types[path], schema, self._key_columns)
            except (AttributeError, KeyError, TypeError, ValueError):
                raise InvalidMessage(f"{path} has an invalid Kafka Connect schema") from None
        self._converters[side] = given, converter
        return converter

    def _has_plain_key(self, event: ChangeEvent) -> bool:
        """Return whether a key has none of Debezium's encodings, under which the text 1234 could be base64."""
        form = self._format.options.settings.get("key", "")
        return (
            not event.key_schema
            and not form.startswith("debezium")
            and (self._has_layout or (not form and type(event.key) is str))
        )

    def _respell_schema(self, schema: Schema) -> Schema:
        fields = index_fields(schema)
        renamed = self._respell(fields)
        if renamed is fields:
            return schema
        return {**schema, "fields": [{**field, "field": name} for name, field in renamed.items()]}


def _rename(row: dict[str, Any], renames: dict[str, str]) -> dict[str, Any]:
    return {renames.get(name, name): value for name, value in row.items()}
