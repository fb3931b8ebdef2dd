"""Read the date and the time of day in a file's name. No I/O."""

from __future__ import annotations

import contextlib
import datetime
import itertools
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

# The ways to read a date, most usual first, each with the positions of the year, the month and the day.
READINGS = {"year_first": (0, 1, 2), "month_first": (2, 0, 1), "day_first": (2, 1, 0)}
MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
YEAR = r"(?:19[7-9]\d|20\d\d)"
MONTH = rf"(?<![a-z])(?:{'|'.join(MONTHS)})(?:r?uary|ch|il|e|y|ust|t|t?ember|ober)?(?![a-z])"
# What separates the fields of a date, including folders such as month=05.
GAP = r"(?:[-_. /]|/[a-z]+=)"
DATES = [
    re.compile(rf"(?<!\d){pattern}", re.ASCII)
    for pattern in (
        rf"({YEAR}){GAP}(\d\d?|{MONTH}){GAP}(\d\d?)(?!\d)",
        rf"(\d\d?){GAP}(\d\d?){GAP}({YEAR})(?!\d)",
        rf"({MONTH}){GAP}?(\d\d?),?{GAP}({YEAR})(?!\d)",
        rf"(\d\d?){GAP}?({MONTH}){GAP}?({YEAR}|\d\d)(?!\d)",
        rf"(){GAP}?({MONTH}){GAP}?({YEAR})(?!\d)",
        rf"({YEAR}){GAP}?({MONTH})()",
        rf"({YEAR})([01]\d)([0-3]\d)",
        rf"(\d\d)(\d\d)({YEAR})(?=(?:\d{{4}}|\d{{6}}(?:\d{{3}})*)?(?!\d))",
        r"(\d\d)[-_.](\d\d)[-_.](\d\d)(?!\d)",
        rf"({YEAR})-(\d\d)()(?!\d)",
        rf"()(\d\d)-({YEAR})(?!\d)",
    )
]
UNIQUE_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?=[0-9]*[a-f])[0-9a-f]{20,}")
TWELVE_HOUR_TIME = re.compile(rf"@(?:{GAP}|a?t)*(1[0-2]|0?[1-9])((?:[-_.: ]?[0-5]\d){{0,2}}){GAP}?([ap])m(?![a-z])")
# Seconds since 1970, or their thousandths, millionths or billionths, as in Airbyte's 2025_06_22_1750557600000_0.csv.
EPOCH = re.compile(r"(?<!\d)\d{10}(?:\d{3}){0,3}(?!\d)")
# Hours and minutes after the date, and optionally seconds. A single number is more likely that of a part.
CLOCK_TIME = re.compile(
    rf"@(?!{GAP}{EPOCH.pattern})(?:{GAP}|t)?([01]\d|2[0-3])[-_.:]?([0-5]\d)(?:[-_.:]?([0-5]\d)\d*)?(?!\d)"
)
# A date lasts from this many seconds before its noon in UTC until as many after it, in one time zone or another.
DATE_REACH_SECONDS = (12 + 14) * 3600
# A file's name with the folders above it that consist of numbers, such as 2026/05/06 or day=2026-05-06.
OWN_NAME = re.compile(r"(?:^|/)((?:(?:\w+=)?\d[-\d_.:T]*/)*[^/]+)/?$")


class DatedName(NamedTuple):
    """A name in lower case, taken apart.

    Attributes:
        rest: The name with @ for its date, * for a unique id, and its time of day in 24 hours.
        date: The date as it is spelled, or an empty string.
        days: The date under each of the `READINGS` that is valid.
    """

    rest: str
    date: str
    days: Mapping[str, datetime.date]


def split_date(name: str) -> DatedName:
    """Separate the date from the rest of a name, which may include folders."""
    text = UNIQUE_ID.sub("*", name.lower())
    days: dict[str, datetime.date] = {}
    date = ""
    # A file's own date goes before that of its folder, which may be the day on which it was archived.
    starts = dict.fromkeys([text.rfind("/") + 1, 0])
    if match := next(filter(None, (_find_date(text, start) for start in starts)), None):
        days = read_date(match.groups())
        date = match[0]
        text = TWELVE_HOUR_TIME.sub(_format_time, f"{text[: match.start()]}@{text[match.end() :]}")
    return DatedName(text, date, days)


def read_dump_time(paths: Sequence[str], day: datetime.date | None = None) -> datetime.datetime | None:
    """Return when a dump was taken, in UTC, or None unless the names of its files agree on one date.

    Args:
        day: The date, if the names of other dumps have settled it. By itself, ``02-01-2026`` is ambiguous.
    """
    names = [split_date(match[1]) for match in map(OWN_NAME.search, paths) if match]
    days = {day} if day else {reading for name in names for reading in name.days.values()}
    if len(days) != 1:
        return None
    clocks = {match.groups("0") for name in names if (match := CLOCK_TIME.search(name.rest))}
    midnight = datetime.datetime.combine(days.pop(), datetime.time(), datetime.UTC)
    # Numbers that differ between the files count the parts.
    if len(clocks) != 1:
        return _read_epoch(names, midnight) or midnight
    hour, minute, second = map(int, clocks.pop())
    return midnight.replace(hour=hour, minute=minute, second=second)


def _read_epoch(names: Sequence[DatedName], midnight: datetime.datetime) -> datetime.datetime | None:
    """Return the earliest `EPOCH` that falls on the names' date in some time zone. Any other number is an id."""
    noon = midnight.replace(hour=12).timestamp()
    numbers = [int(digits[:10]) for name in names for digits in EPOCH.findall(name.rest)]
    seconds = [number for number in numbers if abs(number - noon) <= DATE_REACH_SECONDS]
    return datetime.datetime.fromtimestamp(min(seconds), datetime.UTC) if seconds else None


def read_dump_times(dumps: Sequence[Sequence[str]], names: Sequence[str] = ()) -> list[datetime.datetime | None]:
    """Apply `read_dump_time` to the paths of dumps that are in order, which can settle how to read ``02-01-2026``.

    Args:
        names: Each dump's name below its source's directory, or a blank. Any of those folders may have the date.
    """
    matches = [OWN_NAME.search(paths[0]) if paths else None for paths in dumps]
    days = [
        split_date(name or (match[1] if match else "")).days
        for name, match in itertools.zip_longest(names, matches, fillvalue=None)
    ]
    # A name with the year first says nothing about the others.
    doubtful = [options for options in days if options and set(options) != {"year_first"}]

    def fits(reading: str) -> bool:
        found = [options[reading] for options in doubtful if reading in options]
        return len(found) == len(doubtful) and found == sorted(found)

    readings = list(filter(fits, READINGS))
    times = []
    for paths, options in zip(dumps, days, strict=True):
        possible = {options[reading] for reading in readings if reading in options}
        times.append(read_dump_time(paths, possible.pop() if len(possible) == 1 else None))
    return times


def _find_date(text: str, start: int) -> re.Match[str] | None:
    """Find a valid date by the first matching pattern of `DATES`, unless it overlaps a likelier date.

    In ``01-14-2026_09-15-00``, the year and the time of day also look like a date.
    """
    matches = [match for pattern in DATES if (match := pattern.search(text, start)) and read_date(match.groups())]
    if not matches:
        return None
    return next((rival for rival in matches[1:] if _is_likelier(rival, matches[0])), matches[0])


def _is_likelier(rival: re.Match[str], date: re.Match[str]) -> bool:
    """Return whether ``rival``, which starts earlier and overlaps ``date``, is the real date. The separators decide."""
    if not (rival.start() < date.start() < rival.end() and all(rival.groups())):
        return False
    gaps = set(re.findall("[-_. /]", date[0]))
    rival_gaps = set(re.findall("[-_. /]", rival[0]))
    shares_year = len(rival[3]) == len(date[1]) == 4
    if len(gaps) > 1:
        return shares_year or len(rival_gaps) == 1
    # The numbers before the date in v1_2_2026_01_05 or store_1_2_2026-01-05 are no part of it.
    if gaps == rival_gaps:
        return shares_year and not rival.string[: rival.start()][-1:].isalpha()
    return shares_year and len(rival_gaps) <= 1 and rival_gaps <= {"-", "."}


def _format_time(time: re.Match[str]) -> str:
    """Rewrite a `TWELVE_HOUR_TIME` with 24 hours."""
    hour = int(time[1]) % 12 + (12 if time[3] == "p" else 0)
    return f"@_{hour:02}{time[2]}"


def read_date(fields: Sequence[str]) -> dict[str, datetime.date]:
    """Return the valid readings of three fields. The day is empty in the name of a monthly file."""
    days = {}
    for reading, positions in READINGS.items():
        year, month, day = (fields[position] for position in positions)
        if len(year) not in (2, 4) or (month.isalpha() and len(year) == 2 and reading == "year_first"):
            continue
        with contextlib.suppress(ValueError):
            days[reading] = datetime.date(
                year=int(year if len(year) == 4 else f"20{year}"),
                month=MONTHS.index(month[:3]) + 1 if month.isalpha() else int(month),
                day=int(day or 1),
            )
    return days
