"""Keep text out of what Spark logs about a session's queries."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from lakelog.storage.session import get_conf

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SETTING = "spark.sql.redaction.string.regex"


def redact_from_logs(spark: SparkSession, pattern: str) -> None:
    """Add a Java pattern to those that the session redacts, unless its platform forbids that setting."""
    current = get_conf(spark, SETTING)
    if pattern not in (current or ""):
        with contextlib.suppress(Exception):
            spark.conf.set(SETTING, f"(?:{current})|{pattern}" if current else pattern)
