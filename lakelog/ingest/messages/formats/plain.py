"""Messages whose value is the row itself: JSON, and Avro or Protobuf once converted to JSON. Runs on executors."""

from __future__ import annotations

from typing import Any, ClassVar

from lakelog.ingest.messages.events import ChangeEvent
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import CHANGE_OPTIONS, LAYOUT_OPTIONS, READ_LOGICAL_TYPES, USE_LATEST, Choices
from lakelog.ingest.messages.parsing import split_schema
from lakelog.ingest.messages.values import NANOSECOND_OPTION
from lakelog.model.changes import CHANGE


class PlainFormat(MessageFormat):
    """Each message replaces its key's value, as in a compacted topic. A null value deletes the key."""

    own_options: ClassVar[Choices] = {
        **LAYOUT_OPTIONS,
        USE_LATEST: ("true", "false"),
        READ_LOGICAL_TYPES: ("true", "false"),
        NANOSECOND_OPTION: CHANGE_OPTIONS[NANOSECOND_OPTION],
    }
    has_changes = False
    reads_keys = True

    def read(self, key: Any, value: Any) -> list[ChangeEvent]:
        """Return the message as one event."""
        key, key_schema = split_schema(key)
        return [ChangeEvent(CHANGE, row=value, key=key, key_schema=key_schema)]
