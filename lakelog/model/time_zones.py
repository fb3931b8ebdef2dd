"""Spark's names for time zones."""

import re

SESSION_TIME_ZONE = "spark.sql.session.timeZone"
# The sign, hours and minutes of a zone such as +09:00, GMT-5 or Z.
FIXED_OFFSET = re.compile(r"(?:UTC|GMT|UT|Z)?(?:([+-])(\d\d?)(?::?(\d\d))?)?")
# The offsets in hours that the time zone database names, with the opposite sign: Etc/GMT-5 is UTC+5.
NAMED_OFFSETS = range(-12, 15)


def to_duckdb_zone(zone: str) -> str:
    """Spell a zone for DuckDB, which rejects +05:30 and drops the minutes of UTC+05:30.

    DuckDB 1.5 also rejects GMT+05:30, so only offsets that have no name are spelled that way.
    """
    fixed = FIXED_OFFSET.fullmatch(zone)
    if fixed is None:
        return zone
    if fixed[1] is None:
        return "UTC"
    sign, hours, minutes = fixed.groups(default="00")
    offset = int(sign + hours)
    if minutes == "00" and offset in NAMED_OFFSETS:
        return f"Etc/GMT{-offset:+}"
    return f"GMT{sign}{int(hours):02}:{minutes}"
