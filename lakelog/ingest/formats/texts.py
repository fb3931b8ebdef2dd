"""Strict checks of strings as numbers and times. Spark's own casts silently truncate, complete or guess."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.records import LTZ

if TYPE_CHECKING:
    from pyspark.sql import Column, SparkSession

UTC_NAMES = ("UTC", "Etc/UTC", "Z", "GMT", "Etc/GMT", "+00:00")
DATE_PATTERN = r"\d{4}-\d{1,2}-\d{1,2}"
# Up to microseconds. Further digits must be zeros.
TIME_PATTERN = r"\d{1,2}:\d{1,2}(:\d{1,2}(\.\d{0,6}0*)?)?"
# Three-letter zones are ambiguous: Java reads BST as Dhaka, not London. IST, CST and AST also name several zones.
ABBREVIATION = r"(?!UTC|GMT)[A-Za-z]{3}\s*\z"
ZONE = rf" ?(Z|[+-]\d{{1,2}}(:?\d{{2}}(:?\d{{2}})?)?|(?!{ABBREVIATION})[A-Za-z][A-Za-z0-9_+/:-]*)"
DATETIME_PATTERNS = {
    "date": rf"\A\s*{DATE_PATTERN}([ T]00:00(:00(\.0*)?)?)?\s*\z",
    "timestamp": rf"\A\s*{DATE_PATTERN}([ T]{TIME_PATTERN}({ZONE})?)?\s*\z",
    "timestamp_ntz": rf"\A\s*{DATE_PATTERN}([ T]{TIME_PATTERN})?\s*\z",
}
AMBIGUOUS_ZONE_HINT = ": three-letter time zones are ambiguous, use an offset (+01:00) or a region (Europe/London)"
NUMBER = r"(?i)\A\s*[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?\s*\z"
NON_FINITE = r"(?i)\A\s*(nan|[+-]?inf(inity)?)\s*\z"


def matches_type(text: Column, type_name: str) -> Column:
    """Test whether a string is exactly a date, timestamp or decimal of the given type. True for other types."""
    from pyspark.sql import functions as F

    if type_name.startswith("decimal"):
        return text.rlike(NUMBER)
    return text.rlike(DATETIME_PATTERNS[type_name]) if type_name in DATETIME_PATTERNS else F.lit(True)


def exceeds_scale(text: Column, scale: int) -> Column:
    """Test whether a DECIMAL of this scale would round a numeric string. Trailing zeros do not count."""
    from pyspark.sql import functions as F

    mantissa = F.regexp_replace(text, "(?i)e.*", "")
    digits = F.regexp_replace(mantissa, "[^0-9]", "")
    # An exponent that overflows INT fails the DECIMAL cast anyway.
    exponent = F.coalesce(F.regexp_extract(text, r"(?i)e([+-]?\d+)", 1).try_cast("int"), F.lit(0))
    zeros = F.length(F.regexp_extract(digits, "(0*)$", 1))
    places = F.length(F.regexp_extract(mantissa, r"\.(\d*)", 1)) - zeros - exponent.cast("bigint")
    return (zeros < F.length(digits)) & (places > scale)


def is_valid_float(text: Column, value: Column) -> Column:
    """Test whether a string cast to FLOAT or DOUBLE is a number within range, or a literal NaN or infinity."""
    return (text.rlike(NUMBER) & is_finite(value)) | text.rlike(NON_FINITE)


def is_finite(value: Column) -> Column:
    """Test whether a FLOAT or DOUBLE is neither NaN nor infinite."""
    from pyspark.sql import functions as F

    return ~F.isnan(value) & (F.abs(value) != F.lit(float("inf")))


def is_session_utc(spark: SparkSession) -> bool:
    """Return whether the session time zone is UTC. If it is not, parse timestamps with `parse_timestamp`."""
    return spark.conf.get("spark.sql.session.timeZone") in UTC_NAMES


def parse_timestamp(text: Column) -> Column:
    """Parse a TIMESTAMP, assuming UTC instead of the session time zone if it has no zone. NULL if it is invalid."""
    from pyspark.sql import functions as F

    day, clock = (
        F.trim(text).rlike(rf"\A{DATE_PATTERN}\z"),
        F.trim(text).rlike(rf"\A{DATE_PATTERN}[ T]{TIME_PATTERN}\z"),
    )
    zoned = (
        F.when(day, F.concat(F.trim(text), F.lit("T00:00:00Z")))
        .when(clock, F.concat(F.trim(text), F.lit("Z")))
        .otherwise(text)
    )
    return zoned.try_cast(LTZ)


def has_ambiguous_zone(text: Column) -> Column:
    """Test whether a timestamp string ends in an ambiguous three-letter time zone."""
    return text.rlike(rf"\A\s*{DATE_PATTERN}[ T]{TIME_PATTERN} ?{ABBREVIATION}")


def escape_invalid_utf8(text: Column) -> Column:
    """Return a string unchanged if it is valid UTF-8, otherwise its bytes as ``{"hex": "…"}``."""
    from pyspark.sql import functions as F

    as_hex = F.concat(F.lit('{"hex": "'), F.lower(F.hex(text)), F.lit('"}'))
    return F.when(F.is_valid_utf8(text), text).otherwise(as_hex)
