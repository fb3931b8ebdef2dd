"""Read text as a number. The result is NULL unless the text has exactly one lossless reading."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.ingest.options import ValueFormats
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

INTEGERS = ("tinyint", "smallint", "int", "bigint")
FLOATS = ("float", "double")
NUMBER = r"(?i)\A\s*[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?\s*\z"
NON_FINITE = r"(?i)\A\s*(nan|[+-]?inf(inity)?)\s*\z"
# For an integer, 1.000 is either one or a thousand.
ONE_OR_THOUSAND = r"[+-]?[1-9]\d{0,2}\.000"
# Spreadsheets save integers of 12 or more digits rounded, as in 1.23457E+11.
ABBREVIATED = r"[+-]?\d(\.\d+)?[eE]\+1[1-9]"


def parse_integer(text: Column, type_name: str, *, ambiguous: str) -> Column:
    """Parse an integer, also from ``3.0`` or ``3e2``, unless the text matches the pattern ``ambiguous``."""
    number = text.try_cast("decimal(38,0)")
    is_exact = text.rlike(rf"\A(?!\s*({ambiguous})\s*\z){NUMBER}") & has_same_digits(text, number)
    return F.when(~text.rlike("[.eE]"), text.try_cast(type_name)).when(is_exact, number.try_cast(type_name))


def parse_decimal(text: Column, precision: int, scale: int) -> Column:
    """Parse a decimal without rounding it."""
    number = text.try_cast(f"decimal({precision},{scale})")
    is_plain = text.rlike(rf"\A-?\d+(\.\d{{0,{scale}}})?\z")
    return F.when(is_plain | (text.rlike(NUMBER) & has_same_digits(text, number)), number)


def parse_float(text: Column, type_name: str) -> Column:
    """Parse a FLOAT or DOUBLE within its range, or a literal NaN or infinity."""
    number = text.try_cast(type_name)
    return F.when((text.rlike(NUMBER) & is_finite(number)) | text.rlike(NON_FINITE), number)


def is_finite(value: Column) -> Column:
    """Test whether a FLOAT or DOUBLE is neither infinite nor NaN, which Spark orders above infinity."""
    return F.abs(value) < float("inf")


def has_same_digits(text: Column, number: Column) -> Column:
    """Test whether a number has the significant digits of the text it was cast from, and so was not rounded."""
    insignificant = r"\A[^1-9eE]+|(?<=[1-9])[0.\s]*+([eE].*)?\z|[eE].*|\D"
    return F.regexp_replace(text, insignificant, "") == F.regexp_replace(number.cast("string"), insignificant, "")


def has_separators(formats: ValueFormats) -> bool:
    """Return whether the user has stated how numbers are written."""
    return formats.decimal_comma or formats.thousands_separator is not None


def normalize_separators(text: Column, formats: ValueFormats) -> Column:
    """Rewrite a number with a decimal point and without grouping. NULL if it does not follow the stated format."""
    if not has_separators(formats):
        return text
    point = "," if formats.decimal_comma else "."
    group = formats.thousands_separator or ""
    # Spreadsheets write the typographic forms.
    group += {" ": "\u00a0\u202f", "'": "\u2019"}.get(group, "")
    grouped = rf"|[1-9]\d{{0,2}}([{group}]\d{{2,3}}){{0,20}}[{group}]\d{{3}}" if group else ""
    pattern = rf"\A\s*+[+-]?(\d*{grouped})([{point}]\d*)?([eE][+-]?\d+)?\s*\z|{NON_FINITE}"
    return F.when(text.rlike(pattern), F.translate(text, point + group, "."))
