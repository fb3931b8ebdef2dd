"""Read the change data feed of a Delta table."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import NotFound
from lakelog.model.names import TableRef
from lakelog.model.spark_functions import F
from lakelog.storage import tables
from lakelog.storage.error_conditions import has_condition

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

FEED_COLUMNS = ("_change_type", "_commit_version", "_commit_timestamp")
NO_FEED = ("DELTA_MISSING_CHANGE_DATA", "DELTA_CHANGE_TABLE_FEED_DISABLED", "DELTA_CHANGE_DATA_FEED_INCOMPATIBLE")


@dataclass(frozen=True)
class Changes:
    """The rows that a change removed and added. An updated row is in both, with its old and its new values."""

    removed: DataFrame
    added: DataFrame
    is_empty: bool = False


def read_changes(spark: SparkSession, table: TableRef, version: int) -> Changes | None:
    """Return the changes of one version, or None if the feed was off or a schema change makes it unreadable.

    Cost: One Spark job, because Delta checks for the feed and its files only when a query runs.
    """
    reader = spark.read.format("delta").options(readChangeFeed=True, startingVersion=version, endingVersion=version)
    try:
        feed = reader.table(table.sql()) if table.path is None else reader.load(table.path)
        rows = feed.count()
    except Exception as error:
        if has_condition(error, *NO_FEED):
            return None
        raise
    is_removed = F.col("_change_type").isin("delete", "update_preimage")
    return Changes(
        removed=feed.filter(is_removed).drop(*FEED_COLUMNS),
        added=feed.filter(~is_removed).drop(*FEED_COLUMNS),
        is_empty=not rows,
    )


@contextlib.contextmanager
def translate_missing_files(table: TableRef) -> Iterator[None]:
    """Apply `tables.translate_errors`, but report a missing file as `NotFound`: VACUUM is not damage."""
    with tables.translate_errors(table):
        try:
            yield
        except Exception as error:
            if has_condition(error, "FAILED_READ_FILE.FILE_NOT_EXIST") or "FileNotFoundException" in str(error):
                raise NotFound(f"{table}: a file of an earlier version has been removed.") from error
            raise
