"""Read text under stated formats in Python, as Spark does in `numbers` and `times`.

Inference tries formats with these functions. ``tests/ingest/test_stated_formats.py`` compares them with Spark.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable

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
    "VV": r"[\w/+:-]+",
}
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


def _compile_pattern(pattern: str, type_name: str) -> TimeParser:
    letters = []

    def translate(match: re.Match[str]) -> str:
        token = match[0]
        if token in FIELDS:
            letters.append("V" if token[0] in "XxZ" else token[0])
            return f"({FIELDS[token]})"
        return {"[": "(?:", "]": ")?", "''": "'"}.get(token) or re.escape(token.strip("'"))

    source = re.sub(r"'[^']*'|([A-Za-z])\1*|.", translate, times.allow_midnight(pattern, type_name))
    # Spark closes the optional sections that a pattern leaves open.
    fields = times.strip_literals(pattern)
    expression = re.compile(source + ")?" * (fields.count("[") - fields.count("]")), re.ASCII | re.IGNORECASE)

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
