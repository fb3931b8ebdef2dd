"""Read text as a number. The result is NULL unless the text has exactly one lossless reading."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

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
# A negative number as (42.10), as 42.10-, or with the typographic minus sign. One of the groups is the number.
ACCOUNTING_SIGN = r"\(([^\x00]+)\)|([^\x00]*\d)[-\u2212]|\u2212([^\x00]+)"
# The currencies that lakelog recognizes by itself. Codes such as EUR could also start an identifier.
CURRENCY = r"(?:R|US|CA?|AU?|NZ|HK|MX)?\$|[\xa3\xa5\u20a0-\u20bf]"


class Separators(NamedTuple):
    """The decimal separator, the characters that group digits, and the pattern of a number that uses them."""

    point: str
    group: str
    pattern: str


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


def normalize_number(text: Column, formats: ValueFormats) -> Column:
    """Rewrite a number in its plain form, such as -1250.5. NULL if it does not have the stated separators."""
    for pattern, replacement in list_rewrites(formats).items():
        text = F.regexp_replace(text, pattern, replacement)
    if not has_separators(formats):
        return text
    separators = build_separators(formats)
    return F.when(text.rlike(separators.pattern), F.translate(text, separators.point + separators.group, "."))


def list_rewrites(formats: ValueFormats) -> dict[str, str]:
    """Return the patterns and replacements that drop the currency symbol, and then put the sign in front."""
    rewrites = {}
    if formats.currency_symbol:
        symbol = re.escape(formats.currency_symbol)
        space = r"[ \xa0\u202f]?"
        rewrites[rf"\A(?:([\s(+\u2212-]*){symbol}{space}(.+)|(.*\d[)-]?){space}{symbol}([\s)-]*))\z"] = "$1$2$3$4"
    if formats.accounting_signs:
        rewrites[rf"\A\s*+(?:{ACCOUNTING_SIGN})\s*\z"] = "-$1$2$3"
    return rewrites


def build_separators(formats: ValueFormats) -> Separators:
    """Describe the numbers that have the stated separators."""
    point = "," if formats.decimal_comma else "."
    group = formats.thousands_separator or ""
    # Spreadsheets write the typographic forms.
    group += {" ": "\u00a0\u202f", "'": "\u2019"}.get(group, "")
    grouped = rf"|[1-9]\d{{0,2}}([{group}]\d{{2,3}}){{0,20}}[{group}]\d{{3}}" if group else ""
    return Separators(point, group, rf"{NON_FINITE}|\A\s*+[+-]?(\d*{grouped})([{point}]\d*)?([eE][+-]?\d+)?\s*\z")
