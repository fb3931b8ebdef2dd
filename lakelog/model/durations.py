"""Parse the durations that users write, and the intervals in Delta's table properties."""

from __future__ import annotations

import datetime
import math
import re
from decimal import Decimal

from lakelog.errors import InvalidRequest

# The expiry time of a snapshot that is kept forever: 9999-12-31T00:00:00Z.
FOREVER = 253402214400000
UNIT_MS = {
    "week": Decimal(604_800_000),
    "day": Decimal(86_400_000),
    "hour": Decimal(3_600_000),
    "minute": Decimal(60_000),
    "second": Decimal(1000),
    "millisecond": Decimal(1),
    "microsecond": Decimal("0.001"),
}
ABBREVIATIONS = {"s": "second", "min": "minute", "h": "hour", "d": "day"}
DURATION = re.compile(rf"(\d+(?:\.\d+)?)\s*(?:(second|minute|hour|day|week)s?|({'|'.join(ABBREVIATIONS)}))")
INTERVAL_PART = re.compile(rf"([+-]?)\s*(\d+\.?\d*|\.\d+)\s*({'|'.join(UNIT_MS)})s?")


def parse_duration_ms(duration: str | int | datetime.timedelta | None, *, what: str = "keep") -> int | None:
    """Convert a duration to milliseconds: ``90 days``, ``5 min``, ``forever``, a timedelta or milliseconds.

    Raises:
        InvalidRequest: The duration is invalid. Months are not accepted, because their length varies.
    """
    if isinstance(duration, datetime.timedelta):
        duration = duration // datetime.timedelta(milliseconds=1)
    if isinstance(duration, str):
        text = duration.strip().lower()
        if text == "forever":
            return FOREVER
        match = DURATION.fullmatch(text)
        if not match:
            raise InvalidRequest(
                f"{what}={duration!r}: write a number of seconds, minutes, hours, days or weeks, such as '90 days',"
                " or 'forever'."
            )
        duration = round(Decimal(match[1]) * UNIT_MS[match[2] or ABBREVIATIONS[match[3]]])
    if duration is not None and duration < 0:
        raise InvalidRequest(f"{what}={duration}: the duration must not be negative.")
    return duration


def parse_delta_interval_ms(interval: str | None) -> int | None:
    """Convert a Delta interval such as ``interval 1 week 2 days`` to milliseconds, or return None if it is not one."""
    # Delta accepts months and years only if there are none of them.
    text = re.sub(r"^\s*interval\s|(?<!\S)0+\s+(month|year)s?", "", (interval or "").lower())
    parts = INTERVAL_PART.findall(text)
    if not parts or INTERVAL_PART.sub("", text).strip():
        return None
    return math.ceil(sum(Decimal(sign + number) * UNIT_MS[unit] for sign, number, unit in parts))
