"""The messages of Oracle GoldenGate's JSON formatter, in its operation-based model. Runs on executors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from lakelog.ingest.messages.events import ChangeEvent
from lakelog.ingest.messages.formats.tool_format import (
    ABSENT_COLUMNS,
    ToolFormat,
    parse_millis,
    select_key,
)
from lakelog.ingest.messages.parsing import split_schema
from lakelog.ingest.messages.values import Base64Converters
from lakelog.ingest.values.converter import Converter, Field
from lakelog.model.changes import CHANGE, COMMIT_MARGIN_MS, DELETE, SKIPPED, SNAPSHOT, TRUNCATE

OPERATIONS = {"I": CHANGE, "U": CHANGE, "D": DELETE, "T": TRUNCATE}
HEARTBEAT_TABLES = ("GG_HEARTBEAT", "GG_HEARTBEAT_SEED", "GG_HEARTBEAT_HISTORY")


class GoldenGateConverters(Base64Converters):
    """Converts GoldenGate's values."""

    def build_time(self, field: Field) -> Converter:
        """Accept the spelling of the trail, which has a colon between the date and the time."""
        convert = super().build_time(field)
        return lambda value: convert(
            f"{value[:10]} {value[11:]}" if type(value) is str and value[7:11:3] == "-:" else value
        )


class GoldenGateFormat(ToolFormat):
    """One row per message, as ``before`` and ``after``. Both may have only the key and the changed columns."""

    tool = "GoldenGate"
    converters = GoldenGateConverters
    own_options = ABSENT_COLUMNS
    position_advice = "Include ${position[pos]} in the formatter's metaColumnsTemplate."

    def read_object(self, key: Any, message: dict[str, Any]) -> Sequence[ChangeEvent]:
        """Return the message's event."""
        message = self.require_object(split_schema(message)[0], "payload")
        table = self.find_table(*[None, None, *str(message.get("table") or "").split(".")][-3:])
        if table is not None and table.name.upper() in HEARTBEAT_TABLES:
            return (ChangeEvent(SKIPPED, subject="heartbeats"),)
        operation = self.find_operation(message, "op_type", OPERATIONS)
        before = message.get("before")
        position = self.parse_position(message.get("pos"))
        millis = parse_millis(message.get("op_ts"))
        event = ChangeEvent(operation, table, position=position, timestamp=millis)
        event.committed_at = millis and millis - COMMIT_MARGIN_MS
        if operation is TRUNCATE:
            return (event,)
        side = "before" if operation is DELETE else "after"
        event.row = self.require_object(message.get(side), side)
        if message["op_type"] == "U":
            event.partial = self.keeps_absent()
            if type(before) is dict:
                event.previous = before
                if event.partial:
                    event.row = {**before, **event.row}
        elif operation is CHANGE and "pos" in message and not position:
            # An initial load has not been through a trail.
            event.operation = SNAPSHOT
            event.position = None
        event.key = select_key(event.row, message.get("primary_keys"))
        return (event,)
