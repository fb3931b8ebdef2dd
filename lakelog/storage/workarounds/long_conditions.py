"""Keep a long condition out of a table's history.

Delta prints a MERGE's condition into its commit, and DESCRIBE HISTORY loads all commits into the driver. With a Bloom
filter of 700 KB in each, a month of hourly runs would take 500 MB. Spark prints only the first arguments of a function,
so the condition becomes the last of many.

Affects: Delta 4.0 to 4.4.
"""

from __future__ import annotations

# This is Spark's default, which users often raise to silence a warning.
PRINTED_ARGUMENTS = 25
PRINTING_CONF = {"spark.sql.debug.maxToStringFields": str(PRINTED_ARGUMENTS)}


def abbreviate(condition: str) -> str:
    """Wrap a SQL condition so that commits and plans omit its text under `PRINTING_CONF`. NULL becomes true."""
    return f"least({'true, ' * PRINTED_ARGUMENTS}{condition})"
