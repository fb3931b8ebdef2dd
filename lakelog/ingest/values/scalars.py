"""Read text as a number or a time in Python, with the patterns that Spark uses in `numbers` and `times`.

Executors receive this module by value, so it imports only constants from the rest of lakelog.
"""

from __future__ import annotations

import datetime
import decimal
import math
import re
import struct
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

from lakelog.ingest.values.numbers import ABBREVIATED, FLOATS, NON_FINITE, NUMBER, ONE_OR_THOUSAND
from lakelog.ingest.values.times import DATETIME_PATTERNS, MONTH_TABLE, SPELLINGS
from lakelog.model.json_values import EPOCH

MICROS_PER_DAY = 86_400_000_000
MICROSECOND = datetime.timedelta(microseconds=1)
INTEGER_LIMITS = {"tinyint": 2**7, "smallint": 2**15, "int": 2**31, "bigint": 2**63}
BOOLEANS = dict.fromkeys(("t", "true", "y", "yes", "1"), True) | dict.fromkeys(("f", "false", "n", "no", "0"), False)
# The characters that Spark's casts trim.
PADDING = "".join(map(chr, [*range(33), 127]))
TIME_FIELDS = re.compile(r"(\d+)-(\d+)-(\d+)(?:[ T](\d+):(\d+)(?::(\d+)(?:\.(\d*))?)?)? ?(.*)")
OFFSET = re.compile(r"(?:UTC?|GMT)?([+-])(\d\d?(?=:\d\d\Z|:\d\d:|\Z)|\d\d)(?:(:?)([0-5]\d)(?:\3([0-5]\d))?)?")
# A dict, because cloudpickle sends a function with `functools.cache` by name.
COMPILED: dict[str, re.Pattern[str]] = {}


def compile_java(pattern: str) -> re.Pattern[str]:
    """Compile a regular expression that is written for Spark."""
    if pattern not in COMPILED:
        python = re.sub(r"\\k<(\w+)>", r"(?P=\1)", re.sub(r"\(\?<(?=\w)", "(?P<", pattern))
        COMPILED[pattern] = re.compile(python.replace(r"\z", r"\Z"), re.ASCII)
    return COMPILED[pattern]


def parse_text(text: str, type_name: str, *, typed: bool = False) -> Any:
    """Parse text, or return None unless it has one lossless reading. ``typed`` text was printed from a number."""
    if type_name in DATETIME_PATTERNS:
        return _parse_time(text, type_name)
    trimmed = text.strip(PADDING)
    is_number = compile_java(NUMBER).match(text)
    if type_name == "boolean":
        return BOOLEANS.get(trimmed.lower())
    if type_name in FLOATS:
        if compile_java(NON_FINITE).match(text):
            return float(text)
        return to_finite(float(text), type_name) if is_number else None
    if type_name not in INTEGER_LIMITS:
        precision, scale = type_name.removeprefix("decimal").strip("()").split(",")
        return _parse_decimal(text, int(precision), int(scale)) if is_number else None
    ambiguous = ABBREVIATED if typed else f"{ABBREVIATED}|{ONE_OR_THOUSAND}"
    if not (is_number or re.fullmatch("[+-]?[0-9]+", trimmed)) or compile_java(ambiguous).fullmatch(trimmed):
        return None
    number = _parse_decimal(trimmed, 38, 0)
    return None if number is None else to_integer(int(number), type_name)


def to_integer(number: int, type_name: str) -> int | None:
    """Return an integer if it fits the type."""
    return number if -INTEGER_LIMITS[type_name] <= number < INTEGER_LIMITS[type_name] else None


def to_finite(number: float, type_name: str) -> float | None:
    """Round a number to a FLOAT or DOUBLE, or return None if it is beyond that range."""
    rounded = round_to_float(number) if type_name == "float" else number
    return rounded if math.isfinite(rounded) else None


def round_to_float(number: float) -> float:
    """Round to single precision. A number beyond its range becomes infinite."""
    try:
        return float(struct.unpack("<f", struct.pack("<f", number))[0])
    except OverflowError:
        return math.copysign(math.inf, number)


def build_exact_context(precision: int) -> decimal.Context:
    """Return a context whose ``quantize`` raises `decimal.Inexact` to round, and `decimal.InvalidOperation` to grow."""
    return decimal.Context(precision, traps=[decimal.Inexact, decimal.InvalidOperation])


def _parse_decimal(text: str, precision: int, scale: int) -> Decimal | None:
    try:
        fitted = build_exact_context(precision).quantize(Decimal(text), Decimal(f"1e-{scale}"))
    except ArithmeticError:
        return None
    return fitted or fitted.copy_abs()


def _parse_time(text: str, type_name: str) -> int | None:
    iso = compile_java(DATETIME_PATTERNS[type_name])
    match = iso.match(text) or iso.match(_rewrite_as_iso(text))
    parts = match and TIME_FIELDS.fullmatch(match[1])
    if not parts:
        return None
    *fields, fraction, zone = parts.groups("0")
    year, month, day, hour, minute, second = map(int, fields)
    try:
        time = datetime.datetime(
            year, month, day, hour, minute, second, int(fraction[:6].ljust(6, "0")), _parse_zone(zone)
        )
    except (ValueError, KeyError, OSError):
        return None
    return from_micros((time - EPOCH) // MICROSECOND, type_name)


def from_micros(micros: int, type_name: str) -> int | None:
    """Convert microseconds to a date or timestamp. Return None for a date with a time of day."""
    if type_name != "date":
        return micros
    return None if micros % MICROS_PER_DAY else micros // MICROS_PER_DAY


def _parse_zone(zone: str) -> datetime.tzinfo:
    if zone in ("", "Z", "UT", "UTC", "GMT"):
        return datetime.UTC
    if not (match := OFFSET.fullmatch(zone)):
        return ZoneInfo(zone)
    offset = datetime.timedelta(hours=int(match[2]), minutes=int(match[4] or 0), seconds=int(match[5] or 0))
    if offset > datetime.timedelta(hours=18):
        raise ValueError(zone)
    return datetime.timezone(offset if match[1] == "+" else -offset)


def _rewrite_as_iso(text: str) -> str:
    for index, spelling in enumerate(SPELLINGS):
        if match := compile_java(rf"(?i)\s*(?:{spelling})(?!\d)").match(text + MONTH_TABLE):
            return "-".join(match[f"{part}{index}"] for part in "ymd") + text[match.end() :]
    return text
