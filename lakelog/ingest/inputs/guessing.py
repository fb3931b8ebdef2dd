"""Infer a column's type from values in memory, without Spark. The rules for text are those of `inference`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.ingest.inputs import inference
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values.scalars import INTEGER_LIMITS, compile_java, parse_text
from lakelog.model.proposals import is_money
from lakelog.model.widening import MAX_PRECISION, build_struct

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# Numbers with a varying count of decimal places above this are taken for printed doubles, unless they have more digits.
MAX_EXACT_PLACES = 8
DOUBLE_DIGITS = 17


def guess_type(name: str, values: Iterable[Any]) -> DataType:
    """Return the type for parsed JSON values, whose fractions are `Decimal`. It is VOID if all are null."""
    from pyspark.sql import types

    items = [value for value in values if value not in (None, {})]
    kinds = set(map(type, items))
    if kinds == {dict}:
        fields = dict.fromkeys(field for item in items for field in item)
        struct = build_struct({field: guess_type(field, (item.get(field) for item in items)) for field in fields})
        return types.BinaryType() if struct.simpleString() == "struct<hex:string>" else struct
    if kinds == {list}:
        return types.ArrayType(guess_type(name, (element for item in items for element in item)))
    if kinds == {str}:
        return _guess_time_type(set(items)) or types.StringType()
    if kinds == {bool}:
        return types.BooleanType()
    if not kinds:
        return types.NullType()
    return _guess_number_type(name, items) if kinds <= {int, float, Decimal} else types.VariantType()


def guess_text_type(name: str, values: Iterable[str | None], formats: ValueFormats) -> DataType:
    """Return the type for the fields of a CSV column. Date patterns are not applied."""
    from pyspark.sql.types import BooleanType

    texts = {text for text in values if text}
    if texts and texts <= set(inference.BOOLEANS):
        return BooleanType()
    numbers = [_parse_number(text, formats) for text in texts]
    return guess_type(name, texts if None in numbers else numbers)


def parse_fraction(text: str) -> Decimal | float:
    """Parse a number that is not an integer. Only one with an exponent is inexact."""
    return float(text) if "e" in text.lower() else Decimal(text)


def _parse_number(text: str, formats: ValueFormats) -> int | Decimal | float | None:
    if group := formats.thousands_separator:
        separators = f"[{group}\u00a0\u202f\u2019]"
        text = re.sub(rf"^-?[1-9]\d{{0,2}}({separators}\d{{3}})+(?!\d)", lambda m: re.sub(separators, "", m[0]), text)
    if formats.decimal_comma:
        text = text.translate(str.maketrans(",.", ".,"))
    if len(text) > 2 * MAX_PRECISION or not compile_java(inference.FLOAT_PATTERN).fullmatch(text):
        return None
    return int(text) if text.lstrip("-").isdigit() else parse_fraction(text)


def _guess_time_type(texts: Collection[str]) -> DataType | None:
    from pyspark.sql.types import DateType, TimestampType

    if not all(map(compile_java(inference.DATE_LIKE).match, texts)):
        return None
    if all(":" not in text and parse_text(text, "date") is not None for text in texts):
        return DateType()
    return TimestampType() if all(parse_text(text, "timestamp") is not None for text in texts) else None


def _guess_number_type(name: str, numbers: Collection[Any]) -> DataType:
    """Choose an exact type, except for measurements. A decimal stays below 38 digits, so that it can be widened."""
    from pyspark.sql.types import DecimalType, DoubleType, LongType

    if all(type(number) is int and abs(number) < INTEGER_LIMITS["bigint"] for number in numbers):
        return LongType()
    shapes = [Decimal(str(number)).as_tuple() for number in numbers]
    if not all(isinstance(shape.exponent, int) for shape in shapes):
        return DoubleType()
    scales = {max(-int(shape.exponent), 0) for shape in shapes}
    whole = max(len(shape.digits) + int(shape.exponent) for shape in shapes)
    places = max(scales)
    is_printed = places > MAX_EXACT_PLACES and len(scales) > 1
    is_inexact = float in map(type, numbers) or (is_printed and all(len(s.digits) <= DOUBLE_DIGITS for s in shapes))
    whole = max(whole, 1)
    if whole + places > MAX_PRECISION or (is_inexact and not is_money(name)):
        return DoubleType()
    if all(type(number) is int for number in numbers):
        return DecimalType(MAX_PRECISION, 0)
    places = min(max(places, 2), MAX_PRECISION - whole)
    return DecimalType(min(max(whole + inference.SPARE_DIGITS + places, 18), MAX_PRECISION), places)
