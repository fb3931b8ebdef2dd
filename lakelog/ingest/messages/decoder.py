"""Decode messages into typed records, one Arrow batch at a time. Runs on executors."""

from __future__ import annotations

import contextlib
import gc
import itertools
import json
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.ingest.messages.events import ChangeEvent, TableName
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.reader import EventReader
from lakelog.ingest.messages.rows import RowConverter
from lakelog.ingest.messages.tables import format_origin
from lakelog.ingest.messages.values import InvalidMessage, MismatchedFields, MismatchedValue
from lakelog.model.changes import (
    CHANGE,
    DELETE,
    SKIPPED,
    SNAPSHOT,
    SNAPSHOT_END,
    STRAY_TOMBSTONE,
    STREAM_MARK,
    TOMBSTONE,
    TRUNCATE,
)
from lakelog.model.problems import MISMATCH_PREFIX, WHOLE_TABLE_PREFIX, WRONG_FIELDS_PREFIX
from lakelog.model.records import MAX_TIMESTAMP_MS

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql.types import DataType

# A record is a plain tuple of these fields, because a named one takes longer to build than a row takes to convert.
# ``absent`` lists the value fields that the row lacks, and ``unavailable`` is one of them that has to be filled in.
RECORD_FIELDS = (
    *("event", "key", "value", "absent", "unavailable"),
    *("origin", "ms", "position", "committed_at", "logged_at", "changed_at", "problem", "notices"),
)
Record = tuple[Any, ...]
EVENT, KEY, UNAVAILABLE, ORIGIN, PROBLEM, NOTICES = map(
    RECORD_FIELDS.index, ("event", "key", "unavailable", "origin", "problem", "notices")
)
# Input columns that are returned unchanged, ahead of the fields of a record.
PASSED_COLUMNS = ("src", "block", "line", "partition", "headers", "kafka_ms")
NO_VALUE = (None, None, None)


class RecordDecoder:
    """Decodes the consecutive messages of one Spark task for one topic.

    Args:
        form: The format of the values.
        lines: Each value is a line of a file.
        mirrored: Records keep the offsets of their messages, so a message can become at most one record.
    """

    def __init__(
        self,
        form: type[MessageFormat],
        key_type: DataType,
        value_type: DataType,
        options: DecodeOptions,
        *,
        lines: bool,
        mirrored: bool = False,
    ) -> None:
        self._settings = options.settings
        self._mirrored = mirrored
        self._warnings: list[str] = []
        raw_keys = "key" not in options.settings and key_type.typeName() in ("string", "binary")
        names = getattr(key_type, "names", ()), getattr(value_type, "names", ())
        self._reader = EventReader(form, options, *names, self._warnings.append, lines=lines, raw_keys=raw_keys)
        self._rows = RowConverter(self._reader.format, key_type, value_type)
        self._table: TableName | None = None
        self._server: str | None = None
        self._origin: str | None = None
        self._last_delete: tuple[ChangeEvent, Record] | None = None

    def decode(self, key: bytes | None, value: bytes | None, problem: str | None = None) -> list[Record]:
        """Decode one message. Never raises for bad input; ``problem`` is an error from reading its wire format.

        A message with an invalid row becomes a single invalid record, so that it is quarantined as a whole. That
        record keeps its key if possible, so that the key does not count as missing from the source.
        """
        records: list[Record] = []
        events: Sequence[ChangeEvent] = ()
        try:
            if problem is not None:
                raise InvalidMessage(problem)
            events = self._reader.read(key, value)
            for event in events:
                self.add_event(event, records)
            if self._mirrored and sum(record[EVENT] not in (SKIPPED, SNAPSHOT_END) for record in records) > 1:
                raise InvalidMessage(
                    "value changes several keys, but a mirror has one record per message; load the source into a"
                    " topic that is not a mirror"
                )
        except (InvalidMessage, RecursionError) as error:
            known_key = self._salvage_key(key, events)
            marks = "\n".join(text for text in self._warnings if text.startswith(STREAM_MARK)) or None
            self._warnings.clear()
            self._last_delete = None
            origin = self._origin if events else None
            reason = str(error).encode(errors="backslashreplace").decode()
            if any(event.operation == TRUNCATE for event in events):
                reason = WHOLE_TABLE_PREFIX + reason
            elif isinstance(error, MismatchedValue):
                reason = MISMATCH_PREFIX + reason
            elif isinstance(error, MismatchedFields):
                reason = WRONG_FIELDS_PREFIX + reason
            records = [(CHANGE, known_key, *NO_VALUE, origin, None, None, None, None, None, reason, marks)]
            if events and events[-1].operation == SNAPSHOT_END:
                with contextlib.suppress(InvalidMessage):
                    self.add_event(events[-1], records)
        return records

    def _salvage_key(self, key: bytes | None, events: Sequence[ChangeEvent]) -> Any:
        """Return the key of an invalid message, or None if that is unreadable too or the message has several rows."""
        with contextlib.suppress(InvalidMessage, RecursionError):
            if not events and key is not None:
                events = self._reader.read(key, None)
            rows = [event for event in events if event.operation in (CHANGE, SNAPSHOT, DELETE, TOMBSTONE)]
            if len(rows) == 1:
                return self._rows.convert_key(rows[0])
        return None

    def add_event(self, event: ChangeEvent, records: list[Record]) -> None:
        """Add the records of an event to a list, or raise `InvalidMessage`."""
        if event.table is not self._table or event.server != self._server:
            self._table = event.table
            self._server = event.server
            self._origin = format_origin(event.table, event.server)
        operation = event.operation
        ms = event.timestamp
        committed_at = event.committed_at
        if ms is not None and (type(ms) is not int or ms.bit_length() > 63):
            raise InvalidMessage(f"timestamp should be milliseconds since 1970 but is {str(ms)[:60]}")
        if type(committed_at) is not int or not committed_at or committed_at.bit_length() > 62:
            committed_at = None
        changed_at = event.changed_at
        if type(changed_at) is not int or not 0 < changed_at <= MAX_TIMESTAMP_MS:
            changed_at = None
        place = self._origin, ms, event.position, committed_at, event.logged_at, changed_at
        delete = self._last_delete
        self._last_delete = None
        if operation in (CHANGE, SNAPSHOT):
            key, previous_key, value, absent, unavailable = self._rows.convert_change(event)
            if previous_key is not None:
                records.append((DELETE, previous_key, *NO_VALUE, *place, None, None))
        elif operation == TOMBSTONE and delete is not None and self._repeats(event, *delete):
            # With Kafka's later timestamp, the tombstone would outrank a re-insert.
            records.append((DELETE, delete[1][KEY], *NO_VALUE, *delete[1][ORIGIN:NOTICES], None))
            return
        else:
            operation, key, value = self._convert_other(event, follows_delete=delete is not None)
            absent = unavailable = None
        notices = None
        if self._warnings:
            notices = "\n".join(dict.fromkeys(self._warnings))
            self._warnings.clear()
        records.append((operation, key, value, absent, unavailable, *place, None, notices))
        if operation == DELETE:
            self._last_delete = event, records[-1]

    def _repeats(self, tombstone: ChangeEvent, delete: ChangeEvent, record: Record) -> bool:
        if tombstone.key is None:
            return False
        return bool(tombstone.key == delete.key or self._rows.convert_delete(tombstone)[0] == record[KEY])

    def _convert_other(self, event: ChangeEvent, *, follows_delete: bool) -> tuple[str, Any, Any]:
        """Return the operation, the key and the value of an event that is not an insert or an update."""
        operation = event.operation
        if operation == DELETE:
            return operation, *self._rows.convert_delete(event)
        if operation == TOMBSTONE:
            if (key := self._rows.convert_delete(event)[0]) is not None:
                return operation, key, None
            if not follows_delete:
                self._warnings.append(STRAY_TOMBSTONE)
            operation = SKIPPED
        elif operation == TRUNCATE:
            operation = self._check_truncate(event)
        elif event.subject is not None:
            self._warnings.append(f"Skipped {event.subject}, which change no row.")
        return operation, None, None

    def _check_truncate(self, event: ChangeEvent) -> str:
        mode = self._settings.get("truncate.handling.mode", "fail")
        if mode == "fail":
            raise InvalidMessage(
                "value is a TRUNCATE of the source table; set the decode option truncate.handling.mode to delete to"
                " delete the earlier rows, or to skip to keep them"
            )
        if mode == "skip":
            self._warnings.append("A TRUNCATE was skipped (truncate.handling.mode=skip). The earlier rows remain.")
            return SKIPPED
        if event.position is None and not self._reader.format.truncates_by_arrival:
            raise InvalidMessage("value is a TRUNCATE without a log position; set the decode option position.field")
        return TRUNCATE


def decode_batches(
    batches: Iterable[pyarrow.RecordBatch], decoder: RecordDecoder, schema: pyarrow.Schema, *, raw: bool
) -> Iterator[pyarrow.RecordBatch]:
    """Decode batches of messages into `PASSED_COLUMNS`, `RECORD_FIELDS`, and ``raw``."""
    for batch in batches:
        with _pause_garbage_collection():
            decoded = _decode_batch(batch, decoder, schema, raw=raw)
        yield decoded


def _decode_batch(
    batch: pyarrow.RecordBatch, decoder: RecordDecoder, schema: pyarrow.Schema, *, raw: bool
) -> pyarrow.RecordBatch:
    import pyarrow

    decoded = list(map(decoder.decode, *read_columns(batch, "key", "value", "problem")))
    records = list(itertools.chain.from_iterable(decoded))
    passed = batch.select(PASSED_COLUMNS)
    if len(records) != len(decoded) or not all(decoded):
        indexes = [index for index, message in enumerate(decoded) for _ in message]
        passed = passed.take(pyarrow.array(indexes, "int64"))
    originals = pyarrow.nulls(len(records), pyarrow.string())
    if raw:
        # A record that has to be filled in is rejected later if its key has no row.
        texts = [
            _format_raw(batch, index) if record[PROBLEM] or record[UNAVAILABLE] else None
            for index, message in enumerate(decoded)
            for record in message
        ]
        originals = pyarrow.array(texts, pyarrow.string())
    fields = pyarrow.array(records, pyarrow.struct(list(schema)[len(PASSED_COLUMNS) : -1])).flatten()
    return pyarrow.RecordBatch.from_arrays([*passed.columns, *fields, originals], schema.names)


@contextlib.contextmanager
def _pause_garbage_collection() -> Iterator[None]:
    """Keep Python from searching a growing list of records for reference cycles, of which it has none."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def read_columns(batch: pyarrow.RecordBatch, *names: str) -> list[Iterable[Any]]:
    """Return string or binary columns as Python values, through NumPy because ``to_pylist`` is slower."""
    return [batch[name].to_numpy(zero_copy_only=False) for name in names]


def _format_raw(batch: pyarrow.RecordBatch, index: int) -> str | None:
    """Format an invalid message for the quarantine: a file line as it is, a Kafka message as JSON."""
    (message,) = batch.slice(index, 1).to_pylist()
    if message["partition"] is None and message["key"] is None:
        return _format_bytes(message["value"])
    fields = {
        "topic": message["src"].removesuffix(f"-{message['partition']}"),
        "partition": message["partition"],
        "offset": message["line"],
        "timestamp": message["kafka_ms"],
        "key": _format_bytes(message["key"]),
        "value": _format_bytes(message["value"]),
    }
    present = {name: value for name, value in fields.items() if value is not None}
    return json.dumps(present, separators=(",", ":"), ensure_ascii=False)


def _format_bytes(data: bytes | None) -> str | None:
    if data is None:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return f"hex {data.hex().upper()}"
