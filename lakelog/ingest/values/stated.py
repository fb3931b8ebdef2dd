"""Read text under stated formats in Python, as Spark does in `numbers` and `times`.

Inference tries formats with these functions. ``tests/ingest/test_stated_formats.py`` compares them with Spark.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable, Mapping

from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values import numbers, times
from lakelog.ingest.values.scalars import MICROS_PER_DAY, compile_java, from_micros, parse_text

MONTH_NUMBERS = {name[:3]: number for number, name in enumerate(times.MONTHS.split(), 1)}
EPOCH_DAY = datetime.date(1970, 1, 1).toordinal()
# A zone offset by the number of its pattern letters.
OFFSETS = (r"\d\d(?:\d\d)?", r"\d{4}", r"\d\d:\d\d", r"\d{4}(?:\d\d)?", r"\d\d:\d\d(?::\d\d)?")
# The text that each field of a Spark datetime pattern matches.
FIELDS = {
    **dict.fromkeys(("M", "d", "H", "h", "m", "s"), r"\d\d?"),
    **dict.fromkeys(("yy", "MM", "dd", "HH", "hh", "mm", "ss"), r"\d\d"),
    **dict.fromkeys(("Z", "ZZ", "ZZZ"), r"[+-]\d{4}"),
    **{"S" * count: rf"\d{{1,{count}}}" for count in range(1, 10)},
    **{"x" * count: f"[+-]{offset}" for count, offset in enumerate(OFFSETS, 1)},
    **{"X" * count: f"Z|[+-]{offset}" for count, offset in enumerate(OFFSETS, 1)},
    "yyyy": r"\d{4}",
    "MMM": "|".join(MONTH_NUMBERS),
    "MMMM": "|".join(times.MONTHS.split()),
    "DDD": r"\d{3}",
    "a": "[AP]M",
    "VV": r"[A-Z]*[+-]\d\d:\d\d|\w+(?:/[\w/+-]+)?",
    "O": r"GMT(?:[+-]\d\d?(?::\d\d)?)?",
}
# The values of fields that are valid in every combination.
VALID_FIELDS = {
    **{field: FIELDS[field] for field in ("yy", "MMM", "MMMM", "a", "SSS", "SSSSSS")},
    **dict.fromkeys(("M", "h"), "0?[1-9]|1[0-2]"),
    **dict.fromkeys(("MM", "hh"), "0[1-9]|1[0-2]"),
    **dict.fromkeys(("mm", "ss"), r"[0-5]\d"),
    "yyyy": r"[12]\d{3}",
    "d": r"0?[1-9]|1\d|2[0-8]",
    "dd": r"0[1-9]|1\d|2[0-8]",
    "H": r"[01]?\d|2[0-3]",
    "HH": r"[01]\d|2[0-3]",
}
TOKEN = re.compile(r"'[^']*'|([A-Za-z])\1*|.")
TimeParser = Callable[[str], "int | None"]


def build_number_normalizer(formats: ValueFormats) -> Callable[[str], str | None]:
    """Return a function that does what `numbers.normalize_number` does."""
    rewrites = {compile_java(old): new.replace("$", "\\") for old, new in numbers.list_rewrites(formats).items()}
    separators = numbers.build_separators(formats)
    table = str.maketrans(separators.point, ".", separators.group)

    def normalize(text: str) -> str | None:
        for pattern, replacement in rewrites.items():
            text = pattern.sub(replacement, text)
        if not numbers.has_separators(formats):
            return text
        return text.translate(table) if compile_java(separators.pattern).match(text) else None

    return normalize


def build_time_parser(type_name: str, formats: ValueFormats) -> TimeParser:
    """Return a function that does what `times.parse_time` does. It returns days or microseconds since 1970.

    Counts from 1970 are not read, because nothing tells them from other numbers.
    """
    patterns = times.choose_patterns(type_name, formats)
    if not patterns:
        return lambda text: parse_text(text, type_name)
    parsers = [_compile_pattern(pattern, type_name) for pattern in patterns if pattern not in times.EPOCH_SCALES]
    iso = compile_java(times.DATETIME_PATTERNS[type_name])
    accepts_iso = not times.resembles_iso(patterns)

    def parse(text: str) -> int | None:
        readings = {parser(text) for parser in parsers} - {None}
        if len(readings) == 1:
            return readings.pop()
        return parse_text(text, type_name) if accepts_iso and iso.match(text) else None

    return parse


def build_valid_pattern(type_name: str, formats: ValueFormats) -> str | None:
    """Return a regular expression for RE2 that matches most valid texts of the stated format, and no invalid one.

    There is none for several formats, which may read a text differently.
    """
    patterns = times.choose_patterns(type_name, formats)
    if len(patterns) != 1 or not set(_list_fields(patterns[0])) <= VALID_FIELDS.keys():
        return None
    has_clock = any(field[0] not in "yMd" for field in _list_fields(patterns[0]))
    return None if type_name == "date" and has_clock else f"(?i)^{_translate(patterns[0], VALID_FIELDS)}$"


def _list_fields(pattern: str) -> list[str]:
    return [match[0] for match in TOKEN.finditer(pattern) if match[1]]


def _translate(pattern: str, fields: Mapping[str, str]) -> str:
    """Turn a Spark datetime pattern into a regular expression with a group for each field."""
    tokens = [match[0] for match in TOKEN.finditer(pattern)]
    # Spark closes the optional sections that a pattern leaves open.
    tokens += ["]"] * (tokens.count("[") - tokens.count("]"))
    known = {"[": "(?:", "]": ")?", "''": "'", **{field: f"({text})" for field, text in fields.items()}}
    return "".join(known.get(token) or re.escape(token.strip("'")) for token in tokens)


def _compile_pattern(pattern: str, type_name: str) -> TimeParser:
    pattern = times.allow_midnight(pattern, type_name)
    letters = ["V" if field[0] in "OXxZ" else field[0] for field in _list_fields(pattern)]
    expression = re.compile(_translate(pattern, FIELDS), re.ASCII | re.IGNORECASE)

    def parse(text: str) -> int | None:
        if not (match := expression.fullmatch(text.strip(" "))):
            return None
        found = {letter: part for letter, part in zip(letters, match.groups(), strict=True) if part}
        try:
            return _combine_fields(found, type_name)
        except (ValueError, OverflowError):
            return None

    return parse


def _combine_fields(fields: dict[str, str], type_name: str) -> int | None:
    """Combine the texts of the pattern letters. Raises `ValueError` if there is no such day or time."""
    year = int(fields["y"]) + (2000 if len(fields["y"]) == 2 else 0)
    if "D" in fields:
        day = datetime.date(year, 1, 1) + datetime.timedelta(int(fields["D"]) - 1)
    else:
        day = datetime.date(year, MONTH_NUMBERS.get(fields["M"][:3].lower()) or int(fields["M"]), int(fields["d"]))
    hour = int(fields.get("H", 0))
    if "h" in fields:
        if not 1 <= int(fields["h"]) <= 12:
            return None
        hour = int(fields["h"]) % 12 + (12 if fields.get("a", "").upper() == "PM" else 0)
    fraction = fields.get("S", "").rstrip("0")
    if day.year != year or len(fraction) > 6:
        return None
    clock = datetime.time(hour, int(fields.get("m", 0)), int(fields.get("s", 0)), int(fraction.ljust(6, "0")))
    if "V" in fields:
        return parse_text(f"{day} {clock} {fields['V']}", type_name) if type_name == "timestamp" else None
    micros = ((hour * 60 + clock.minute) * 60 + clock.second) * 1_000_000 + clock.microsecond
    return from_micros((day.toordinal() - EPOCH_DAY) * MICROS_PER_DAY + micros, type_name)
