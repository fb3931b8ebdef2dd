"""The messages of Maxwell's daemon, which reads the binary log of MySQL. Runs on executors."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

from lakelog.ingest.messages.debezium.positions import pack_binlog_position
from lakelog.ingest.messages.events import ChangeEvent
from lakelog.ingest.messages.formats.tool_format import ABSENT_COLUMNS, ToolFormat, select_key
from lakelog.ingest.messages.values import Base64Converters, InvalidMessage
from lakelog.model.changes import CHANGE, COMMIT_MARGIN_MS, DELETE, SKIPPED, SNAPSHOT

OPERATIONS = {"insert": CHANGE, "update": CHANGE, "delete": DELETE, "bootstrap-insert": SNAPSHOT}
MARKERS = {
    "heartbeat": "heartbeats",
    **dict.fromkeys(("bootstrap-start", "bootstrap-complete"), "bootstrap markers"),
    **{f"{kind}-{verb}": "DDL statements" for kind in ("database", "table") for verb in ("create", "alter", "drop")},
}


class MaxwellFormat(ToolFormat):
    """One row per message: ``data``, and for an update the earlier values of the changed columns in ``old``."""

    tool = "Maxwell"
    converters = Base64Converters
    own_options = ABSENT_COLUMNS
    reads_keys = True
    has_mixed_keys = True  # The key of a DDL message is a bare UUID.
    position_advice = "Set output_binlog_position=true in Maxwell."

    def read_object(self, key: Any, message: dict[str, Any]) -> Sequence[ChangeEvent]:
        """Return the message's event."""
        if subject := MARKERS.get(str(message.get("type"))):
            return (ChangeEvent(SKIPPED, subject=subject),)
        if (message.get("database"), message.get("table")) == ("maxwell", "bootstrap"):
            return (ChangeEvent(SKIPPED, subject="bootstrap markers"),)
        if "encrypted" in message:
            raise InvalidMessage("value is encrypted; set encrypt=none in Maxwell")
        operation = self.find_operation(message, "type", OPERATIONS)
        if "reason" in message and operation is not DELETE:
            raise InvalidMessage("value is one of Maxwell's dead letters, which have only the key; bootstrap the row")
        row = self.require_object(message.get("data"), "data")
        old = message.get("old")
        seconds = message.get("ts")
        event = ChangeEvent(operation, self.find_table(message.get("database"), None, message.get("table")), row)
        event.key = select_key(row, message.get("primary_key_columns") or _list_key_columns(key, row))
        event.timestamp = seconds * 1000 if type(seconds) is int else None
        if operation is not SNAPSHOT:
            self._locate(event, message)
        event.is_insert = message["type"] == "insert"
        if message["type"] == "update":
            event.partial = self.keeps_absent()
            if type(old) is dict:
                event.previous = old
                # With output_nulls=false, a column that became NULL is only in old.
                if not old.keys() <= row.keys():
                    event.row = {**dict.fromkeys(old), **row}
        return (event,)

    def _locate(self, event: ChangeEvent, message: dict[str, Any]) -> None:
        """Set the position (``binlog.000007:4711``), and the server and times that reveal its restart."""
        file, _, digits = str(message.get("position")).rpartition(":")
        number = self.parse_position(file.rpartition(".")[2])
        offset = self.parse_position(digits)
        if number is not None and offset is not None:
            event.position = pack_binlog_position(number, offset)
        if server_id := message.get("server_id"):
            event.server = f"maxwell/{server_id}"
        # ts is the start of the statement, which is comparable only with the time at which Maxwell read a change.
        pushed = message.get("push_ts")
        if isinstance(pushed, (int, Decimal)) and 0 < pushed < 10**11:
            event.committed_at = event.changed_at = event.timestamp
            event.timestamp = int(pushed * 1000)
        elif event.timestamp:
            event.committed_at = event.timestamp - COMMIT_MARGIN_MS


def _list_key_columns(key: Any, row: dict[str, Any]) -> list[str | None] | None:
    """Return the columns in a Kafka key, which Maxwell writes in lower case: ``{"table": "vans", "pk.id": 1}``."""
    if type(key) is not dict:
        return None
    columns = {name.lower(): name for name in row}
    return [columns.get(name[3:]) for name in key if name.startswith("pk.")]
