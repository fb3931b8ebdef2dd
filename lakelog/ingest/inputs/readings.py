"""Find the formats under which the loader reads the dates and numbers of a sample.

The shapes of the values suggest candidates, and each candidate is tried on every column. Formats apply to a whole
source, so one column can decide for the others: a candidate drops out if another reads all its columns and more.
"""

from __future__ import annotations

import datetime
import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from lakelog.ingest.inputs import guessing
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values import numbers, stated
from lakelog.ingest.values.texts import NO_FORMATS
from lakelog.model.json_values import EPOCH
from lakelog.model.proposals import is_money, is_time_name

Columns = Mapping[str, Collection[str]]
# Text that some format may read as a number.
NUMBER_LIKE = re.compile(
    rf"(?:[ (+\u2212\xa0-]|{numbers.CURRENCY})*[.,]?[0-9](?:[0-9.,'\u2019 \xa0\u202f]|[eE][+-]?[0-9])*"
    rf"(?:[)\u2212-][ \xa0]?)?(?:(?:{numbers.CURRENCY})[)-]?)?"
)
# Either a list of two numbers, or one with a decimal comma.
PAIR = re.compile(r"\d+,(?!\d{3}\Z)\d+")
TIME_SHAPE = re.compile(
    r"(?P<first>0{1,4}|[A-Za-z]{3,9})(?P<gap>[-/. ])(?P<second>00?|[A-Za-z]{3,9})(?P<last_gap>(?P=gap)|, )"
    r"(?P<third>0{1,4})"
    r"(?P<clock>(?:T|,? +)00?:00(?::00(?:[.,]0{1,9})?)?(?:\s?[AaPp][Mm])?"
    r"(?: ?(?:Z|[+-]00:?00)| UTC| GMT(?:[+-]00?(?::00)?)?)?)?"
)
# The pattern for each part of a time's shape. The replacements apply in this order.
CLOCK_PATTERNS = {
    r"[AaPp][Mm]": "a",
    r"GMT.*": "O",
    r"[+-]0000": "XX",
    r"Z|[+-]00:00": "XXX",
    r"UTC": "VV",
    r"T": "'T'",
    r"00?:00(?=.*a)": "h:mm",
    r"00?:00": "H:mm",
    r":00": ":ss",
    r"0{7,}": "S" * 9,
    r"0+": "S" * 6,
}
# The times that a date format allows after the date.
PLAIN_CLOCKS = ("", " H:mm", " H:mm:ss", " H:mm:ss.SSSSSS")
# Spark reads a year of two digits as 2000 to 2099, but these are more likely in the century before.
LATE_YEAR = re.compile(r"\w{1,3}[-/. ]\w+[-/. ][5-9]\d\b")
# So may any year of birth be.
SHORT_YEAR = re.compile(r"\w{1,3}[-/. ]\w+[-/. ]\d\d\b")
BIRTH_NAME = re.compile(r"(?i)birth|born|geburt|(^|_)dob$")


class Reading(NamedTuple):
    """Options of a source, and the value that they give one example of each column that they read."""

    options: dict[str, Any]
    values: dict[str, str]


class Finding(NamedTuple):
    """The readings that fit some columns.

    Attributes:
        examples: A text of each column that depends on the choice.
        is_proven: There is one reading, and nothing speaks against it.
    """

    readings: list[Reading]
    examples: dict[str, str]
    is_proven: bool


class _TimePattern(NamedTuple):
    date: str
    clock: str


def _keep_best(readings: Iterable[Reading]) -> list[Reading]:
    """Drop each reading that reads only a part of another's columns."""
    listed = list(readings)
    return [one for one in listed if not any(one.values.keys() < other.values.keys() for other in listed)]


def find_time_formats(columns: Columns, given: ValueFormats) -> Finding | None:
    """Find the patterns for the dates and times that ``given`` does not read, or return None if there are none."""
    dated = {name: texts for name, texts in columns.items() if _may_be_times(name, texts)}
    old = [name for name in dated if any(_may_be_last_century(name, text) for text in dated[name])]
    finding = _compare_time_formats({name: dated[name] for name in dated if name not in old}, given)
    # Dates of a doubtful century stay text, unless the patterns of the others would read them too.
    if finding and not any(
        guessing.find_time_type(dated[name], ValueFormats(**one.options)) for one in finding.readings for name in old
    ):
        return finding
    return _compare_time_formats({name: dated[name] for name in (*old, *dated)}, given) if old else None


def _may_be_last_century(name: str, text: str) -> bool:
    return bool(SHORT_YEAR.match(text) and (LATE_YEAR.match(text) or BIRTH_NAME.search(name)))


def _compare_time_formats(dated: Columns, given: ValueFormats) -> Finding | None:
    unread = [name for name in dated if not guessing.find_time_type(dated[name], given)]
    if not unread:
        return None
    examples = {name: _pick_time(texts) for name, texts in dated.items()}
    readings: list[Reading] = []
    # A stated pattern replaces spellings such as 02.04.2026, so those need one too. They keep their usual meaning,
    # unless a column like 5.21.2026 disproves it.
    usual = [name for name in dated if guessing.find_time_type(dated[name], NO_FORMATS)]
    month_first = ValueFormats(date_format="M.d.yyyy")
    is_disproved = any(guessing.find_time_type(dated[name], month_first) for name in dated if name not in usual)
    for order in ("dMy", "Mdy", "yMd"):
        orders = {name: "dMy" if name in usual and not is_disproved else order for name in dated}
        reading = _try_orders(dated, orders, examples)
        if reading not in readings and not reading.values.keys().isdisjoint(unread):
            readings.append(reading)
    if not (best := _keep_best(readings)):
        return None
    gained = {name: examples[name] for name in unread if any(name in reading.values for reading in best)}
    is_contradicted = given.date_format or given.timestamp_format or dated.keys() - best[0].values.keys() - set(unread)
    is_proven = len(best) == 1 and not is_contradicted and not any(map(_may_be_last_century, gained, gained.values()))
    return Finding(best, gained, is_proven)


def _may_be_times(name: str, texts: Collection[str]) -> bool:
    """Return whether all texts resemble dates. Without a fitting name, 1.2.10 and 20-05-26 are identifiers."""
    if not all(map(re.compile(guessing.DATE_LIKE).match, texts)):
        return False
    return is_time_name(name) or not all(re.fullmatch(r"\d\d?[-. ]\d\d?[-. ]\d\d?", text) for text in texts)


def _pick_time(texts: Collection[str]) -> str:
    """Pick the value that best shows how readings differ. All of them agree on 1/1/2026."""
    telling = itertools.filterfalse(re.compile(r"\d{4}|(\d+)\D\1\D").match, texts)
    return max(filter(LATE_YEAR.match, texts), default="") or min(telling, default=min(texts))


def _try_orders(columns: Columns, orders: Mapping[str, str], examples: Mapping[str, str]) -> Reading:
    """Read each column with its order of day, month and year. A column that does not fit adds no pattern."""
    patterns = {name: _derive_patterns(texts, orders[name]) for name, texts in columns.items()}
    options = _build_time_options(patterns.values())
    formats = ValueFormats(**options)
    values = {}
    for name, texts in columns.items():
        if time_type := guessing.find_time_type(texts, formats):
            count = stated.build_time_parser(time_type.typeName(), formats)(examples[name]) or 0
            values[name] = _format_time(count, time_type.typeName())
    if options != _build_time_options([patterns[name] for name in values]):
        return _try_orders({name: columns[name] for name in values}, orders, examples)
    return Reading(options, values)


def _format_time(count: int, type_name: str) -> str:
    if type_name == "date":
        return str(EPOCH.date() + datetime.timedelta(days=count))
    try:
        return str(EPOCH + datetime.timedelta(microseconds=count))
    except OverflowError:
        return "a time outside the years 1 to 9999"


def _derive_patterns(texts: Collection[str], order: str) -> set[_TimePattern]:
    """Derive the pattern of each shape. ISO 8601 needs none."""
    patterns = set()
    for shape in set("\0".join(texts).translate(guessing.SHAPE).split("\0")):
        if (match := TIME_SHAPE.fullmatch(shape.strip(" "))) and (date := _derive_date(match, order)):
            clock = match["clock"] or ""
            for part, letters in CLOCK_PATTERNS.items():
                clock = re.sub(part, letters, clock)
            if date != "yyyy-M-d" or "a" in clock or "," in clock:
                patterns.add(_TimePattern(date, clock))
            if "may " in shape.lower():
                # The next file may have Jun or June.
                patterns.add(_TimePattern(date.replace("MMM", "MMMM"), clock))
    return patterns


def _derive_date(shape: re.Match[str], order: str) -> str | None:
    """Name the three fields of a date. A year of four digits or the name of a month overrides ``order``."""
    parts = shape.group("first", "second", "third")
    if parts[0] == "0000":
        order = "yMd"
    elif parts[0].isalpha():
        order = "Mdy"
    elif parts[1].isalpha():
        order = "dMy"
    found = dict(zip(order, parts, strict=True))
    if found["y"] not in ("00", "0000") or found["d"] not in ("0", "00"):
        return None
    month = "M" * min(len(found["M"]), 4) if found["M"].isalpha() else "M"
    fields = [{"y": "y" * len(found["y"]), "M": month, "d": "d"}[letter] for letter in order]
    return f"{fields[0]}{shape['gap']}{fields[1]}{shape['last_gap']}{fields[2]}"


def _build_time_options(columns: Collection[Collection[_TimePattern]]) -> dict[str, Any]:
    """Turn each column's patterns into options. A date format is enough unless some time of day is unusual."""
    is_plain = all(pattern.clock in PLAIN_CLOCKS for patterns in columns for pattern in patterns)
    options: dict[str, set[str]] = {"date_format": set(), "timestamp_format": set()}
    for patterns in columns:
        if is_plain or not any(pattern.clock for pattern in patterns):
            options["date_format"] |= {pattern.date for pattern in patterns}
        else:
            options["timestamp_format"] |= {pattern.date + pattern.clock for pattern in patterns}
    return {name: sorted(found) if len(found) > 1 else found.pop() for name, found in options.items() if found}


def find_number_formats(columns: Columns, given: ValueFormats, delimiters: Collection[str]) -> Finding | None:
    """Find the options to add to ``given`` for the numbers of CSV columns, or return None if none are needed."""
    examples = {
        name: guessing.pick_examples(texts)
        for name, texts in columns.items()
        if not all(map(str.isdigit, texts)) and NUMBER_LIKE.fullmatch(min(texts))
    }
    # Where a decimal comma is usual, fields have another delimiter. So "4,5" proves nothing between commas.
    telling = {name: texts for name, texts in examples.items() if "," not in delimiters or not _may_list(name, texts)}
    finding = _compare_number_formats(telling, given, delimiters)
    if finding is None and telling != examples:
        finding = _compare_number_formats(examples, given, delimiters)
        return finding and finding._replace(is_proven=False)
    return finding


def _may_list(name: str, texts: Collection[str]) -> bool:
    is_unsigned = all(re.fullmatch(r"[\d,]+", text) for text in texts)
    return is_unsigned and any(map(PAIR.fullmatch, texts)) and not is_money(name)


def _compare_number_formats(
    columns: Mapping[str, Sequence[str]], given: ValueFormats, delimiters: Collection[str]
) -> Finding | None:
    examples = {name: max(texts, key=_rank_number) for name, texts in columns.items()}
    readings: list[Reading] = []
    for options in _list_number_options(columns, given):
        formats = replace(given, **options)
        normalize = stated.build_number_normalizer(formats)
        read = [name for name in columns if guessing.parse_numbers(columns[name], formats)]
        values = {name: str(normalize(examples[name])) for name in read}
        if all(values != other.values for other in readings):
            readings.append(Reading(options, values))
    current = readings[0].values
    best = _keep_best(readings)
    # A column with only values like 1.250 has three decimal places, unless something suggests thousands.
    if ";" not in delimiters and not any(map(_mixes_integers, map(columns.__getitem__, current))):
        usual = [reading.values.keys() for reading in best if current.items() <= reading.values.items()]
        if len(usual) == 1 and all("," not in examples[name] for name in usual[0]):
            best = [one for one in best if current.items() <= one.values.items() or one.values.keys() != usual[0]]
    doubted = _list_regrouped(columns, best)
    if doubted:
        best += _keep_best(one for one in readings if one.options.get("thousands_separator") != ".")
    changed = [name for name in (*doubted, *columns) if any(one.values.get(name) != current.get(name) for one in best)]
    if not changed:
        return None
    # The current reading needs an option too, so that it can be chosen.
    confirmation = {} if numbers.has_separators(given) else {"thousands_separator": ","}
    stated_readings = [one._replace(options=one.options or confirmation) for one in best if one.options or confirmation]
    return Finding(stated_readings, {name: examples[name] for name in changed}, is_proven=len(best) == 1)


def _list_regrouped(columns: Mapping[str, Sequence[str]], best: Sequence[Reading]) -> list[str]:
    """List the columns of plain fractions that all readings turn into thousands without proof.

    12,50 in another column does not prove that of a latitude of 52.520, but 1.219,90 does.
    """
    is_proven = any(re.search(r"\.\d{3},", text) for text in itertools.chain(*columns.values()))
    if is_proven or any(one.options.get("thousands_separator") != "." for one in best):
        return []
    return [name for name in best[0].values if all(re.fullmatch(r"-?\d+\.\d{3}", text) for text in columns[name])]


def _rank_number(text: str) -> tuple[bool, int]:
    """Prefer as an example the value with a separator, and then the one with the most besides digits."""
    return "." in text or "," in text, sum(not character.isdigit() for character in text)


def _mixes_integers(texts: Collection[str]) -> bool:
    return len({"." in text for text in texts}) > 1


def _list_number_options(columns: Columns, given: ValueFormats) -> Iterator[dict[str, Any]]:
    """Yield the options that could be added for the characters in the texts. Each comes after all of its subsets."""
    text = "\0".join(itertools.chain(*columns.values()))
    choices: dict[str, Sequence[Any]] = {
        "decimal_comma": [True],
        "thousands_separator": [",", ".", " ", "'"],
        "accounting_signs": [True] if re.search(r"[(\u2212]|[^\0]-", text) else [],
        "currency_symbol": sorted(set(re.findall(numbers.CURRENCY, text))),
    }
    unset = {name: [None, *values] for name, values in choices.items() if not getattr(given, name)}
    for values in itertools.product(*unset.values()):
        options = {name: value for name, value in zip(unset, values, strict=True) if value}
        combined = vars(given) | options
        if combined["thousands_separator"] != ("," if combined["decimal_comma"] else "."):
            yield options
