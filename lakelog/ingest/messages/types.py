"""Derive the key and the columns of each table in a stream of messages. Runs on executors too."""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.ingest.columns import fold_name
from lakelog.ingest.messages.debezium.values import TIMESTAMP_UNITS
from lakelog.ingest.messages.decoder import read_columns
from lakelog.ingest.messages.events import NO_SCHEMA, ChangeEvent, Schema, TableName
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.reader import EventReader
from lakelog.ingest.messages.shapes import (
    ENCODED_TYPES,
    VOID,
    WIDE_DECIMAL,
    Shape,
    convert_schema,
    convert_to_type,
    infer_number,
    merge_shapes,
)
from lakelog.ingest.messages.tables import format_origin
from lakelog.ingest.messages.values import NANOSECONDS, InvalidMessage, is_variable_decimal
from lakelog.ingest.values.converter import index_fields
from lakelog.ingest.values.scalars import parse_text
from lakelog.model.changes import CHANGE, DELETE, SNAPSHOT, TOMBSTONE

if TYPE_CHECKING:
    import pyarrow

ISO_TIME = re.compile(r"\d{4}-\d\d?-\d\d?(Z|[ T]\d\d?:\d\d?(:\d\d?(\.\d*)?)? ?([A-Za-z+-][\w+/:-]*)?)?", re.ASCII)


@dataclass
class TableTypes:
    """What the messages of one table show about it.

    Attributes:
        shapes: The types of the ``key`` and of the row (``value``).
        positioned: Whether every streamed change had a log position, or None if no message has shown that.
        schemaless: Whether any row had no schema.
        schemas: The last schema of each side, which need not be converted again.
        too_precise: The columns that can have fractions of a microsecond. They are looked for only in a sample.
    """

    shapes: dict[str, Shape] = field(default_factory=lambda: {"key": VOID, "value": VOID})
    positioned: bool | None = None
    schemaless: bool = False
    schemas: dict[str, Schema] = field(default_factory=dict)
    too_precise: set[str] = field(default_factory=set)


class TypeCollector:
    """Accumulates the types of the keys and rows of messages, by table.

    Args:
        form: The format of the values.
        declared: The topic's columns. They resolve what a value without a schema leaves open, and give the spelling.
        lines: Each value is a line of a file.
        key_columns: The names of the topic's key columns.

    Attributes:
        tables: The chosen tables. Messages that name no table are under None.
        skipped: The tables that the option ``table`` left out.
    """

    def __init__(
        self,
        form: type[MessageFormat],
        options: DecodeOptions,
        declared: dict[str, Shape],
        *,
        lines: bool,
        key_columns: Collection[str] = (),
    ) -> None:
        self._reader = EventReader(form, options, key_columns, declared, lambda warning: None, lines=lines)
        self._declared = declared
        self._spellings = {fold_name(name): name for name in declared}
        self._fold_name = functools.lru_cache(maxsize=10_000)(fold_name)
        self.tables: dict[TableName | None, TableTypes] = {}
        self.skipped: set[TableName] = set()

    def add(self, key: bytes | None, value: bytes | None) -> Sequence[ChangeEvent]:
        """Include a message and return its events, or raise `InvalidMessage`."""
        try:
            events = self._reader.read(key, value)
            for event in events:
                if event.operation in (CHANGE, SNAPSHOT, DELETE, TOMBSTONE):
                    self._add_event(event)
                elif event.table is not None and event.subject is None:
                    self.skipped.add(event.table)
        except (AttributeError, KeyError, TypeError, ValueError, RecursionError):
            raise InvalidMessage("has an invalid Kafka Connect schema") from None
        return events

    def _add_event(self, event: ChangeEvent) -> None:
        table = self.tables.get(event.table) or self.tables.setdefault(event.table, TableTypes())
        if event.position is not None or event.operation in (CHANGE, DELETE):
            table.positioned = event.position is not None and table.positioned is not False
        table.schemaless |= event.row is not None and not event.schema
        self._add_side(table, "key", event.key, event.key_schema)
        self._add_side(table, "value", event.row, event.schema)
        if not self._declared and type(event.row) is dict:
            schemas = index_fields(event.schema or NO_SCHEMA)
            table.too_precise.update(
                name
                for name, value in event.row.items()
                if TIMESTAMP_UNITS.get(schemas.get(name, NO_SCHEMA).get("name", "")) == 1
                or (type(value) is str and NANOSECONDS.search(value, 0, 40))
            )

    def _add_side(self, table: TableTypes, side: str, payload: Any, schema: Schema | None) -> None:
        if payload is None or (schema and schema is table.schemas.get(side)):
            return
        if schema:
            table.schemas[side] = schema
            declared = self._respell_declared(part["field"] for part in schema.get("fields", ()))
            shape = convert_schema(schema, declared, self._reader.format.logical_types)
            if type(shape) is dict:
                shape = {name: part for name, part in shape.items() if name in payload or not name.startswith("__")}
        else:
            shape = self._infer(payload, self._respell_declared(payload if type(payload) is dict else ()), "")
        table.shapes[side] = merge_shapes(table.shapes[side], shape)

    def _respell_declared(self, names: Iterable[str]) -> dict[str, Shape]:
        """Return the declared types under the names that a message uses."""
        declared = self._declared
        spellings = self._spellings
        return {name: declared.get(name) or declared.get(spellings.get(self._fold_name(name), name)) for name in names}

    def _infer(self, value: Any, declared: Shape, column: str) -> Shape:
        if value is None:
            return VOID
        if declared == "variant" or (type(declared) is tuple and type(value) is dict):
            return declared
        if type(value) is list:
            element = declared[0] if type(declared) is list else None
            return [functools.reduce(merge_shapes, (self._infer(item, element, column) for item in value), VOID)]
        if type(value) in (int, Decimal) and not str(declared).startswith(("decimal", "float", "double")):
            shape = infer_number(value)
        elif type(value) is not dict:
            shape = {bool: "boolean", int: "long", Decimal: "double"}.get(type(value), "string")
        elif column and list(value) == ["hex"]:
            return "binary"
        elif column and self._reader.format.has_changes and is_variable_decimal(value):
            shape = WIDE_DECIMAL
        else:
            fields = declared if type(declared) is dict else {}
            return {name: self._infer(item, fields.get(name), name) for name, item in value.items()}
        if encoded := self._reader.format.infer_scalar(value, shape, declared, column):
            return encoded
        is_encoded = type(declared) is str and declared.startswith(ENCODED_TYPES.get(shape, ()))
        return declared if is_encoded and _is_plain_spelling(value, declared) else shape


def _is_plain_spelling(value: Any, declared: str) -> bool:
    """Check whether plain JSON spells a value of the declared type, rather than input for a ``select`` to parse."""
    if declared.startswith(("date", "timestamp")):
        return type(value) is str and ISO_TIME.fullmatch(value) is not None
    return declared == "binary" or parse_text(str(value), "double") is not None


def collect_batches(batches: Iterable[pyarrow.RecordBatch], collector: TypeCollector) -> Iterator[pyarrow.RecordBatch]:
    """Yield each table's ``origin`` and ``types``, as Spark's JSON. Invalid messages are left to the decoder."""
    import pyarrow

    for batch in batches:
        for key, value in zip(*read_columns(batch, "key", "value"), strict=True):
            with contextlib.suppress(InvalidMessage):
                collector.add(key, value)
    origins = [format_origin(table, None) for table in collector.tables]
    types = [convert_to_type(table.shapes).json() for table in collector.tables.values()]
    yield pyarrow.record_batch([pyarrow.array(texts, "string") for texts in (origins, types)], ["origin", "types"])
