"""Let Delta skip files by a TIMESTAMP column in a session whose default type is TIMESTAMP_NTZ.

Delta then parses the column's statistics as TIMESTAMP_NTZ, and compares them with the largest TIMESTAMP. An optimizer
rule converts that constant to local time, which overflows east of UTC, so any lower bound or equality on the column
fails with "long overflow". The rule only moves casts, so results are the same without it.

Affects: Delta 4.4.
"""

from __future__ import annotations

from collections.abc import Mapping

TIMESTAMP_TYPE = "spark.sql.timestampType"
EXCLUDED_RULES = "spark.sql.optimizer.excludedRules"
SETTINGS = (TIMESTAMP_TYPE, EXCLUDED_RULES)
UNWRAP_CASTS = "org.apache.spark.sql.catalyst.optimizer.UnwrapCastInBinaryComparison"


def build_conf(session_values: Mapping[str, str | None]) -> dict[str, str]:
    """Build the overrides for a session that has these values of `SETTINGS`. Keep the user's own exclusions."""
    if (session_values[TIMESTAMP_TYPE] or "").upper() != "TIMESTAMP_NTZ":
        return {}
    return {EXCLUDED_RULES: ",".join(filter(None, [session_values[EXCLUDED_RULES], UNWRAP_CASTS]))}
