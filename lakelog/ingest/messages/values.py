"""Convert the values of messages. A format extends these converters to unwrap its own encodings. Runs on executors."""

from __future__ import annotations

import binascii
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.values.converter import Converter, Converters, Field, Mismatch, format_json, parse_variant, require
from lakelog.ingest.values.leading_zeros import WARNING as LEADING_ZEROS_WARNING
from lakelog.ingest.values.scalars import from_micros, parse_text
from lakelog.model.input_settings import DOUBTFUL_VALUE, tag_hazard

NANOSECOND_OPTION = "nanosecond.handling.mode"
JSON_COLUMN = "io.debezium.data.Json"
OUT_OF_RANGE = "it is outside the years 1 to 9999; declare the column as STRING to keep it"
TOO_PRECISE = (
    f"it is more precise than a microsecond; set the decode option {NANOSECOND_OPTION} to truncate to drop the extra"
    " digits, or declare the column as STRING to keep them"
)
KEY_DIFFERS = (
    "key differs from the value's {0}, so its tombstone would miss the row; if the message's key is not the row's key,"
    " set the decode option key.identifies.row to false"
)
ENCODED_KEY_PROBLEM = "key is not plain text; set the decode option key to its format, such as json"
# A double keeps every number of up to this many digits.
EXACT_DIGITS = 15
# The digits of a second that follow the sixth, if any of them is not zero.
NANOSECONDS = re.compile(r"(?<=:\d\d\.\d{6})0*[1-9]\d*")
ZONE_NAME = re.compile(r".*:[\d.]+ ?[A-Za-z][\w/]+\s*")
# Offsets that Spark rejects, such as +130.
LOOSE_OFFSET = re.compile(r"(.*:[\d.]+) ?(?:UTC|GMT|UT)?([+-])(0?\d|1[0-8]):?([0-5]\d)(?::?([0-5]\d))?")
ZERO_DATE = re.compile(r"0000-00-00(?:[ T]00:00:00(?:\.0*)?Z?)?")


class InvalidMessage(Exception):
    """A message cannot be decoded. The text becomes the problem of its record."""


class MismatchedValue(InvalidMessage):
    """A value does not convert to its column's type."""


class MismatchedFields(InvalidMessage):
    """A message has a field that the topic lacks, or lacks its key."""


class UnavailableValue(InvalidMessage):
    """A column holds a placeholder instead of its unchanged value."""

    def __init__(self, message: str, path: str) -> None:
        super().__init__(message)
        self.path = path


class MessageConverters(Converters):
    """Converts plain JSON, and raises `InvalidMessage`.

    Args:
        warn: Called with a warning about the message that is being converted.
    """

    def __init__(self, options: DecodeOptions, warn: Callable[[str], None]) -> None:
        self.options = options
        self.warn = warn
        self.truncates = options.settings.get(NANOSECOND_OPTION) == "truncate"

    def explain(self, field: Field, value: Any, error: Exception) -> Exception:
        """Quote the value, with the reason if there is one."""
        reason = f": {error}" if isinstance(error, Mismatch) and error.args else ""
        expected = field.data_type.simpleString()
        return MismatchedValue(f"{field.path} should be {expected} but is {format_json(value)[:60]}{reason}")

    def check_unknown(self, field: Field, unknown: dict[str, Any]) -> None:
        """Follow ``unknown.columns``, but not in a key: dropping part of one would merge distinct rows."""
        in_value = field.path.startswith("value")
        if not (in_value and self.options.ignore_unknown):
            remedy = self.options.unknown_remedy if in_value else ""
            raise MismatchedFields(f"{field.path} has an unknown field {min(unknown)}{remedy}")

    def note_quoted_number(self, field: Field, text: str) -> None:
        """Warn about leading zeros."""
        if "00" <= text < "0:":
            self.warn(LEADING_ZEROS_WARNING.format(field.column, field.data_type.simpleString().upper()))

    def build_decimal(self, field: Field) -> Converter:
        """Also accept a decimal that states its own scale, as Kafka Connect pipelines write it."""
        convert = super().build_decimal(field)
        return lambda value: convert(decode_decimal(value, 0) if type(value) is dict else value)

    def build_time(self, field: Field) -> Converter:
        """Also accept the Z that many producers append to dates and times without a zone."""
        convert = super().build_time(field)
        type_name = field.data_type.simpleString()

        def convert_time(value: Any) -> Any:
            try:
                return convert(value)
            except Mismatch:
                if type(value) is not str:
                    raise
            return self._parse_unusual_time(value.strip(), type_name)

        return convert_time

    def _parse_unusual_time(self, text: str, type_name: str) -> Any:
        if text in ("infinity", "-infinity"):
            raise Mismatch(OUT_OF_RANGE)
        if NANOSECONDS.search(text) and type_name != "date":
            if not self.truncates:
                raise Mismatch(TOO_PRECISE)
            text = NANOSECONDS.sub("", text)
        micros = parse_text(text.removesuffix("Z"), "timestamp" if type_name == "timestamp" else "timestamp_ntz")
        if micros is not None:
            return require(from_micros(micros, type_name))
        if type_name == "timestamp_ntz" and parse_text(text, "timestamp") is not None:
            raise Mismatch("it has a time zone; declare the column as TIMESTAMP")
        if type_name == "timestamp" and (match := LOOSE_OFFSET.fullmatch(text)):
            local, sign, hours, minutes, seconds = match.groups("0")
            offset = int(f"{sign}1") * (int(hours) * 3600 + int(minutes) * 60 + int(seconds))
            return require(parse_text(local, "timestamp_ntz")) - offset * 10**6
        if type_name == "timestamp" and ZONE_NAME.fullmatch(text):
            raise Mismatch(
                "its time zone is unknown or ambiguous; write an offset (+01:00) or a region (Europe/London)"
            )
        raise Mismatch


class ColumnConverters(MessageConverters):
    """Converts the columns of a database table, whose types have changed over time or have no JSON equivalent."""

    def build_boolean(self, field: Field) -> Converter:
        """Also accept 0 and 1, because MySQL's BOOLEAN is an alias of TINYINT(1)."""
        convert = super().build_boolean(field)
        return lambda value: value in (1, "1") if value in (0, 1, "0", "1") else convert(value)

    def build_float(self, field: Field) -> Converter:
        """Warn of a number that no double is printed as. Without a schema, a decimal column can look like DOUBLE."""
        convert = super().build_float(field)
        warning = (
            f"{field.path} has more digits than DOUBLE holds, and is rounded. If the source's column is a decimal,"
            " load it into a DECIMAL column."
        )

        def convert_double(value: Any) -> Any:
            number = convert(value)
            if type(value) in (int, Decimal) and len(str(value)) > EXACT_DIGITS:
                if value not in (Decimal(repr(number)), Decimal(f"{number:.17g}"), Decimal(number)):
                    self.warn(tag_hazard(DOUBTFUL_VALUE, warning))
            return number

        return convert_double if field.data_type.typeName() == "double" and not field.schema else convert

    def build_string(self, field: Field) -> Converter:
        """Write other values as JSON: a JSON column, or a number from before the column became text."""
        convert = super().build_string(field)
        return lambda value: convert(value if type(value) is str else format_text(value))

    def build_variant(self, field: Field) -> Converter:
        """Parse the text of a JSON column."""
        convert = super().build_variant(field)
        is_json = field.schema.get("name") == JSON_COLUMN
        return lambda value: parse_variant(value) if is_json and type(value) is str else convert(value)

    def build_time(self, field: Field) -> Converter:
        """Read MySQL's zero date, which stands for a missing date, as NULL."""
        convert = super().build_time(field)
        warning = f"The zero date 0000-00-00 in {field.path} became NULL. To keep it, declare the column as STRING."

        def convert_time(value: Any) -> Any:
            if type(value) is str and "-00" in value[4:10]:
                if ZERO_DATE.fullmatch(value):
                    self.warn(warning)
                    return None
                raise Mismatch("its month or day is zero; declare the column as STRING to keep it")
            return convert(value)

        return convert_time


class Base64Converters(ColumnConverters):
    """Converts the columns of a tool that writes bytes in base64."""

    def build_binary(self, field: Field) -> Converter:
        """Decode base64."""

        def convert(value: Any) -> bytes:
            if type(value) is not str or (data := decode_base64(value)) is None:
                raise Mismatch("it is not base64; declare the column as STRING to keep it")
            return data

        return convert


def decode_base64(text: str) -> bytes | None:
    """Decode base64, or return None if no encoder would have written this text."""
    try:
        data = binascii.a2b_base64(text)
    except ValueError:
        return None
    return data if binascii.b2a_base64(data, newline=False).decode() == text else None


def decode_decimal(value: Any, scale: int) -> Decimal:
    """Decode a JSON number, an unscaled integer in base64, or a variable-scale decimal."""
    if type(value) is str and (data := decode_base64(value)):
        return Decimal(f"{int.from_bytes(data, 'big', signed=True)}e{-scale}")
    if type(value) in (int, Decimal):
        return Decimal(value)
    if is_variable_decimal(value):
        return decode_decimal(value["value"], value["scale"])
    raise Mismatch


def is_variable_decimal(value: Any) -> bool:
    """Check whether a value has the shape of Debezium's ``VariableScaleDecimal``."""
    return type(value) is dict and {name: type(item) for name, item in value.items()} == {"scale": int, "value": str}


def format_text(value: Any) -> str:
    """Format a JSON value other than a string for a STRING column."""
    if type(value) is Decimal and abs(value.adjusted()) < 100:
        return format(value, "f")
    return format_json(value, ensure_ascii=False)
