"""Format Spark's intervals as DuckDB does, so that an export does not depend on the engine."""

from __future__ import annotations

import datetime
from typing import Any

DAY_TIME = "daytimeinterval"
YEAR_MONTH = "yearmonthinterval"
# The result of make_interval, which has months, days and a time.
CALENDAR = "interval"
INTERVAL_TYPES = (DAY_TIME, YEAR_MONTH, CALENDAR)
MICROSECOND = datetime.timedelta(microseconds=1)


def format_interval(value: Any, data_type: Any) -> str:
    """Format a timedelta, or the months, days and timedelta from `frames.prepare_for_collect`: ``1 day 02:00:00``."""
    if isinstance(value, datetime.timedelta):
        months = 0
        # INTERVAL 36 HOURS stays in hours.
        days = abs(value).days if data_type.startField == data_type.DAY else 0
        days = -days if value.days < 0 else days
        time = value - datetime.timedelta(days=days)
    else:
        months, days, time = value
    years = int(months / 12)
    counts = {"year": years, "month": months - 12 * years, "day": days}
    parts = [f"{count} {unit}{'' if abs(count) == 1 else 's'}" for unit, count in counts.items() if count]
    if time or not parts:
        seconds, micros = divmod(abs(time) // MICROSECOND, 1_000_000)
        sign = "-" if time.days < 0 else ""
        fraction = f".{micros:06}".rstrip("0").rstrip(".")
        parts.append(f"{sign}{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}{fraction}")
    return " ".join(parts)
