"""Choose a column's type from its values, without Spark. All rules by which text gets a type are here.

A number's *shape* is its text with every digit replaced. The lowest and the highest text of each shape show all that
matters about a column: leading zeros, digits, decimal places and range. So only those few are parsed.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values import canonical, stated, times
from lakelog.ingest.values.scalars import compile_java, to_integer
from lakelog.ingest.values.texts import NO_FORMATS
from lakelog.model.proposals import is_label_name, is_money
from lakelog.model.widening import MAX_PRECISION, build_struct

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

Number = int | Decimal | float
# Numbers follow JSON, so text with leading zeros or a plus sign stays a string. Oracle and SQL Server also write .75.
NUMBER_PATTERN = r"\A-?(0|[1-9]\d{0,75}|(?=\.\d))(\.\d{1,75})?([eE][-+]?\d+)?\z"
# Text that may be a date. 20260314 is a number, unless a stated pattern reads it.
DATE_LIKE = r"^(\d+[-/. ]\w+[-/. ]\d|[A-Za-z]+ \d+,? \d{4})"
BOOLEANS = ("true", "false", "True", "False", "TRUE", "FALSE")
SHAPE = str.maketrans("123456789", "0" * 9)
# A decimal gets at least this many more integer digits than the sample has.
SPARE_DIGITS = 4
# Numbers with a varying count of decimal places above this are taken for printed doubles, unless they have more digits.
MAX_EXACT_PLACES = 8
DOUBLE_DIGITS = 17


def guess_type(name: str, values: Iterable[Any], formats: ValueFormats = NO_FORMATS) -> DataType:
    """Return the type for parsed JSON values, whose fractions are `Decimal`. It is VOID if all are null."""
    from pyspark.sql import types

    items = [value for value in values if value not in (None, {})]
    kinds = set(map(type, items))
    if kinds == {dict}:
        struct = build_struct({field: guess_type(field, found, formats) for field, found in to_columns(items).items()})
        return types.BinaryType() if struct.simpleString() == "struct<hex:string>" else struct
    if kinds == {list}:
        return types.ArrayType(guess_type(name, (element for item in items for element in item), formats))
    if kinds == {str}:
        return find_time_type(set(items), formats) or types.StringType()
    if kinds == {bool}:
        return types.BooleanType()
    if not kinds:
        return types.NullType()
    return _guess_number_type(name, items) if kinds <= {int, float, Decimal} else types.VariantType()


def to_columns(rows: Iterable[Any]) -> dict[str, list[Any]]:
    """Collect the values of each field, in the order in which the fields first occur."""
    columns: dict[str, list[Any]] = {}
    for row in rows:
        for name, value in row.items():
            columns.setdefault(name, []).append(value)
    return columns


def guess_text_type(
    name: str, values: Iterable[str | None], formats: ValueFormats, *, is_key: bool = False
) -> DataType:
    """Return the type for the sampled fields of a CSV column, which later input can widen."""
    from pyspark.sql.types import StringType

    texts = set(filter(None, values))
    found = _read_texts(texts, formats)
    keeps_spelling = is_key or is_label(name, texts)
    if found == StringType() and not keeps_spelling and (trimmed := trim_numbers(name, texts)) != texts:
        found = parse_numbers(pick_examples(trimmed), formats) or found
    if not isinstance(found, list):
        return found
    if keeps_spelling and found != parse_numbers(pick_examples(texts), NO_FORMATS):
        return StringType()
    return _guess_number_type(name, found)


def trim_numbers(name: str, texts: Collection[str]) -> set[str]:
    """Drop the padding of numbers, and their plus signs if they are amounts. A phone number is never negative."""
    trimmed = {text.strip(" ") for text in texts}
    if is_money(name) or any(text.startswith(("-", "\u2212")) for text in trimmed):
        return {text.removeprefix("+") if text[1:2].isdigit() else text for text in trimmed}
    return trimmed


def has_whole_floats(name: str, values: Iterable[Any]) -> bool:
    """Return whether all numbers are like 12 or 12.0, as pandas writes integers in a column with a missing value."""
    texts = (str(value) for value in values if value not in (None, ""))
    return not is_money(name) and all(re.fullmatch(r"-?\d{1,15}(\.0)?", text) for text in texts)


def find_narrowest_type(texts: Collection[str], formats: ValueFormats) -> DataType:
    """Return the narrowest type that preserves all the texts. It is VOID if there are none."""
    from pyspark.sql.types import DecimalType, DoubleType, LongType

    found = _read_texts(texts, formats)
    if not isinstance(found, list):
        return found
    if all(map(_is_long, found)):
        return LongType()
    if float in map(type, found):
        return DoubleType()
    places = max(-int(Decimal(number).as_tuple().exponent) for number in found)
    precision = max(len(str(abs(int(number)))) for number in found) + places
    return DecimalType(precision, places) if precision <= MAX_PRECISION else DoubleType()


def _read_texts(texts: Collection[str], formats: ValueFormats) -> DataType | list[Number]:
    """Return examples of a column of numbers, and the type of any other column."""
    from pyspark.sql.types import BooleanType, NullType, StringType

    if not texts:
        return NullType()
    if all(text in BOOLEANS for text in texts):
        return BooleanType()
    if time_type := find_time_type(texts, formats):
        return time_type
    # One value rules out most columns of text.
    if parse_numbers([next(iter(texts))], formats) is None:
        return StringType()
    return parse_numbers(pick_examples(texts), formats) or StringType()


def pick_examples(texts: Collection[str]) -> list[str]:
    """Return the lowest and the highest text of each shape, or all texts if their digits may be exponents."""
    ordered = sorted(texts)
    joined = "\0".join(ordered).translate(SHAPE)
    shapes = joined.split("\0")
    if len(shapes) != len(ordered) or "0e" in joined.lower():
        return ordered
    highest = dict(zip(shapes, ordered, strict=True))
    lowest = dict(zip(reversed(shapes), reversed(ordered), strict=True))
    return sorted({*lowest.values(), *highest.values()})


def parse_numbers(texts: Sequence[str], formats: ValueFormats) -> list[Number] | None:
    """Parse each text as a number, or return None if one is something else."""
    found: list[Number] = []
    for text in map(stated.build_number_normalizer(formats), texts):
        if text is None or not compile_java(NUMBER_PATTERN).match(text):
            return None
        found.append(int(text) if text.lstrip("-").isdigit() else parse_fraction(text))
    return found


def parse_fraction(text: str) -> Decimal | float:
    """Parse a number that is not an integer. Only one with an exponent is inexact."""
    return float(text) if "e" in text.lower() else Decimal(text)


def is_label(name: str, texts: Collection[str]) -> bool:
    """Return whether a column has identifiers or lists that only look like amounts, such as 101,102,103 or (212)."""
    if is_label_name(name):
        return True
    if is_money(name):
        return False
    if all(re.fullmatch(r"\d{3}(\D\d{3})*", text) for text in texts):
        return any(len(text) > len("101,102") for text in texts)
    return all(re.fullmatch(r"\(\d+\)|\d+-", text) for text in texts)


def choose_time_filter(formats: ValueFormats) -> str:
    """Return the pattern that text must contain to count as a date or a timestamp."""
    patterns = [*times.choose_patterns("date", formats), *formats.list_patterns("timestamp_format")]
    # Nothing tells a count from 1970 from any other integer.
    return r"\d" if patterns and times.EPOCH_SCALES.keys().isdisjoint(patterns) else DATE_LIKE


def find_time_type(texts: Collection[str], formats: ValueFormats) -> DataType | None:
    """Return DATE or TIMESTAMP if the loader would read all the texts as such."""
    from pyspark.sql.types import DateType, TimestampType

    if not all(map(compile_java(choose_time_filter(formats)).search, texts)):
        return None
    if not any(":" in text for text in texts) and _are_times(texts, "date", formats):
        return DateType()
    return TimestampType() if _are_times(texts, "timestamp", formats) else None


def _are_times(texts: Collection[str], type_name: str, formats: ValueFormats) -> bool:
    """Return whether all texts have a reading. Arrow confirms most of them, and the rest are parsed one by one."""
    import pyarrow
    from pyarrow import compute

    parse = stated.build_time_parser(type_name, formats)
    if parse(next(iter(texts))) is None:
        return False
    if all(map(str.isascii, texts)) and not times.resembles_iso(times.choose_patterns(type_name, formats)):
        column = pyarrow.array(list(texts), pyarrow.string())
        if valid := stated.build_valid_pattern(type_name, formats):
            column = column.filter(compute.invert(compute.match_substring_regex(column, valid)))
        texts = column.filter(canonical.convert_texts(column, type_name).is_null()).to_pylist()
    return None not in map(parse, texts)


def _is_long(number: Number) -> bool:
    return type(number) is int and to_integer(number, "bigint") is not None


def _guess_number_type(name: str, numbers: Collection[Any]) -> DataType:
    """Choose an exact type, except for measurements. A decimal stays below 38 digits, so that it can be widened."""
    from pyspark.sql.types import DecimalType, DoubleType, LongType

    if all(map(_is_long, numbers)):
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
    return DecimalType(min(max(whole + SPARE_DIGITS + places, 18), MAX_PRECISION), places)
