"""The change events of Debezium's MongoDB connector, whose documents are Extended JSON text. Runs on executors."""

from __future__ import annotations

import base64
import json
import re
import uuid
from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal
from typing import Any

from lakelog.ingest.messages.debezium.envelopes import describe_marker
from lakelog.ingest.messages.debezium.format import FIRST_ROWS, LAST_ROWS
from lakelog.ingest.messages.debezium.values import ISO_MICROS
from lakelog.ingest.messages.events import ChangeEvent
from lakelog.ingest.messages.formats.tool_format import ToolFormat, parse_number
from lakelog.ingest.messages.parsing import split_schema
from lakelog.ingest.messages.values import InvalidMessage
from lakelog.ingest.values.converter import LOCAL_EPOCH
from lakelog.ingest.values.scalars import parse_text
from lakelog.model.changes import CHANGE, DELETE, SKIPPED, SNAPSHOT, SNAPSHOT_END, SNAPSHOT_START, TOMBSTONE, UNAPPLIED

OPERATIONS = {"c": CHANGE, "u": CHANGE, "r": SNAPSHOT, "d": DELETE}
NUMBER_TAGS = ("$numberInt", "$numberLong", "$numberDouble", "$numberDecimal")
UUID_SUBTYPE = 4
# A cluster time is a second and the number of an operation within it.
OPERATION_BITS = 30
# Below its second, a position from the wall clock has the millisecond, and then this many bits for that number.
WALL_OPERATION_BITS = 20
# The first release of Debezium in which source.ts_ms is the server's wall time.
WALL_TIME_RELEASE = (3, 4)
# The cluster time starts a new second within this many milliseconds of the wall clock.
CLOCK_SKEW_MS = 100


class MongoDbFormat(ToolFormat):
    """One document per message. Its fields become the columns, and ``_id`` is the key."""

    tool = "Debezium MongoDB"
    has_time_text = False
    reads_keys = True
    position_advice = "Include a change that was streamed after the snapshot."
    schemaless_warning = "Documents have no fixed types, so later ones may differ from the sample."

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        # The Decimal128 values in a sample's current message. As plain JSON, they look like any other number.
        self._decimals: list[Decimal] = []

    def read(self, key: Any, value: Any) -> Sequence[ChangeEvent]:
        """Return the events of a message, which may be a tombstone."""
        self._decimals.clear()
        value = split_schema(value)[0]
        return (ChangeEvent(TOMBSTONE, key=self._read_key(key)),) if value is None else super().read(key, value)

    def read_object(self, key: Any, message: dict[str, Any]) -> Sequence[ChangeEvent]:
        """Return the message's event, followed by `SNAPSHOT_END` if it is the last document of a snapshot."""
        if "op" not in message and (subject := describe_marker(message)):
            return (ChangeEvent(SKIPPED, subject=subject),)
        operation = self.find_operation(message, "op", OPERATIONS)
        source = self.require_object(message.get("source"), "source")
        table = self.find_table(source.get("db"), None, source.get("collection"))
        event = ChangeEvent(operation, table, key=self._read_key(key), timestamp=message.get("ts_ms"))
        event.changed_at = source.get("ts_ms")
        event.position = self.parse_position(_read_position(source))
        side = "before" if operation is DELETE else "after"
        if message.get(side) is not None:
            event.row = self._name_id(self.require_object(self._parse(message[side], side), side))
            name = self._find_id_name()
            event.key = {name: event.row[name]} if name in event.row else event.key
        elif operation is not DELETE:
            event.row = {**(event.key or {}), **self._read_update(message)}
            event.partial = True
        if event.key is None:
            raise InvalidMessage("value has no _id, which this event has only in the message key; include the keys")
        if operation is SNAPSHOT and source.get("snapshot") in FIRST_ROWS and event.position is None:
            self.warn(SNAPSHOT_START)
        if operation is SNAPSHOT and source.get("snapshot") in LAST_ROWS:
            return event, ChangeEvent(SNAPSHOT_END, table, position=event.position, timestamp=event.timestamp)
        return (event,)

    def infer_scalar(self, value: Any, shape: str, declared: Any, column: str) -> str | None:
        """Recognize a Decimal128, and the text that `_unwrap` writes for a date."""
        if type(value) is Decimal and any(value is number for number in self._decimals):
            return self.infer_decimal(value)
        if type(value) is not str or declared == "string" or not ISO_MICROS.fullmatch(value):
            return None
        return str(declared) if declared in ("date", "timestamp_ntz") else "timestamp"

    def _find_id_name(self) -> str:
        """Return the topic's name for ``_id``. Debezium's message keys call it ``id``."""
        return "id" if "id" in self.key_columns and "_id" not in self.columns else "_id"

    def _name_id(self, document: dict[str, Any]) -> dict[str, Any]:
        if self._find_id_name() == "_id" or "_id" not in document:
            return document
        if "id" in document:
            raise InvalidMessage("value has the fields _id and id, so the topic's key has to be named _id")
        return {"id" if name == "_id" else name: value for name, value in document.items()}

    def _read_key(self, key: Any) -> dict[str, Any] | None:
        key = split_schema(key)[0]
        if type(key) is not dict or "id" not in key:
            return None
        return {self._find_id_name(): self._parse(key["id"], "the id of the key")}

    def _read_update(self, message: dict[str, Any]) -> dict[str, Any]:
        """Return the changed fields of an update that does not include its document."""
        description = self.require_object(message.get("updateDescription"), "after")
        fields = self.require_object(
            self._parse(description.get("updatedFields") or "{}", "updatedFields"), "updatedFields"
        )
        removed = description.get("removedFields") or []
        if type(removed) is not list:
            raise self.reject("its removedFields is not an array")
        fields |= dict.fromkeys(map(str, removed))
        truncated = description.get("truncatedArrays") or []
        if type(truncated) is not list or not all(type(item) is dict for item in truncated):
            raise self.reject("its truncatedArrays is not an array of objects")
        paths = [*(name for name in fields if "." in name), *(str(item.get("field")) for item in truncated)]
        # This cannot be an error: by default it happens whenever a document is deleted before the connector reads it.
        for path in paths:
            self.warn(UNAPPLIED + json.dumps(path.partition(".")[0]))
        return {name: value for name, value in fields.items() if "." not in name}

    def _parse(self, text: Any, field: str) -> Any:
        def unwrap(node: dict[str, Any]) -> Any:
            value = _unwrap(node)
            if "$numberDecimal" in node and type(value) in (int, Decimal) and not self.columns:
                value = Decimal(value)
                self._decimals.append(value)
            return value

        try:
            return json.loads(text, object_hook=unwrap, parse_float=Decimal, parse_constant=str)
        except (ValueError, TypeError, KeyError, ArithmeticError):
            raise InvalidMessage(f"value: {field} is not MongoDB Extended JSON text") from None


def _read_position(source: dict[str, Any]) -> int | None:
    """Read the rank of a change. It always starts with the second, so the ranks of all Debezium releases compare.

    ``ord`` counts within the cluster time's second, which newer releases do not send. Their ``ts_ms`` orders the
    changes of a document by itself. ``ord`` then breaks ties, except where it may have restarted within the
    millisecond. There the order of arrival decides.
    """
    millis = source.get("ts_ms")
    count = source.get("ord")
    if type(millis) is not int or type(count) is not int or millis <= 0 or count < 0:
        return None
    second, fraction = divmod(millis, 1000)
    if not fraction and not _has_wall_time(source):
        return second << OPERATION_BITS | min(count, 2**OPERATION_BITS - 1)
    may_restart = not CLOCK_SKEW_MS <= fraction < 1000 - CLOCK_SKEW_MS
    place = 0 if may_restart else min(count, 2**WALL_OPERATION_BITS - 1)
    return second << OPERATION_BITS | fraction << WALL_OPERATION_BITS | place


def _has_wall_time(source: dict[str, Any]) -> bool:
    """Return whether a ``ts_ms`` of whole seconds is a wall time. Before 6.0, MongoDB reports none."""
    release = re.match(r"(\d{1,9})\.(\d{1,9})", str(source.get("version")))
    is_recent = release is not None and (int(release[1]), int(release[2])) >= WALL_TIME_RELEASE
    return is_recent and source.get("wallTime") == source["ts_ms"]


def _unwrap(node: dict[str, Any]) -> Any:
    """Replace a typed value by plain JSON. Types without an equivalent, such as regular expressions, stay objects."""
    if "$binary" in node:
        binary = node["$binary"]
        text, subtype = (binary, node["$type"]) if type(binary) is str else (binary["base64"], binary["subType"])
        data = base64.b64decode(text, validate=True)
        return str(uuid.UUID(bytes=data)) if int(subtype, 16) == UUID_SUBTYPE else {"hex": data.hex()}
    if len(node) != 1:
        return node
    ((tag, value),) = node.items()
    if tag in NUMBER_TAGS:
        return value if value in ("NaN", "Infinity", "-Infinity") else parse_number(value)
    if tag == "$date":
        return _format_date(value)
    return value if tag in ("$oid", "$uuid", "$symbol") else None if tag == "$undefined" else node


def _format_date(value: Any) -> Any:
    """Format milliseconds or ISO 8601 in one way. A date outside the years 1 to 9999 stays as it is."""
    micros = parse_text(value, "timestamp") if type(value) is str else value * 1000
    try:
        return f"{(LOCAL_EPOCH + timedelta(microseconds=micros)).isoformat(timespec='microseconds')}Z"
    except (OverflowError, TypeError):
        return value
