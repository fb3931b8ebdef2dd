"""The protocol of a message format. Runs on executors."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, ClassVar

from lakelog.ingest.messages.debezium.values import DebeziumConverters
from lakelog.ingest.messages.events import ChangeEvent, Schema, TableName
from lakelog.ingest.messages.options import Choices, DecodeOptions
from lakelog.ingest.messages.parsing import read_field
from lakelog.ingest.messages.shapes import LOGICAL_TYPES
from lakelog.ingest.messages.values import InvalidMessage, MessageConverters
from lakelog.ingest.values.converter import format_json
from lakelog.model.changes import SNAPSHOT, SNAPSHOT_END


class MessageFormat(ABC):
    """Turns parsed messages into change events. One instance reads the consecutive messages of one Spark task.

    A format only says what its messages mean. Choosing a table, deriving types, matching column names, converting
    values, deleting a previous key and counting skipped messages are shared by all formats.

    Args:
        key_columns: The names of the topic's key columns, if it has a struct key.
        columns: The names of the topic's value columns, as far as they are known.
        warn: Called with a sentence about the message that is being read, or with a mark (see `changes.MARK`).

    Attributes:
        omits_deletes: Whether the last row is from a stream that has only a tombstone for a delete. None if unknown.
    """

    # The options of this format, in addition to `CHANGE_OPTIONS`.
    own_options: ClassVar[Choices] = {}
    # Messages describe changes to source tables, so the shared options and the ordering by position apply.
    has_changes: ClassVar[bool] = True
    # Message keys are JSON and are passed to `read`. Otherwise they are not parsed, and `read` gets None.
    reads_keys: ClassVar[bool] = False
    # Only some keys are JSON objects. The others are passed to `read` as bytes.
    has_mixed_keys: ClassVar[bool] = False
    # The tool has no positions to send, so a TRUNCATE is ordered by arrival too.
    truncates_by_arrival: ClassVar[bool] = False
    # What ``--like`` advises if the sample has no positions, and what it says if the sample has no schemas.
    position_advice: ClassVar[str] = "Set the decode option position.field if the messages have one."
    schemaless_warning: ClassVar[str] = ""
    # Some of its streams have no event for a delete, but only a tombstone.
    may_omit_deletes: ClassVar[bool] = False
    # The column types for the logical types of Connect schemas.
    logical_types: ClassVar[Mapping[str, str]] = LOGICAL_TYPES

    def __init__(
        self,
        options: DecodeOptions,
        key_columns: Collection[str],
        columns: Collection[str],
        warn: Callable[[str], None],
    ) -> None:
        self.options = options
        self.key_columns = key_columns
        self.columns = columns
        self.warn = warn
        self.omits_deletes: bool | None = None
        self._tables: dict[tuple[Any, Any, Any], TableName | None] = {}

    @abstractmethod
    def read(self, key: Any, value: Any) -> Sequence[ChangeEvent]:
        """Return the events of a message, in order. ``value`` is None for a Kafka tombstone.

        Return a `SKIPPED` event with a ``subject`` for a message that changes no row.

        Raises:
            InvalidMessage: The message is not in this format.
        """

    def create_converters(self, side: str, schema: Schema) -> MessageConverters:
        """Return the builder of value converters for the key or the value. The default reads plain JSON."""
        is_connect = schema or self.options.settings.get(side, "").startswith("debezium")
        return (DebeziumConverters if is_connect else MessageConverters)(self.options, self.warn)

    def infer_scalar(self, value: Any, shape: str, declared: Any, column: str) -> str | None:
        """Return the type of a value without a schema, or None to treat it as plain JSON that looks like ``shape``."""
        return None

    def read_named_position(self, event: ChangeEvent, field: str) -> int | None:
        """Return the position in the field that the option ``position.field`` names."""
        # The field may count per row, so a lower value is no sign of a restart.
        event.committed_at = event.server = event.logged_at = None
        value = read_field(event.document, field)
        position = self.parse_position(value)
        if position is None and (value is not None or event.operation not in (SNAPSHOT, SNAPSHOT_END)):
            raise InvalidMessage(
                f"value: {field} should be a log position (an integer from 0 to 2^63-1) but is"
                f" {format_json(value)[:60]}; check the decode option position.field"
            )
        return position

    def parse_position(self, value: Any) -> int | None:
        """Return an integer or a string of digits as a position, or None if it is none."""
        if type(value) is str and value.isdecimal() and len(value) < 100:
            value = int(value)
        return value if type(value) is int and 0 <= value < 2**63 else None

    def find_table(self, database: Any, schema: Any, name: Any) -> TableName | None:
        """Return the table that the fields of a message name, or None if ``name`` is missing."""
        names = database, schema, name
        try:
            return self._tables[names]
        except KeyError:
            database, schema, name = (part if type(part) is str and part else None for part in names)
            return self._tables.setdefault(names, TableName(database, schema, name) if name else None)
        except TypeError:
            return None
