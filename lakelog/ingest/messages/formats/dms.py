"""The JSON messages that AWS Database Migration Service writes to Kafka and Kinesis. Runs on executors."""

from __future__ import annotations

import binascii
from collections.abc import Sequence
from typing import Any

from lakelog.ingest.messages.events import ChangeEvent
from lakelog.ingest.messages.formats.tool_format import ABSENT_COLUMNS, ToolFormat, parse_millis
from lakelog.ingest.messages.values import ColumnConverters
from lakelog.ingest.values.converter import Converter, Field, Mismatch
from lakelog.model.changes import CHANGE, DELETE, SKIPPED, SNAPSHOT, TRUNCATE

OPERATIONS = {"load": SNAPSHOT, "insert": CHANGE, "update": CHANGE, "delete": DELETE}
# The default prefix of the columns from the rule add-before-image-columns.
BEFORE_PREFIX = "BI_"


class DmsConverters(ColumnConverters):
    """Converts the values of DMS."""

    def build_binary(self, field: Field) -> Converter:
        """Decode hexadecimal, with or without 0x."""

        def convert(value: Any) -> bytes:
            if type(value) is not str:
                raise Mismatch
            try:
                return binascii.unhexlify(value.removeprefix("0x"))
            except ValueError:
                raise Mismatch("it is not hexadecimal; declare the column as STRING to keep it") from None

        return convert


class DmsFormat(ToolFormat):
    """One row per message in ``data``, described by ``metadata``. By default DMS leaves out the NULL columns."""

    tool = "DMS"
    converters = DmsConverters
    own_options = ABSENT_COLUMNS
    truncates_by_arrival = True
    position_advice = (
        "Keep the messages of a table in one partition or shard. If keys can change, turn on BeforeImageSettings."
    )

    def read_object(self, key: Any, message: dict[str, Any]) -> Sequence[ChangeEvent]:
        """Return the message's event."""
        metadata = self.require_object(message.get("metadata"), "metadata")
        table = self.find_table(None, metadata.get("schema-name"), metadata.get("table-name"))
        millis = parse_millis(metadata.get("commit-timestamp")) or parse_millis(metadata.get("timestamp"))
        if metadata.get("operation") == "truncate-table":
            return (ChangeEvent(TRUNCATE, table, timestamp=millis),)
        if metadata.get("record-type") == "control" or (table is not None and table.name.startswith("awsdms_")):
            return (ChangeEvent(SKIPPED, subject="control messages"),)
        operation = self.find_operation(metadata, "operation", OPERATIONS)
        row = self.require_object(message.get("data"), "data")
        # BeforeImageSettings lets the user name the field.
        images = (part for name, part in message.items() if name not in ("data", "metadata") and type(part) is dict)
        previous = next(images, None)
        if added := [name for name in row if name.startswith(BEFORE_PREFIX)]:
            previous = {name.removeprefix(BEFORE_PREFIX): row[name] for name in added if row[name] is not None}
            row = {name: value for name, value in row.items() if name not in added or name in self.columns}
        event = ChangeEvent(operation, table, row, timestamp=millis)
        if metadata["operation"] == "update":
            event.previous = previous
            event.may_change_key = previous is None
            event.partial = self.keeps_absent("null")
        return (event,)
