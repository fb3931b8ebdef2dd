"""What the names of a source's files say about their order in time. No I/O.

Names that differ only in a date and in numbers form a *series*, such as ``orders_01-31-2026.csv`` or ``day9.csv``. A
date is read in the way that fits its whole series, so ``01-31-2026`` also tells what ``02-01-2026`` means.

Where the names leave doubt, the modification times must agree. The month of ``02.01.2026`` counts as first only then,
and so does the order of names that differ in a weekday or a version word. A name without a date or number, such as
``initial.csv``, comes first if it is over an hour older than all others.
"""

from __future__ import annotations

import datetime
import functools
import itertools
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.ingest.files.file_order import sort_paths
from lakelog.ingest.files.name_dates import GAP, MONTH, READINGS, read_date, split_date
from lakelog.ingest.files.tasks import get_codec

AUTO = "auto"
NAME = "name"
MODIFIED = "modified"
ARRIVAL = "arrival"
# The values of a source's ``file_order``. A reading implies `NAME`.
FILE_ORDERS = (AUTO, NAME, *READINGS, MODIFIED, ARRIVAL)

WEEKDAY = r"(?:mon|tues?|wed(?:nes)?|thu(?:rs)?|fri|sat(?:ur)?|sun)(?:day)?"
NUMBER = re.compile("[0-9]+")
# In a series, @ stands for the date, * for a unique id and # for any other number.
TIME_OF_DAY = re.compile(rf"@(?:{GAP}|t)?(?:[01]\d|2[0-3])(?:(?:[0-5]\d){{2}}\d*|[0-5]\d)?(?![\da-f]|.*[ap]m\b)")
WORD_WITH_DIGIT = re.compile(r"[a-z]*[0-9*][a-z0-9]*")
# Words that tell the versions of a file apart, but not in the order of the alphabet.
VERSION = r"(?:v|ver|version|rev|final|draft|fix|fixed|corrected|revised|updated|new|old|latest)\d*"
VERSION_WORD = re.compile(rf"{MONTH}|(?<![a-z])(?:{VERSION}|{WEEKDAY})(?![a-z])")
# A date such as 311225, or just a number.
SIX_DIGITS = re.compile(r"(?<!\d)(\d\d)(\d\d)(\d\d)(?!\d)", re.ASCII)
# Numbers count up if at least one in this many of their range occurs.
COUNTER_SPREAD = 5
# Times since 1970, in seconds or a finer unit, and the share by which they grow in about a month.
EPOCH_TIME = re.compile(r"[12]\d{9}(?:\d{3})*")
EPOCH_STEP = 0.002
# A date that is this many days after its file was written has a misread or mistyped year.
MISTYPED_DAYS = 300
# Copying a folder shuffles its modification times, but hardly by this much.
HOUR_NS = 3600 * 10**9
# A number that is this many times its predecessor suggests that the count has restarted, as from week 52 to week 1.
RESTART_FACTOR = 4
# A run plans several times, and a continuous run in every cycle, with nearly the same names.
MAX_CACHED_NAMES = 100_000


class Position(NamedTuple):
    """Where a name belongs: its series, its date if it has one, and its counter or time of day."""

    series: str
    day: datetime.date | None
    numbers: tuple[int, ...]


class _ParsedName(NamedTuple):
    """A `Position` whose date is undecided: it has a date for each valid reading, such as day first or month first.

    Attributes:
        has_time: A time of day follows the date.
        random_word: What looks random in the rest of the name, if anything, or * for a unique id.
        date: The date as the name spells it, in lower case.
    """

    series: str
    days: Mapping[str, datetime.date]
    numbers: tuple[int, ...]
    has_time: bool
    random_word: str
    date: str


class Ambiguity(NamedTuple):
    """Two names whose order depends on which of the ``readings`` is right."""

    first: str
    second: str
    readings: Sequence[str]


def strip_codec(name: str) -> str:
    """Return the name that a compressed file has when it is unpacked."""
    return name.rpartition(".")[0] if get_codec(name) else name


def get_stem(name: str) -> str:
    """Return a name without the extensions of its format and its compression: ``a`` for ``a.csv.gz``."""
    return re.sub(r"\.[A-Za-z]\w*$", "", strip_codec(name))


def get_series(name: str) -> str:
    """Return the pattern that names share if they differ only in dates and numbers, like day1.csv and day2.csv."""
    return _parse_name(name).series


def has_date(name: str) -> bool:
    """Return whether a name has a valid date."""
    return bool(_parse_name(name).days)


def get_date_text(name: str) -> str:
    """Return the date in a name as it is written there, or an empty string."""
    match = re.search(re.escape(_parse_name(name).date), name, re.IGNORECASE)
    return match[0] if match else ""


def is_dated_by_folder(name: str) -> bool:
    """Return whether all of a file's date is in its folders, as in ``2026-05-06/north.csv``."""
    return has_date(name) and "/" in get_series(name).partition("@")[2]


@functools.lru_cache(MAX_CACHED_NAMES)
def _parse_name(name: str) -> _ParsedName:
    text, date, days = split_date(get_stem(name))
    numbers = tuple(map(int, NUMBER.findall(text)))
    has_time = bool(TIME_OF_DAY.search(text))
    return _ParsedName(
        NUMBER.sub("#", text), days, numbers, has_time, "" if has_time else _find_random_word(text), date
    )


def _is_counter(series: Sequence[_ParsedName]) -> bool:
    """Return whether the first number in which the names differ counts up, as opposed to being random."""
    # A name such as 2026q1 has two numbers in one word, and a hash has more.
    word = series[0].random_word
    if word == "*" or len(NUMBER.findall(word)) > 2:
        return False
    for column in map(set, zip(*(name.numbers for name in series), strict=False)):
        if spread := max(column) - min(column):
            is_time = EPOCH_TIME.fullmatch(str(min(column))) and spread < EPOCH_STEP * len(column) * min(column)
            return bool(is_time or spread <= COUNTER_SPREAD * len(column))
    return False


def _find_random_word(stem: str) -> str:
    """Return the first word with digits if it mixes them with letters, as a hash does. Spark's task number is none."""
    match = WORD_WITH_DIGIT.search(re.sub(r"part-\d+", "", stem))
    word = match[0] if match else ""
    is_mixed = len(word) >= 6 and len(re.findall("[0-9]+|[a-z]+", word)) >= 3 and "0000" not in word
    return "*" if "*" in word else word if is_mixed else ""


class NameOrder:
    """The order of all names that a source has had.

    Attributes:
        positions: The position of each name that has a date or a counter.
        is_random: The other names are mostly random, so that only modification times can order them.
    """

    def __init__(self, times: Mapping[str, int], file_order: str | None = None) -> None:
        """Read the names. ``times`` has the modification time of each."""
        self._times = times
        self._file_order = file_order
        self._parsed = {name: _parse_name(name) for name in times}
        self._members: dict[str, list[str]] = {}
        self._readings: dict[str, list[str]] = {}
        self.positions: dict[str, Position] = {}
        for name, parsed in self._parsed.items():
            self._members.setdefault(parsed.series, []).append(name)
        if file_order != MODIFIED:
            for series in self._members:
                self._read_series(series)
        others = [name for name in times if name not in self.positions]
        words = [self._parsed[name].random_word for name in others]
        # A word that the names share, such as s3export, is not random.
        self.is_random = 2 * (words.count("*") + len(set(words) - {"", "*"})) > max(len(others), 2)
        # A few of many random names look like a counter by chance.
        if self.is_random and len(others) > len(self.positions):
            self.positions = {name: place for name, place in self.positions.items() if place.day}

    def _read_series(self, series: str) -> None:
        members = {name: self._parsed[name] for name in self._members[series]}
        counts = {reading: sum(reading in parsed.days for parsed in members.values()) for reading in READINGS}
        readings = [reading for reading, count in counts.items() if count and count == max(counts.values())]
        if len(readings) > 1:
            # 30.01.26 is not in 2030.
            readings = [way for way in readings if not any(self._is_ahead(name, way) for name in members)] or readings
        if self._file_order and counts.get(self._file_order):
            readings = [self._file_order]
        self._readings[series] = readings
        is_counter = _is_counter(list(members.values()))
        has_order = is_counter or all(parsed.has_time for parsed in members.values())
        # A job's id before the date must not outweigh the time of day.
        start = 0 if is_counter else series.partition("@")[0].count("#")
        if readings or has_order:
            for name, parsed in members.items():
                day = next((parsed.days[reading] for reading in (*readings, *READINGS) if reading in parsed.days), None)
                self.positions[name] = Position(series, day, parsed.numbers[start:] if has_order else ())

    def _is_ahead(self, name: str, reading: str) -> bool:
        """Return whether a reading dates a file long after it was written."""
        return self._is_written_before(name, self._parsed[name].days.get(reading, datetime.date.min))

    def _is_written_before(self, name: str, day: datetime.date) -> bool:
        return (day - datetime.date(1970, 1, 1)).days - self._times[name] // (24 * HOUR_NS) >= MISTYPED_DAYS

    def find_mistyped(self) -> set[str]:
        """Find the names that are dated long after both their modification times and all plausible names."""
        days = {name: place.day for name, place in self.positions.items() if place.day}
        plausible = [day for name, day in days.items() if not self._is_written_before(name, day)]
        newest = max(plausible, default=datetime.date.max)
        return {name for name, day in days.items() if (day - newest).days >= MISTYPED_DAYS}

    def list_doubtful_pairs(self, names: Iterable[str]) -> list[tuple[str, str]]:
        """List the pairs of sorted names that mean an order which may be the reverse, such as x_final and x_v2.

        Names such as north and south mean none.
        """
        pairs = []
        last_of_kind: dict[str, str] = {}
        for name in names:
            text = SIX_DIGITS.sub("", VERSION_WORD.sub("", get_stem(name).lower()))
            kind = re.sub("[-_. ()]", "", text)
            before = last_of_kind.get(kind)
            if before and not self.precedes(before, name) and _may_be_newer(before, name):
                pairs.append((before, name))
            last_of_kind[kind] = name
        return pairs

    def list_restarts(self, names: Iterable[str]) -> list[tuple[list[str], list[str]]]:
        """Find each series of sorted names whose count seems to have restarted, as in 1231 and 0101.

        Returns:
            The names with the low numbers, which were all written later, and those with the high numbers.
        """
        if self._file_order is not None:
            return []
        series: dict[str, list[str]] = {}
        for name in names:
            if not self._parsed[name].days:
                series.setdefault(self._parsed[name].series, []).append(name)
        restarts = []
        for members in series.values():
            for index, (first, second) in enumerate(itertools.pairwise(members), start=1):
                if _is_jump(self._parsed[first].numbers, self._parsed[second].numbers):
                    low = members[:index]
                    high = members[index:]
                    pause = min(self._times[name] for name in low) - max(self._times[name] for name in high)
                    # Hourly files must count, but not the times that a copy of the folder has shuffled.
                    if pause > HOUR_NS // 2:
                        restarts.append((low, high))
        return restarts

    def get_day(self, name: str) -> datetime.date | None:
        """Return the date in a name."""
        return self.positions[name].day if name in self.positions else None

    def count_series(self, name: str) -> int:
        """Count the names in a name's series."""
        return len(self._members[self._parsed[name].series])

    def is_same_series(self, first: str, second: str) -> bool:
        """Return whether two names differ only in their dates and numbers."""
        return self._parsed[first].series == self._parsed[second].series

    def precedes(self, first: str, second: str) -> bool:
        """Return whether ``first`` is known to be older. Dates compare across series, and numbers only within one."""
        if self._file_order == MODIFIED:
            return self._times[first] < self._times[second]
        older = self.positions.get(first)
        newer = self.positions.get(second)
        if older is None or newer is None:
            return False
        if older.day and newer.day and older.day != newer.day:
            return older.day < newer.day
        return older.series == newer.series and older.numbers < newer.numbers

    def are_parallel(self, first: str, second: str) -> bool:
        """Return whether two ordered names seem to come from different partitions, as t+0+200 and t+1+100 do."""
        one = self.positions[first]
        other = self.positions[second]
        return one.day == other.day and one.numbers[:-1] != other.numbers[:-1] and not self._parsed[first].has_time

    def compare_with(self, names: Sequence[str]) -> Callable[[str], bool]:
        """Return a test of whether a name precedes any of ``names``. It looks only at the newest of them."""
        positions = {name: self.positions[name] for name in names if name in self.positions}
        ordered = sorted(
            positions, key=lambda name: (positions[name].day or datetime.date.min, positions[name].numbers)
        )
        last_of_series = {positions[name].series: name for name in ordered}
        if self._file_order == MODIFIED:
            ordered = sorted(names, key=self._times.__getitem__)

        def precedes_any(name: str) -> bool:
            newest = [*ordered[-1:], last_of_series.get(self._parsed[name].series, name)]
            return any(self.precedes(name, other) for other in newest)

        return precedes_any

    def sort(self, names: Iterable[str]) -> list[str]:
        """Sort by name, then reorder the dated names by date, and the random names by modification time."""
        ordered = sort_paths(names)
        if self._file_order == MODIFIED or (self.is_random and self._file_order is None):
            ordered = _sort_some(ordered, lambda name: None if name in self.positions else self._times[name])
        # Without the extension, 2026-05-06 goes before 2026-05-06-fixed.
        stems = {name: get_stem(name) for name in ordered if self.get_day(name)}
        rank = {stem: index for index, stem in enumerate(sort_paths(stems.values()))}
        ordered = _sort_some(ordered, lambda name: self._rank_dated(name, rank[stems[name]]) if name in stems else None)
        return self._put_initial_first(self._sort_each_series(ordered))

    def _sort_each_series(self, names: Sequence[str]) -> list[str]:
        """Let the dated names of each series change places by their times of day, so that 9am is before 3pm."""
        stacks: dict[str, list[str]] = {}
        for name in sorted(filter(self.get_day, reversed(names)), key=self.positions.__getitem__, reverse=True):
            stacks.setdefault(self.positions[name].series, []).append(name)
        return [stacks[self.positions[name].series].pop() if self.get_day(name) else name for name in names]

    def _put_initial_first(self, names: list[str]) -> list[str]:
        """Move a name such as initial.csv to the front if it was written well before all with a date or a counter."""
        if self._file_order in (NAME, ARRIVAL) or not self.positions:
            return names
        limit = min(map(self._times.__getitem__, self.positions)) - HOUR_NS
        return sorted(names, key=lambda name: self._times[name] >= limit)

    def _rank_dated(self, name: str, rank: int) -> tuple[Any, ...]:
        """Rank by date. Files of the same day that differ only in a random id rank by modification time."""
        position = self.positions[name]
        is_random = self._parsed[name].random_word and not position.numbers
        return position.day, self._times[name] if is_random else 0, rank

    def find_ambiguity(self, new: Iterable[str]) -> Ambiguity | None:
        """Find two files whose order depends on how their dates are read, such as day first or month first.

        The order is not in doubt if the modification times agree with the usual reading.
        """
        for name in new:
            parsed = self._parsed[name]
            readings = self._readings.get(parsed.series, [])
            if len(readings) > 1:
                for other in self._members[parsed.series]:
                    days = self._parsed[other].days
                    answers = {parsed.days[way] < days[way] for way in readings if way in days and way in parsed.days}
                    first, second = (name, other) if self.precedes(name, other) else (other, name)
                    if len(answers) > 1 and self._times[first] >= self._times[second]:
                        return Ambiguity(first, second, readings)
        return None


def _is_jump(first: Sequence[int], second: Sequence[int]) -> bool:
    """Return whether the first number in which two names differ grows by the `RESTART_FACTOR`."""
    for low, high in zip(first, second, strict=False):
        if low != high:
            return high >= RESTART_FACTOR * max(low, 1)
    return False


def _may_be_newer(first: str, second: str) -> bool:
    """Return whether a name may be a later version of another, or have a slightly later date of six digits."""
    for one, other in zip(SIX_DIGITS.findall(first), SIX_DIGITS.findall(second), strict=False):
        if one != other:
            others = read_date(other)
            return any(0 < (day - others.get(way, day)).days < MISTYPED_DAYS for way, day in read_date(one).items())
    return VERSION_WORD.findall(first.lower()) != VERSION_WORD.findall(second.lower())


def _sort_some(names: Sequence[str], get_key: Callable[[str], Any]) -> list[str]:
    """Sort the names that have a sort key among themselves. A name without a key keeps its index."""
    keyed = iter(sorted((name for name in names if get_key(name) is not None), key=get_key))
    return [name if get_key(name) is None else next(keyed) for name in names]
