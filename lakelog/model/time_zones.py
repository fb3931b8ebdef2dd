"""Spark's names for time zones."""

import re

SESSION_TIME_ZONE = "spark.sql.session.timeZone"
# The sign, hours and minutes of a zone such as +09:00, GMT-5 or Z.
FIXED_OFFSET = re.compile(r"(?:UTC|GMT|UT|Z)?(?:([+-])(\d\d?)(?::?(\d\d))?)?")


def to_duckdb_zone(zone: str) -> str:
    """Spell a zone for DuckDB, which rejects +05:30 and drops the minutes of UTC+05:30."""
    fixed = FIXED_OFFSET.fullmatch(zone)
    if fixed is None:
        return zone
    return f"GMT{fixed[1]}{int(fixed[2]):02}:{fixed[3] or '00'}" if fixed[1] else "UTC"
