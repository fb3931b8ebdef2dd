"""Read Parquet files with Spark, merging their schemas."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


def read_parquet(spark: SparkSession, paths: Sequence[str]) -> DataFrame | None:
    """Read Parquet files. Return None if Spark does not support a column type (nanosecond timestamps).

    A column missing from a file is NULL there, as it would be if the file were appended alone.

    Raises:
        InvalidRequest: A column has different types in two files, a name is duplicated, or there is no file.

    Cost: the footer of each file is read.
    """
    try:
        # Without mergeSchema, Spark applies one file's schema to all of them.
        rows = spark.read.option("mergeSchema", "true").parquet(*paths)
        # Spark Connect analyzes lazily, so trigger schema errors here.
        rows.schema  # noqa: B018
        return rows
    except Exception as error:
        if "PARQUET_TYPE_ILLEGAL" in str(error):
            return None
        translated = translate_schema_error(error, paths)
        if translated is None:
            raise
        raise translated from error


def translate_schema_error(error: Exception, paths: Sequence[str]) -> InvalidRequest | None:
    """Translate a Spark schema error to `InvalidRequest`. Return None for other errors."""
    if "CANNOT_MERGE" in str(error):
        match = re.search(r'data types "([^"]*)" and "([^"]*)"', str(error))
        return build_type_conflict_error(
            f"{match.group(1)} and {match.group(2)}" if match else "the schemas cannot be merged"
        )
    if "UNABLE_TO_INFER_SCHEMA" in str(error):
        return InvalidRequest(f"{', '.join(paths[:3])}: there is no Parquet file. Nothing was written.")
    if "COLUMN_ALREADY_EXISTS" in str(error):
        match = re.search(r"The column `(.*)` already exists", str(error))
        name = f": {match.group(1)}" if match else ""
        return InvalidRequest(
            f"{', '.join(paths[:3])}: two columns have the same name, ignoring case{name}. Nothing was written."
            " Rename or drop one of them."
        )
    return None


def build_type_conflict_error(details: str) -> InvalidRequest:
    """Build the error for files whose column types conflict."""
    return InvalidRequest(
        f"The Parquet files have conflicting column types: {details}. Append them one by one, or cast the columns."
    )
