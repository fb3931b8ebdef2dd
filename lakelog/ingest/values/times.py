"""Read text as a date or timestamp. The result is NULL unless the text has exactly one lossless reading."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.options import ValueFormats, format_option
from lakelog.ingest.values.numbers import parse_decimal
from lakelog.model.records import LTZ, MAX_TIMESTAMP_MS, MIN_TIMESTAMP_MS
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

DATE_PATTERN = r"\d{4}-\d{1,2}-\d{1,2}"
# Up to microseconds. Further digits must be zeros.
SECONDS = r":\d{1,2}(\.\d{0,6}0*)?"
TIME_PATTERN = rf"\d{{1,2}}:\d{{1,2}}({SECONDS})?"
NANOSECONDS = r"\d[.,]\d{6}0*[1-9]"
# Three-letter zones are ambiguous: Java reads BST as Dhaka, not London. IST, CST and AST also name several zones.
ABBREVIATION = r"(?!UTC|GMT)[A-Za-z]{3}"
ZONE = rf" ?(Z|[+-]\d{{1,2}}(:?\d{{2}}(:?\d{{2}})?)?|(?!{ABBREVIATION}\s*\z)[A-Za-z][A-Za-z0-9_+/:-]*)"
# ISO 8601 by type. The first group is the text without surrounding white space.
DATETIME_PATTERNS = {
    "date": rf"\A\s*({DATE_PATTERN}([ T]0?0:00(:00(\.0*)?)?Z?)?)\s*\z",
    "timestamp": rf"\A\s*({DATE_PATTERN}([ T]{TIME_PATTERN}({ZONE})?)?)\s*\z",
    "timestamp_ntz": rf"\A\s*({DATE_PATTERN}([ T]{TIME_PATTERN})?)\s*\z",
}
WITH_SECONDS = rf"\A{DATE_PATTERN}[ T]\d{{1,2}}:\d{{1,2}}{SECONDS}"
MONTHS = "january february march april may june july august september october november december"
MONTH_TABLE = "".join(f" {name}={number}" for number, name in enumerate(MONTHS.split(), 1))
# The other unambiguous spellings of a date. Day and month around a slash or hyphen could be in either order.
SPELLINGS = (
    r"(?<y0>\d{4})/(?<m0>\d\d?)/(?<d0>\d\d?)",
    r"(?<y1>(?:19|20)\d\d)(?<dot>\.?)(?<m1>\d\d)\k<dot>(?<d1>\d\d)",
    r"(?<d2>\d\d?)\.(?<m2>\d\d?)\.(?<y2>\d{4})",
    r"(?<d3>\d\d?)[ -](?<n3>[a-z]{3,9})(?=.* \k<n3>[a-z]*=(?<m3>\d+))[ -](?<y3>\d{4})",
    r"(?<n4>[a-z]{3,9})(?=.* \k<n4>[a-z]*=(?<m4>\d+)) (?<d4>\d\d?),? (?<y4>\d{4})",
)
# The formats that count from 1970, with the decimal places of a microsecond.
EPOCH_SCALES = {"epoch_seconds": 6, "epoch_millis": 3, "epoch_micros": 0}
# JSON integers of this magnitude can only be milliseconds: as seconds they are after the year 9999, and as
# microseconds within four months of 1970-01-01.
EVIDENT_MILLIS = (MAX_TIMESTAMP_MS // 1000 + 1, 10**13)
OPTIONAL_CLOCK = "[ H:mm[:ss[.SSSSSS]]]"
PATTERN_FIELD = re.compile(r"yy|yyyy|M{1,4}|dd?|DDD|HH?|hh?|mm?|ss?|S{1,9}|a|VV|O|X{1,5}|x{1,5}|Z{1,3}")


def parse_time(text: Column, type_name: str, formats: ValueFormats) -> Column:
    """Parse a ``date``, ``timestamp`` or ``timestamp_ntz``. A stated format replaces all spellings but ISO 8601."""
    patterns = choose_patterns(type_name, formats)
    if not patterns:
        return _parse_iso(text, type_name, fallback=_rewrite_as_iso(text))
    readings = [_parse_stated(text, type_name, pattern) for pattern in patterns]
    stated = readings[0]
    if len(readings) > 1:
        # d/M/yyyy and M/d/yyyy both read 2/4/2026. The lambda evaluates the readings once.
        distinct = F.array_distinct(F.array_compact(F.array(*readings)))
        stated = F.transform(F.array(distinct), lambda found: F.when(F.size(found) == 1, F.get(found, 0)))[0]
    return stated if resembles_iso(patterns) else F.coalesce(stated, _parse_iso(text, type_name, fallback=text))


def resembles_iso(patterns: Sequence[str]) -> bool:
    """Return whether a pattern gives ISO 8601 dates another meaning."""
    return any(pattern.startswith("yyyy-d") for pattern in patterns)


def _parse_stated(text: Column, type_name: str, pattern: str) -> Column:
    if pattern in EPOCH_SCALES:
        scale = EPOCH_SCALES[pattern]
        return convert_micros((parse_decimal(text, 18, scale) * 10**scale).cast("bigint"), type_name)
    return _parse_pattern(text, type_name, allow_midnight(pattern, type_name))


def allow_midnight(pattern: str, type_name: str) -> str:
    """Extend the pattern of a date, which may be written as midnight, as in ISO 8601."""
    return pattern + OPTIONAL_CLOCK if type_name == "date" and "H" not in pattern.upper() else pattern


def choose_patterns(type_name: str, formats: ValueFormats) -> list[str]:
    """Return the stated formats of a type. Each option stands in for the other, so both order day and month alike.

    Raises:
        InvalidRequest: A pattern is invalid, or would make Spark guess.
    """
    dates = _validate_patterns("date_format", formats)
    timestamps = _validate_patterns("timestamp_format", formats)
    if type_name == "date":
        return dates or timestamps
    return timestamps or [date if date in EPOCH_SCALES else date + OPTIONAL_CLOCK for date in dates]


def _validate_patterns(option: str, formats: ValueFormats) -> list[str]:
    patterns = formats.list_patterns(option)
    for pattern in patterns:
        if pattern not in EPOCH_SCALES and (reason := _find_pattern_problem(pattern)):
            raise InvalidRequest(
                f"{format_option(option, pattern)}: {reason}.",
                effect=NOTHING_WRITTEN,
                fix="Use a Spark datetime pattern such as 'dd/MM/yyyy' or 'M/d/yyyy h:mm a', or one of"
                f" {', '.join(EPOCH_SCALES)}.",
            )
    return patterns


def _strip_literals(pattern: str) -> str:
    return re.sub("'[^']*'", " ", pattern)


def _has_zone(pattern: str) -> bool:
    return re.search("[VOXxZ]", _strip_literals(pattern)) is not None


def _find_pattern_problem(pattern: str) -> str | None:
    fields = _strip_literals(pattern)
    depth = 0
    for match in re.finditer(r"([A-Za-z])\1*|[%#{}'\[\]]", fields):
        token = match[0]
        depth += (token == "[") - (token == "]")
        if depth < 0 or not (token in "[]" or PATTERN_FIELD.fullmatch(token)):
            return f"{token} is not supported"
        if depth and token[0] in "yMdDVOXxZ":
            return f"{token} cannot be optional"
    if not ({"y", "M", "d"} <= set(fields) or {"y", "D"} <= set(fields)):
        return "it needs a year (yyyy), a month (MM) and a day (dd)"
    if ("h" in fields) != ("a" in fields):
        return "hours are HH, or hh together with a for AM and PM"
    return None


def _parse_pattern(text: Column, type_name: str, pattern: str) -> Column:
    text = F.trim(text)
    layout = F.lit(pattern)
    matches = F.try_to_timestamp(text, layout).isNotNull()
    if "S" * 7 in pattern:
        matches &= ~text.rlike(NANOSECONDS)
    if not _has_zone(pattern):
        local = F.when(matches, F.to_timestamp_ntz(text, layout)).cast("string")
        return _parse_iso(local, type_name, fallback=None)
    if type_name == "timestamp":
        return F.when(matches, F.to_timestamp_ltz(text, layout))
    return F.lit(None).cast(type_name)


def _parse_iso(text: Column, type_name: str, *, fallback: Column | None) -> Column:
    """Parse ISO 8601, in UTC unless it has a zone. ``fallback`` is evaluated only if ``text`` has no usual form."""
    pattern = DATETIME_PATTERNS[type_name]
    other = None if fallback is None else F.regexp_extract(fallback, pattern, 1)
    if type_name != "timestamp":
        return F.when(text.rlike(pattern), text).otherwise(other).try_cast(type_name)
    if other is not None:
        # Spark accepts a zone only after the seconds.
        other = F.regexp_replace(other, rf"\A{DATE_PATTERN}\z", "$0 00:00")
        other = F.regexp_replace(other, rf"\A{DATE_PATTERN}[ T]\d+:\d++(?!:)", "$0:00")
        other = F.regexp_replace(other, rf"{WITH_SECONDS}\z", "$0Z")
    usual = F.when(text.rlike(rf"{WITH_SECONDS}\z"), F.concat(text, F.lit("Z")))
    return usual.when(text.rlike(rf"{WITH_SECONDS}{ZONE}\z"), text).otherwise(other).try_cast(LTZ)


def _rewrite_as_iso(text: Column) -> Column:
    """Rewrite a leading date in one of `SPELLINGS`. Other text is unchanged.

    One replacement covers all spellings, which keeps the plan small: groups that did not match are empty, and a
    lookahead finds the number of a month in a table that is appended to the text for that purpose.
    """
    iso = "-".join("".join(f"${{{part}{index}}}" for index in range(len(SPELLINGS))) for part in "ymd")
    rewritten = F.regexp_replace(F.concat(text, F.lit(MONTH_TABLE)), rf"(?i)\A\s*(?:{'|'.join(SPELLINGS)})(?!\d)", iso)
    return F.replace(rewritten, F.lit(MONTH_TABLE))


def convert_micros(micros: Column, type_name: str) -> Column:
    """Convert microseconds since 1970 to a date or timestamp. NULL if out of range, or if a date has a time of day."""
    valid = micros.between(MIN_TIMESTAMP_MS * 1000, MAX_TIMESTAMP_MS * 1000 + 999)
    return F.when(valid, convert_valid_micros(micros, type_name))


def convert_valid_micros(micros: Column, type_name: str) -> Column:
    """Apply `convert_micros` to a number that is known to be within the years 1 to 9999."""
    if type_name == "date":
        day = 86_400_000_000
        return F.when(micros % day == 0, F.date_from_unix_date((micros / day).cast("int")))
    if type_name == "timestamp":
        return F.timestamp_micros(micros)
    return F.expr("TIMESTAMP_NTZ '1970-01-01 00:00:00'") + F.expr("INTERVAL '0.000001' SECOND") * micros
