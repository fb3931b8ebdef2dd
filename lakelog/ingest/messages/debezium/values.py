"""Unwrap Debezium's encodings of column values, for the converters in `messages.values`. Runs on executors."""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
import re
import uuid
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any

from lakelog.ingest.messages.debezium.options import DebeziumOptions
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.values import (
    OUT_OF_RANGE,
    TOO_PRECISE,
    ColumnConverters,
    UnavailableValue,
    decode_base64,
    decode_decimal,
    format_text,
)
from lakelog.ingest.values.converter import LOCAL_EPOCH, Converter, Converters, Field, Mismatch, Schema
from lakelog.ingest.values.scalars import INTEGER_LIMITS, MICROS_PER_DAY, MICROSECOND, build_exact_context
from lakelog.model.changes import UNAVAILABLE_REMEDY
from lakelog.model.input_settings import DOUBTFUL_VALUE, tag_hazard

DECIMAL = "org.apache.kafka.connect.data.Decimal"
VARIABLE_DECIMAL = "io.debezium.data.VariableScaleDecimal"
DATES = ("io.debezium.time.Date", "org.apache.kafka.connect.data.Date")
# Nanoseconds per unit, by logical type.
TIME_UNITS = {
    "org.apache.kafka.connect.data.Time": 1_000_000,
    "io.debezium.time.Time": 1_000_000,
    "io.debezium.time.MicroTime": 1000,
    "io.debezium.time.NanoTime": 1,
}
TIMESTAMP_UNITS = {f"{name}stamp": unit for name, unit in TIME_UNITS.items()}
# How the PostgreSQL connector writes infinite timestamps.
INFINITIES = {
    9223372036825200000: "infinity",
    2**63 - 1: "infinity",
    -9223372036832400000: "-infinity",
    -(2**63): "-infinity",
}
# The years 1 to 9999, in days and in microseconds since the epoch.
MIN_DAY = -719162
MAX_DAY = 2932896
MIN_MICROS = MIN_DAY * MICROS_PER_DAY
MAX_MICROS = (MAX_DAY + 1) * MICROS_PER_DAY - 1

NUMBER = re.compile(r"\s*[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?\s*", re.ASCII)
HEX = re.compile(r"(?:[0-9A-Fa-f]{2})+")
ISO_TIME = re.compile(r"\d\d:\d\d:\d\d(\.\d+)?Z")
ISO_MICROS = re.compile(r"\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):\d\d:\d\d\.\d{6}Z")


class DebeziumConverters(ColumnConverters):
    """Converts what Kafka Connect's JSON converter writes for Debezium, with or without schemas."""

    options: DebeziumOptions

    def __init__(self, options: DecodeOptions, warn: Callable[[str], None]) -> None:
        super().__init__(DebeziumOptions(*options), warn)
        self._placeholders = _spell_placeholder(self.options.placeholder)
        self._placeholder_array = [byte - 256 if byte > 127 else byte for byte in self.options.placeholder]

    def explain(self, field: Field, value: Any, error: Exception) -> Exception:
        """Return `UnavailableValue` for a placeholder."""
        if field.path == "value" and type(value) is str and value.startswith('{"_id"'):
            error = Mismatch("to read the fields of MongoDB documents, set decode to mongodb")
        if not self._is_placeholder(value):
            return super().explain(field, value, error)
        return UnavailableValue(
            f"{field.path} holds Debezium's placeholder for an unchanged large value"
            f" ({self.options.placeholder.decode(errors='replace')}); {UNAVAILABLE_REMEDY}",
            field.path,
        )

    def _is_placeholder(self, value: Any) -> bool:
        if type(value) is str:
            return value in self._placeholders
        if type(value) in (list, dict) and len(value) == 1 and self._is_placeholder(next(iter(value))):
            return True
        return bool(value == self._placeholder_array)

    def _reject_placeholder(self, convert: Converter) -> Converter:
        def convert_available(value: Any) -> Any:
            if self._is_placeholder(value):
                raise Mismatch
            return convert(value)

        return convert_available

    def build_array(self, field: Field) -> Converter:
        """Reject the placeholder."""
        return self._reject_placeholder(super().build_array(field))

    def build_map(self, field: Field) -> Converter:
        """Reject the placeholder."""
        return self._reject_placeholder(super().build_map(field))

    def build_variant(self, field: Field) -> Converter:
        """Reject the placeholder."""
        return self._reject_placeholder(super().build_variant(field))

    def build_integer(self, field: Field) -> Converter:
        """Decode a decimal column."""
        convert = super().build_integer(field)
        if field.schema and field.schema.get("name") not in (DECIMAL, VARIABLE_DECIMAL):
            return convert
        unwrap = self._build_number(field)
        limit = INTEGER_LIMITS[field.data_type.simpleString()]
        return lambda value: value if type(value) is int and -limit <= value < limit else convert(unwrap(value))

    def build_float(self, field: Field) -> Converter:
        """Decode a decimal column."""
        convert = Converters.build_float(self, field)
        unwrap = self._build_number(field)
        return lambda value: convert(value if type(value) is Decimal else unwrap(value))

    def _build_number(self, field: Field) -> Converter:
        """Decode a decimal for a type that has no scale, so that only the schema can supply one."""
        is_decimal = field.schema.get("name") in (DECIMAL, VARIABLE_DECIMAL)
        scale = read_scale(field.schema)
        mode = "string" if field.schema else self.options.settings.get("decimal.handling.mode", "precise")

        def unwrap(value: Any) -> Any:
            if is_decimal:
                return decode_decimal(value, scale)
            if type(value) is str and mode == "precise" and value != "Infinity" and decode_base64(value):
                raise Mismatch(
                    "it may be a decimal in base64; declare the column as DECIMAL, or set the decode option"
                    " decimal.handling.mode to string if the connector sends numbers as text"
                )
            return value

        return unwrap

    def build_decimal(self, field: Field) -> Converter:
        """Decode base64. Without a schema, its scale is that of the declared type."""
        convert = Converters.build_decimal(self, field)
        mode = self.options.settings.get("decimal.handling.mode")
        scale = field.data_type.scale
        if field.schema:
            mode = "precise" if field.schema.get("name") == DECIMAL else "string"
            scale = read_scale(field.schema)
        ambiguous = (
            f"{field.path} has text that is valid both as a number and as base64, and is read as a number. Set the"
            " decode option decimal.handling.mode to the connector's value: precise (Debezium's default) or string."
        )

        # An unscaled integer that is within the precision needs no further check, if the scales are the same.
        limit = 10**field.data_type.precision if scale == field.data_type.scale else 0
        rescale = build_exact_context(field.data_type.precision).scaleb
        exponent = Decimal(-scale)

        def convert_decimal(value: Any) -> Any:
            if mode == "precise" and type(value) is str and (data := decode_base64(value)):
                if -limit < (unscaled := int.from_bytes(data, "big", signed=True)) < limit:
                    return rescale(unscaled, exponent)
            if type(value) is not str or mode == "precise":
                return convert(decode_decimal(value, scale))
            if mode is not None:
                return convert(value)
            is_number = NUMBER.fullmatch(value)
            if is_number and decode_base64(value):
                self.warn(tag_hazard(DOUBTFUL_VALUE, ambiguous))
            number = value if is_number else decode_decimal(value, scale)
            try:
                return convert(number)
            except Mismatch as error:
                raise Mismatch(f"{error}; check the decode option decimal.handling.mode") from None

        return convert_decimal

    def build_string(self, field: Field) -> Converter:
        """Format encoded decimals, dates and times."""
        convert = super().build_string(field)
        logical_type = field.schema.get("name")
        placeholders = self._placeholders
        if logical_type in (DECIMAL, VARIABLE_DECIMAL):
            scale = read_scale(field.schema)
            return self._reject_placeholder(lambda value: format(decode_decimal(value, scale), "f"))
        mode = self.options.settings.get("time.precision.mode")
        is_time = logical_type == "io.debezium.time.IsoTime"
        may_be_time = is_time or (not field.schema and mode in (None, "isostring"))

        def convert_string(value: Any) -> Any:
            if type(value) is not str:
                return self._format_other(field, value)
            if value in placeholders:
                raise Mismatch
            if not value.isascii():
                return convert(value)
            if may_be_time and value[-1:] == "Z" and ISO_TIME.fullmatch(value):
                # In isostring mode, Debezium appends Z to times that have no zone.
                if is_time or mode:
                    return value[:-1]
                self.warn(
                    f"{field.path} has times that end in Z, which was kept. Set the decode option time.precision.mode"
                    " to the connector's value: isostring removes it, and adaptive (Debezium's default) keeps it."
                )
            return value

        return convert_string

    def _format_other(self, field: Field, value: Any) -> str:
        """Format a number or boolean for a STRING column. An integer may stand for a date, time or timestamp."""
        if type(value) in (bool, Decimal):
            return format_text(value)
        if type(value) is not int:
            raise Mismatch
        logical_type = field.schema.get("name", "")
        if logical_type in DATES:
            return _format_date(value)
        if logical_type in TIMESTAMP_UNITS:
            days, nanos = divmod(value * TIMESTAMP_UNITS[logical_type], 86_400 * 10**9)
            return INFINITIES.get(value) or f"{_format_date(days)}T{_format_time(nanos)}"
        if logical_type not in TIME_UNITS:
            if field.schema or self.options.settings.get(f"time.unit.{field.column}") == "none":
                return str(value)
        unit = TIME_UNITS.get(logical_type) or self.options.find_time_unit(field.column, time_of_day=True)
        if unit is None:
            raise Mismatch(
                f"if it is a number, set the decode option time.unit.{field.column} to none; if it is a time of day,"
                f" {_advise_time_unit(field)}"
            )
        if abs(value * unit) >= 839 * 3600 * 10**9:  # MySQL's TIME ends at 838:59:59.
            raise Mismatch("it is too large for a time of day")
        return _format_time(value * unit)

    def build_binary(self, field: Field) -> Converter:
        """Decode text as ``binary.handling.mode`` says."""
        convert = super().build_binary(field)
        is_bytes = field.schema.get("type") == "bytes"
        mode = "bytes" if is_bytes else self.options.settings.get("binary.handling.mode")
        advice = "Set the decode option binary.handling.mode to the connector's value (Debezium's default is bytes)."

        def decode_unspecified(text: str) -> bytes:
            # A schema of type string rules out the default mode, but not base64, hex or a text column.
            data = None if field.schema else decode_base64(text)
            if text and (data is None or HEX.fullmatch(text)):
                reading = "UTF-8 text" if data is None else "base64"
                doubt = f"{field.path} has an ambiguous encoding and is read as {reading}. {advice}"
                self.warn(tag_hazard(DOUBTFUL_VALUE, doubt))
            return text.encode() if data is None else data

        def convert_binary(value: Any) -> Any:
            if type(value) is not str:
                return convert(value)
            if value in self._placeholders:
                raise Mismatch
            if mode is None:
                return decode_unspecified(value)
            try:
                if mode == "hex":
                    return binascii.unhexlify(value)
                return base64.b64decode(value, b"-_" if mode == "base64-url-safe" else None, validate=True)
            except ValueError:
                raise Mismatch(f"it does not match binary.handling.mode={mode}") from None

        return convert_binary

    def build_time(self, field: Field) -> Converter:
        """Read an integer as days, or in the unit that the schema or the options give."""
        convert = super().build_time(field)
        logical_type = field.schema.get("name")
        if field.data_type.typeName() == "date":
            counts_days = logical_type in DATES or not field.schema

            def convert_date(value: Any) -> Any:
                if type(value) is not int:
                    return convert(value)
                if not counts_days:
                    raise Mismatch
                if not MIN_DAY <= value <= MAX_DAY:
                    raise Mismatch(OUT_OF_RANGE)
                return value

            return convert_date
        unit = TIMESTAMP_UNITS.get(logical_type or "") or self.options.find_time_unit(field.column)
        is_count = logical_type is None or logical_type in TIMESTAMP_UNITS

        def convert_timestamp(value: Any) -> Any:
            if type(value) is not int:
                # How Debezium spells instants, and in isostring mode also timestamps without a zone.
                if type(value) is str and ISO_MICROS.fullmatch(value):
                    return (datetime.fromisoformat(value[:-1]) - LOCAL_EPOCH) // MICROSECOND
                return convert(value)
            if not is_count:
                raise Mismatch
            if unit is None:
                raise Mismatch(f"the message does not specify the unit; {_advise_time_unit(field)}")
            micros, nanos = divmod(value * unit, 1000)
            if not MIN_MICROS <= micros <= MAX_MICROS or value in INFINITIES:
                raise Mismatch(OUT_OF_RANGE)
            if nanos and not self.truncates:
                raise Mismatch(TOO_PRECISE)
            return micros

        return convert_timestamp


def read_scale(schema: Schema) -> int:
    """Return the scale of a Connect decimal."""
    return int(schema.get("parameters", {}).get("scale", 0))


def _spell_placeholder(data: bytes) -> frozenset[str]:
    """Return the placeholder as it appears in text, binary, hstore and UUID array columns."""
    text = data.decode(errors="replace")
    return frozenset(
        (
            text,
            data.hex(),
            base64.b64encode(data).decode(),
            base64.urlsafe_b64encode(data).decode(),
            json.dumps({text: text}, separators=(",", ":"), ensure_ascii=False),
            str(uuid.UUID(bytes=hashlib.md5(data, usedforsecurity=False).digest(), version=3)),
        )
    )


def _advise_time_unit(field: Field) -> str:
    return (
        f"set the decode option time.unit.{field.column} to ms, us or ns (by default Debezium sends ms for a column"
        " with up to 3 fractional digits and us for up to 6), or set time.precision.mode if the connector does"
    )


def _format_date(days: int) -> str:
    # The calendar repeats every 400 years, which extends it beyond the range of `date`.
    cycles, days = divmod(days, 146_097)
    day = date(1970, 1, 1) + timedelta(days)
    return f"{day.year + 400 * cycles:04}-{day:%m-%d}"


def _format_time(nanos: int) -> str:
    seconds, fraction = divmod(abs(nanos), 10**9)
    clock = f"{'-' if nanos < 0 else ''}{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
    return f"{clock}.{fraction:09}".rstrip("0") if fraction else clock
