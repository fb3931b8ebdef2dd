"""Spark's reader for plain files, with options that override the session's settings.

Options also hold on serverless compute, and in a DataFrame that is evaluated after the operation. Delta's connector
drops them, so they cannot protect the read of a table.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pyspark.sql import DataFrameReader, SparkSession

STRICT_OPTIONS = {"ignoreMissingFiles": "false", "ignoreCorruptFiles": "false"}


def escape_glob(path: str) -> str:
    """Escape the special characters of Hadoop's glob patterns."""
    return re.sub(r"([\[\]{}*?\\])", r"\\\1", path)


def create_reader(spark: SparkSession) -> DataFrameReader:
    """Create a reader that fails on a missing or corrupt file. The session may be set to skip such a file."""
    return spark.read.options(**STRICT_OPTIONS)
