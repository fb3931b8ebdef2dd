"""Read messages or file lines as the change events of the chosen tables. Runs on executors."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any

from lakelog.ingest.messages.events import ChangeEvent, TableName
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import DecodeOptions, has_layout
from lakelog.ingest.messages.parsing import MessageParser, SeveralValues, read_field
from lakelog.ingest.messages.row_layout import RowLayout
from lakelog.ingest.messages.tables import TableChoice
from lakelog.ingest.messages.values import InvalidMessage
from lakelog.model.changes import DELETE, SKIPPED, STRAY_TOMBSTONE, TOMBSTONE


class EventReader:
    """Reads the consecutive messages of one Spark task. It needs no types, so it can read many tables at once.

    An event of a table that the option ``table`` leaves out becomes `SKIPPED`. A tombstone that directly follows its
    delete event gets that event's table.

    Args:
        form: The format of the values.
        key_columns: The names of the topic's key columns.
        columns: The names of its value columns.
        warn: Called with a sentence about the message that is being read.
        lines: Each value is a line of a file.
        raw_keys: Keys stay bytes.
    """

    def __init__(
        self,
        form: type[MessageFormat],
        options: DecodeOptions,
        key_columns: Collection[str],
        columns: Collection[str],
        warn: Callable[[str], None],
        *,
        lines: bool,
        raw_keys: bool = False,
    ) -> None:
        settings = options.settings
        self.format = form(options, key_columns, columns, warn)
        self._layout = None
        if has_layout(settings):
            self._layout = RowLayout(settings, key_columns, has_changes=form.has_changes)
            raw_keys = "key" not in settings
        self._parser = MessageParser(
            raw_keys=raw_keys or not form.reads_keys,
            mixed_keys=form.has_mixed_keys,
            text_keys="key" not in settings and len(key_columns) == 1,
        )
        self._lines = lines
        self._choice = TableChoice(settings.get("table", ""))
        self._chosen = dict[TableName, bool]()
        self._position_field = settings.get("position.field")
        self._timestamp_field = settings.get("timestamp.field")
        self._has_options = bool(self._choice.is_selective or self._position_field or self._timestamp_field)
        self._reads_keys = form.reads_keys
        self._warn = warn
        self._delete: tuple[Any, TableName | None] | None = None

    def read(self, key: bytes | None, value: bytes | None) -> Sequence[ChangeEvent]:
        """Return the events of a message, or raise `InvalidMessage`."""
        events: Sequence[ChangeEvent]
        try:
            if self._lines:
                parsed_key, parsed, delivered_at = self._parser.parse_line(value or b"")
            else:
                parsed_key, parsed, delivered_at = self._parser.parse_message(key, value)
        except SeveralValues as error:
            # Amazon Data Firehose writes messages with nothing between them.
            if not self.format.has_changes or error.side != "value":
                raise
            events = [event for part in error.values for event in self.format.read(None, part)]
            delivered_at = None
        else:
            events = self.format.read(parsed_key if self._reads_keys else None, parsed)
        for event in events:
            if self._layout is not None and event.operation != SKIPPED:
                self._layout.apply(event)
            if self._delete is not None:
                if event.operation == TOMBSTONE and self._delete[0] == event.key:
                    event.table = self._delete[1]
                self._delete = None
            if event.operation == DELETE:
                self._delete = event.key, event.table
            if self._has_options and event.operation != SKIPPED:
                self._apply_options(event)
            if event.timestamp is None:
                event.timestamp = delivered_at
        return events

    def _apply_options(self, event: ChangeEvent) -> None:
        if self._choice.is_selective and not self._is_chosen(event):
            event.operation = SKIPPED
        elif event.operation != TOMBSTONE:
            if self._position_field:
                event.position = self.format.read_named_position(event, self._position_field)
            if field := self._timestamp_field:
                event.timestamp = read_field(event.document, field)
                event.changed_at = None
                if event.timestamp is None:
                    raise InvalidMessage(f"value has no {field}; check the decode option timestamp.field")

    def _is_chosen(self, event: ChangeEvent) -> bool:
        if event.table is not None:
            if event.table not in self._chosen:
                self._chosen[event.table] = self._choice.matches(event.table)
            return self._chosen[event.table]
        if event.operation != TOMBSTONE:
            raise InvalidMessage(
                f"value does not name its table, so the decode option table={self._choice.text} cannot choose it;"
                " remove the option, or send the table name (add.fields=table in ExtractNewRecordState)"
            )
        self._warn(STRAY_TOMBSTONE)
        return False
