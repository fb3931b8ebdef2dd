"""Debezium's change events for relational databases. Runs on executors."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Any, ClassVar

from lakelog.ingest.messages.debezium import envelopes, positions
from lakelog.ingest.messages.debezium.envelopes import is_envelope
from lakelog.ingest.messages.debezium.options import OPTIONS, DebeziumOptions
from lakelog.ingest.messages.debezium.positions import read_position
from lakelog.ingest.messages.debezium.values import ISO_MICROS, DebeziumConverters
from lakelog.ingest.messages.events import NO_SCHEMA, ChangeEvent, Schema, TableName
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import KEY_OPTIONS, READ_LOGICAL_TYPES, Choices, DecodeOptions
from lakelog.ingest.messages.parsing import read_field, split_schema
from lakelog.ingest.messages.shapes import ENCODED_TYPES
from lakelog.ingest.messages.values import InvalidMessage, MessageConverters
from lakelog.ingest.values.converter import index_fields
from lakelog.model.changes import (
    CHANGE,
    DELETE,
    DELETE_EVENTS,
    ONLY_TOMBSTONES,
    SKIPPED,
    SNAPSHOT,
    SNAPSHOT_END,
    SNAPSHOT_START,
    TOMBSTONE,
    TRUNCATE,
    UNSEQUENCED,
)
from lakelog.model.input_settings import RESTARTED_POSITIONS, tag_hazard

OPERATIONS = {"c": CHANGE, "u": CHANGE, "r": SNAPSHOT, "d": DELETE, "t": TRUNCATE}
# How the PostgreSQL connector spells zero, in the types that it sends as text.
ZERO_TEXT = re.compile(r"AA==|\{\}|P0Y0M0DT0H0M0S|(1970-01-01T?)?[0:.-]*Z?")
# These fields say where a change was logged, which is not the order in which changes took effect.
LOG_ORDER_FIELDS = ("source.lsn", "source.scn", "source.change_lsn")
# MySQL starts a new binlog file after at most 1 GiB, so only a huge transaction gets near the 32-bit limit.
BINLOG_OFFSETS_BEFORE_WRAP = range(2**32 - 2**28, 2**32)
# The values of ``source.snapshot`` in the first and the last row of a table.
FIRST_ROWS = ("first", "first_in_data_collection")
LAST_ROWS = ("last", "last_in_data_collection")
NO_SOURCE: dict[str, Any] = {}


class DebeziumFormat(MessageFormat):
    """Envelopes, flattened rows and CloudEvents, with or without schemas."""

    own_options: ClassVar[Choices] = {**OPTIONS, **KEY_OPTIONS, READ_LOGICAL_TYPES: ("true", "false")}
    reads_keys = True
    may_omit_deletes = True
    position_advice = (
        "Set the decode option position.field, or add.fields=op,source.lsn,source.sequence in ExtractNewRecordState."
    )
    schemaless_warning = (
        "The sample has no schemas, so decimals and bytes look like text, and dates and times like integers."
    )

    def __init__(
        self,
        options: DecodeOptions,
        key_columns: Collection[str],
        columns: Collection[str],
        warn: Callable[[str], None],
    ) -> None:
        super().__init__(options, key_columns, columns, warn)
        self._schema = NO_SCHEMA
        self._row_schema = NO_SCHEMA
        self._defaults: dict[str, Any] = {}
        # The nullable columns whose default may stand for NULL.
        self._doubtful_defaults: list[tuple[str, Any]] = []
        self._may_replace_nulls = options.settings.get("replace.null.with.default") != "false"
        self._has_own_position = options.settings.get("position.field", "source.lsn") not in LOG_ORDER_FIELDS
        self._source_names: tuple[Any, ...] = ()
        self._table: TableName | None = None
        self._server: str | None = None

    def read(self, key: Any, value: Any) -> Sequence[ChangeEvent]:
        """Return the message's event, followed by `SNAPSHOT_END` if it is the last row of a table's snapshot."""
        key, key_schema = split_schema(key) if type(key) is dict and "payload" in key else (key, NO_SCHEMA)
        envelope, schema = split_schema(value) if type(value) is dict and len(value) == 2 else (value, NO_SCHEMA)
        if type(envelope) is not dict:
            if envelope is not None:
                raise InvalidMessage("value is not a Debezium change event: it is not a JSON object")
            return (ChangeEvent(TOMBSTONE, key=key, key_schema=key_schema),)
        flattened = False
        if type(envelope.get("after")) is not dict and not is_envelope(envelope):
            if subject := envelopes.describe_marker(envelope):
                return (ChangeEvent(SKIPPED, subject=subject),)
            if envelopes.is_cloud_event(envelope):
                envelope, schema = envelopes.unwrap_cloud_event(envelope)
            else:
                envelope = envelopes.restore_envelope(envelope, self.columns)
                flattened = True
        op = envelope.get("op")
        source = envelope.get("source")
        operation = OPERATIONS.get(op) if type(op) is str else None
        if operation is None:
            return (_read_other_operation(op),)
        if type(source) is not dict:
            source = NO_SOURCE
        elif operation == SNAPSHOT:
            envelope = envelopes.correct_snapshot_time(envelope)
            source = envelope["source"]
        omits_deletes = flattened and "__deleted" not in envelope and operation != DELETE
        if omits_deletes is not self.omits_deletes:
            self.omits_deletes = omits_deletes
            self.warn(ONLY_TOMBSTONES if omits_deletes else DELETE_EVENTS)
        if schema is not self._schema:
            self._switch_schema(schema, flattened=flattened)
        names = source.get("table"), source.get("schema"), source.get("db"), source.get("name"), source.get("server_id")
        if names != self._source_names:
            self._switch_source(names)
        position, logged_at, is_in_commit_order = read_position(source)
        event = ChangeEvent(
            operation,
            self._table,
            envelope.get("after"),
            key,
            envelope.get("before"),
            position,
            envelope.get("ts_ms"),
            source.get("ts_ms") if is_in_commit_order or operation == SNAPSHOT else None,
            self._server,
            logged_at,
            self._row_schema,
            key_schema,
            envelope,
        )
        event.changed_at = source.get("ts_ms")
        if "pos" in source:
            self._warn_of_binlog_wrap(source["pos"])
        if flattened:
            self._warn_of_flattening(source, op)
        if operation == DELETE:
            event.row = event.previous
            event.previous = None
            if flattened or source.get("connector") == "postgresql":
                self._remove_made_up_values(event)
        elif operation != TRUNCATE:
            if event.row is None:
                raise InvalidMessage(f"value: op {op} has no row in its after field")
            if self._doubtful_defaults and type(event.row) is dict:
                self._warn_of_defaults(event.row)
            if operation == SNAPSHOT:
                if source.get("snapshot") in FIRST_ROWS and (position is None or self._has_own_position):
                    self.warn(SNAPSHOT_START)
                return _follow_snapshot(event, source.get("snapshot"))
        return (event,)

    def create_converters(self, side: str, schema: Schema) -> MessageConverters:
        """Return converters that unwrap Debezium's encodings, unless the key is declared as plain JSON."""
        plain = not schema and not self.options.settings.get(side, "debezium").startswith("debezium")
        return (MessageConverters if plain else DebeziumConverters)(self.options, self.warn)

    def infer_scalar(self, value: Any, shape: str, declared: Any, column: str) -> str:
        """Return the declared type if the value can be Debezium's encoding of it."""
        if shape == "string" and ISO_MICROS.fullmatch(value):
            shape = "timestamp"
        if shape == "long" and declared == "string":
            is_time = DebeziumOptions(*self.options).find_time_unit(column, time_of_day=True)
            is_number = self.options.settings.get(f"time.unit.{column}") == "none"
            return "string" if is_time or is_number else shape
        return declared if type(declared) is str and declared.startswith(ENCODED_TYPES.get(shape, ())) else shape

    def read_named_position(self, event: ChangeEvent, field: str) -> int | None:
        """Return the position in a field, raised to commit order if the message gives that too."""
        if field not in LOG_ORDER_FIELDS or event.position is None:
            return super().read_named_position(event, field)
        return max(self.parse_position(read_field(event.document, field)) or 0, event.position)

    def parse_position(self, value: Any) -> int | None:
        """Return an integer, a string of digits or a SQL Server LSN as a position."""
        return positions.parse_position(value)

    def _switch_source(self, names: tuple[Any, ...]) -> None:
        table, schema, database, connector, server_id = self._source_names = names
        self._table = self.find_table(database, schema, table)
        # MySQL's snapshot rows have the server id 0.
        self._server = f"{connector or ''}/{server_id}" if server_id else connector and str(connector)

    def _switch_schema(self, schema: Schema, *, flattened: bool) -> None:
        if schema != self._schema:
            try:
                self._row_schema = envelopes.find_row_schema(schema, flattened=flattened)
                fields = index_fields(self._row_schema)
                self._defaults = {name: field.get("default") for name, field in fields.items()}
                self._doubtful_defaults = [
                    (name, default)
                    for name, default in self._defaults.items()
                    if default is not None and fields[name].get("optional") and self._may_replace_nulls
                ]
            except (AttributeError, KeyError, TypeError):
                self._schema = NO_SCHEMA
                self._row_schema = NO_SCHEMA
                self._defaults = {}
                raise InvalidMessage("value has an invalid Kafka Connect schema") from None
        self._schema = schema

    def _warn_of_defaults(self, row: dict[str, Any]) -> None:
        for name, default in self._doubtful_defaults:
            if row.get(name) == default:
                self.warn(
                    f"Column {name} has its default, which Kafka Connect also sends in place of NULL. Set"
                    " value.converter.replace.null.with.default=false in the connector (for Confluent's Avro converter,"
                    " ignore.default.for.nullables=true) and snapshot the table again. Then set the decode option"
                    " replace.null.with.default=false."
                )

    def _warn_of_flattening(self, source: dict[str, Any], op: Any) -> None:
        if op == "c" and "lsn" in source and "sequence" not in source and not self._has_own_position:
            self.warn(UNSEQUENCED)
        if self.options.settings.get("truncate.handling.mode") == "delete":
            self.warn(
                "ExtractNewRecordState drops TRUNCATE events, so truncate.handling.mode=delete has no effect on"
                " flattened messages. Remove the transformation, or the option."
            )

    def _warn_of_binlog_wrap(self, offset: Any) -> None:
        if type(offset) is int and offset in BINLOG_OFFSETS_BEFORE_WRAP:
            problem = (
                "A transaction has filled its binlog file to almost 4 GiB, where MySQL's positions wrap around. Its"
                " later changes can lose to earlier ones. Run a Debezium incremental snapshot of the table."
            )
            self.warn(tag_hazard(RESTARTED_POSITIONS, problem))

    def _remove_made_up_values(self, event: ChangeEvent) -> None:
        """Reduce a deleted row to its key if the other columns are not real.

        Under PostgreSQL's default replica identity only the key is real. Debezium fills the other NOT NULL columns
        with zeros or column defaults.
        """
        if type(row := event.row) is not dict:
            return
        key_names = {name.lower() for name in (event.key if type(event.key) is dict else self.key_columns)}
        others = [name for name in row if name.lower() not in key_names and not name.startswith("__")]
        if all(_is_zero(row[name]) or row[name] == self._defaults.get(name) for name in others):
            event.row = {name: value for name, value in row.items() if name not in others}


def _follow_snapshot(row: ChangeEvent, mark: Any) -> Sequence[ChangeEvent]:
    if mark == "incremental":
        # It has the stream's position and time, which are old while the connector redelivers.
        row.committed_at = row.changed_at = None
    elif mark in LAST_ROWS:
        return row, replace(row, operation=SNAPSHOT_END, row=None, key=None)
    return (row,)


def _read_other_operation(op: Any) -> ChangeEvent:
    if op == "m":
        return ChangeEvent(SKIPPED, subject="logical decoding messages")
    if type(op) is not str:
        raise InvalidMessage("value is not a Debezium change event: it has no op")
    raise InvalidMessage(f"value: op {op[:20]} is not a row change (c, r, u, d) or a TRUNCATE (t)")


def _is_zero(value: Any) -> bool:
    if type(value) is dict:
        return all(map(_is_zero, value.values()))
    return not value or (type(value) is str and ZERO_TEXT.fullmatch(value) is not None)
