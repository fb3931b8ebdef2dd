"""What the formats of tools other than Debezium have in common. Runs on executors."""

from __future__ import annotations

import base64
import re
from abc import abstractmethod
from collections.abc import Sequence
from decimal import Decimal
from typing import Any, ClassVar

from lakelog.ingest.messages.events import ChangeEvent, Schema
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import Choices
from lakelog.ingest.messages.parsing import JsonParser, read_field
from lakelog.ingest.messages.shapes import WIDE_DECIMAL
from lakelog.ingest.messages.values import ColumnConverters, InvalidMessage
from lakelog.ingest.values.converter import format_json
from lakelog.ingest.values.scalars import parse_text
from lakelog.model.changes import SKIPPED
from lakelog.model.proposals import MONEY_NAME

# Whether a column that an update lacks is unchanged or NULL.
ABSENT_COLUMNS: Choices = {"absent.columns": ("keep", "null")}
# A date, and optionally a time and a zone. GoldenGate puts a colon before the time.
TIME_TEXT = re.compile(r"\d{4}-\d\d-\d\d([ T:]\d\d:\d\d:\d\d(?:\.\d+)?( ?(?:Z|[+-]\d\d:?\d\d))?)?", re.ASCII)
WORD_BOUNDARY = re.compile(r"\W+|(?<=[a-z0-9])(?=[A-Z])")


class ToolFormat(MessageFormat):
    """A format whose messages are JSON objects. They may be batched, also as the ``Records`` of an AWS stream."""

    # The tool's name in error messages.
    tool: ClassVar[str]
    converters: ClassVar[type[ColumnConverters]] = ColumnConverters
    # The source has columns of dates and times, and the tool writes them as text.
    has_time_text: ClassVar[bool] = True
    schemaless_warning = (
        "The messages have no column types, so numbers are typed by their digits and bytes look like text."
    )

    def read(self, key: Any, value: Any) -> Sequence[ChangeEvent]:
        """Return the events of a message or of a batch."""
        if value is None:
            return (ChangeEvent(SKIPPED, subject="messages without a value"),)
        batch = value.get("Records") if type(value) is dict else value
        if type(batch) is list:
            parser = JsonParser("value")
            return [event for record in batch for event in self.read(None, _unwrap_kinesis(record, parser))]
        if type(value) is not dict:
            raise self.reject("it is not a JSON object")
        events = self.read_object(key, value)
        for event in events:
            event.document = value
        return events

    @abstractmethod
    def read_object(self, key: Any, message: dict[str, Any]) -> Sequence[ChangeEvent]:
        """Return the events of one message, or raise `InvalidMessage`."""

    def create_converters(self, side: str, schema: Schema) -> ColumnConverters:
        """Return the converters that unwrap the tool's encodings."""
        return self.converters(self.options, self.warn)

    def infer_scalar(self, value: Any, shape: str, declared: Any, column: str) -> str | None:
        """Recognize decimals, dates and times. The converters read any other value as its declared type."""
        if declared == "boolean" and value in (0, 1):
            return "boolean"
        if shape == "double":
            return self.infer_decimal(value) if _looks_exact(value, column) else None
        match = TIME_TEXT.fullmatch(value) if self.has_time_text and type(value) is str else None
        if match is None or declared == "string":
            return None
        if declared in ("date", "timestamp", "timestamp_ntz"):
            return str(declared)
        return "timestamp" if match[2] else "timestamp_ntz" if match[1] else "date"

    def infer_decimal(self, number: int | Decimal) -> str | None:
        """Return a new topic's type for an exact number. It is wide, because a sample does not show the precision.

        An existing topic gets None, so that its mapping keeps computing with the same types.
        """
        exact = Decimal(number)
        fits = exact.adjusted() < 20 and int(exact.as_tuple().exponent) >= -18
        return WIDE_DECIMAL if fits and not self.columns else None

    def keeps_absent(self, default: str = "keep") -> bool:
        """Return whether the columns that an update lacks are unchanged."""
        return self.options.settings.get("absent.columns", default) == "keep"

    def reject(self, reason: str) -> InvalidMessage:
        """Return the error for a message that is not in this format."""
        return InvalidMessage(f"value is not a {self.tool} change event: {reason}")

    def find_operation(self, message: dict[str, Any], field: str, operations: dict[str, str]) -> str:
        """Look up the operation that a field names, or raise `InvalidMessage`."""
        name = message.get(field)
        if type(name) is str and name in operations:
            return operations[name]
        if name is None:
            raise self.reject(f"it has no {field}")
        raise self.reject(f"its {field} is {format_json(name)[:40]}, not one of {', '.join(operations)}")

    def require_object(self, value: Any, field: str) -> dict[str, Any]:
        """Return the value of a field that holds columns, or raise `InvalidMessage`."""
        if type(value) is not dict:
            raise self.reject(f"it has no object in {field}")
        return value


def _looks_exact(number: int | Decimal, column: str) -> bool:
    """Return whether a number is money, or is padded to a scale, like 9.50. No tool prints a double that way."""
    _, digits, exponent = Decimal(number).as_tuple()
    # Java prints the double 0.0001 as 1.0E-4.
    is_padded = digits[-1] == 0 and int(exponent) < -1 and not 0 < abs(Decimal(number)) < Decimal("0.001")
    return is_padded or MONEY_NAME.search(WORD_BOUNDARY.sub("_", column).lower()) is not None


def _unwrap_kinesis(record: Any, parser: JsonParser) -> Any:
    """Return the message in a Kinesis record, as Lambda or GetRecords delivers it. Other records are messages."""
    data = read_field(record, "kinesis.data") or read_field(record, "Data")
    if type(data) is not str:
        return record
    try:
        return parser.parse(base64.b64decode(data, validate=True))
    except ValueError:
        raise InvalidMessage("value has a Kinesis record whose data is not base64") from None


def select_key(row: dict[str, Any], names: Any) -> dict[str, Any] | None:
    """Return the key columns of a row, or None unless ``names`` lists columns that it has."""
    if type(names) is not list or not all(type(name) is str and name in row for name in names):
        return None
    return {name: row[name] for name in names} or None


def parse_millis(text: Any) -> int | None:
    """Return the milliseconds since 1970 of a time in ISO 8601, or None. A time without a zone is in UTC."""
    micros = parse_text(text, "timestamp") if type(text) is str else None
    return None if micros is None else int(micros) // 1000


def parse_number(text: Any) -> int | Decimal:
    """Parse the text of a finite number as a JSON parser would, or raise `ValueError`."""
    try:
        number = Decimal(text) if type(text) is str else None
    except ArithmeticError:
        number = None
    if number is None or not number.is_finite():
        raise ValueError(f"{format_json(text)[:40]} is not a number")
    return int(number) if text.lstrip("-").isdecimal() else number
