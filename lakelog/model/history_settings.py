"""The names and the syntax of the topic settings that shape its history."""

from __future__ import annotations

import datetime
import re

KEEP = "history.keep"
TIME = "history.time"
NAMES = "history.names"
OPEN_END = "history.open.end"
# The columns that the history adds, without their leading underscores.
PERIOD_COLUMNS = ("valid_from", "valid_to", "is_current", "period_id")
TIME_TEXT = re.compile(r"\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.(\d{1,6}))?)?)?", re.ASCII)
# An earlier open end would soon precede the start of new periods.
MIN_OPEN_END_YEAR = 2038


def parse_names(text: str) -> dict[str, str]:
    """Parse ``_valid_from=start_at,_valid_to=end_at`` into the new name of each of those `PERIOD_COLUMNS`.

    Raises:
        ValueError: An item is malformed, or a column or a name occurs twice.
    """
    names: dict[str, str] = {}
    for item in filter(str.strip, text.split(",")):
        old, _, new = (part.strip() for part in item.partition("="))
        column = old.lower().removeprefix("_")
        if column not in PERIOD_COLUMNS:
            known = ", ".join(f"_{name}" for name in PERIOD_COLUMNS)
            raise ValueError(f"must be pairs such as _valid_from=start_at, and {old!r} is not one of {known}")
        if not re.fullmatch(r"\w+", new):
            raise ValueError(f"must give {old} a name of letters, digits and underscores, as in {old}=my_name")
        if column in names:
            raise ValueError(f"must rename {old} only once")
        names[column] = new
    result = [names.get(column, f"_{column}").lower() for column in PERIOD_COLUMNS]
    if repeated := [name for name in result if result.count(name) > 1]:
        raise ValueError(f"must not give two columns the name {repeated[0]}")
    return names


def normalize_names(text: str) -> str:
    """Return a value of ``history.names`` as it is stored."""
    return ",".join(f"_{column}={name}" for column, name in parse_names(text).items())


def parse_open_end(text: str) -> datetime.datetime | None:
    """Parse a date with an optional time of day, in UTC. Return None if the text is blank.

    Raises:
        ValueError: The text is something else.
    """
    if not text.strip():
        return None
    problem = "must be a date such as 9999-12-31, with an optional time such as 23:59:59"
    match = TIME_TEXT.fullmatch(text.strip())
    if match is None:
        raise ValueError(problem)
    try:
        end = datetime.datetime.fromisoformat(match[0])
    except ValueError:
        raise ValueError(problem) from None
    if end.year < MIN_OPEN_END_YEAR:
        raise ValueError(f"must be later than every change, so in {MIN_OPEN_END_YEAR} or later, such as 9999-12-31")
    return end.replace(tzinfo=datetime.UTC)


def normalize_open_end(text: str) -> str:
    """Return a value of ``history.open.end`` as it is stored."""
    parse_open_end(text)
    return text.strip()
