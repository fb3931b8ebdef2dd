"""Catch a time that was probably meant in another time zone."""

from __future__ import annotations

import contextlib
import datetime
import time
import zoneinfo
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.model.point_in_time import parse_written_time
from lakelog.model.time_zones import FIXED_OFFSET, SESSION_TIME_ZONE
from lakelog.model.warning import warn

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

UTC = datetime.UTC
# The clock that dates commits may be ahead of this machine's.
MAX_CLOCK_SKEW = datetime.timedelta(minutes=1)


def require_past(point: object) -> None:
    """Raise `InvalidRequest` if the target of a restore is a future time, by the system's clock as for commits."""
    when = parse_written_time(point)
    if when is None:
        return
    when = when.replace(tzinfo=when.tzinfo or UTC)
    now = datetime.datetime.fromtimestamp(time.time_ns() // 10**9, UTC)
    if when > now + MAX_CLOCK_SKEW:
        raise InvalidRequest(
            f"{when.isoformat()} is in the future: it is now {now.isoformat()}.",
            effect="Nothing was changed.",
            fix="Give an earlier time. A time is UTC unless it ends in an offset such as +09:00.",
        )


def warn_about_zone(spark: SparkSession | None, point: object) -> None:
    """Warn if a time has no zone, and the session or the machine does not show times in UTC."""
    when = parse_written_time(point)
    if when is None or when.tzinfo is not None:
        return
    readings: dict[str, datetime.datetime | None] = {}
    if spark is not None:
        zone = str(spark.conf.get(SESSION_TIME_ZONE))
        readings[f"the Spark session's time zone is {zone}"] = _localize(when, zone)
    with contextlib.suppress(OverflowError, OSError, ValueError):
        readings[f"this machine's time zone is {when.astimezone().tzname()}"] = when.astimezone()
    for fact, local in readings.items():
        if local is None or local.utcoffset():
            spelled = local.isoformat() if local else "its offset"
            warn(
                f"{when.isoformat()} has no time zone and is read as UTC, but {fact}. Write {spelled} for that zone,"
                f" or {when.isoformat()}Z for UTC."
            )
            return


def _localize(when: datetime.datetime, zone: str) -> datetime.datetime | None:
    """Place a time in one of Spark's zones, or return None if Python does not know the zone."""
    if fixed := FIXED_OFFSET.fullmatch(zone):
        offset = datetime.timedelta(hours=int(fixed[2] or 0), minutes=int(fixed[3] or 0))
        return when.replace(tzinfo=datetime.timezone(-offset if fixed[1] == "-" else offset))
    with contextlib.suppress(zoneinfo.ZoneInfoNotFoundError, ValueError):
        return when.replace(tzinfo=zoneinfo.ZoneInfo(zone))
    return None
