"""Read the change data feed of a Delta table."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import NotFound
from lakelog.model.names import TableRef, format_sql_list
from lakelog.model.spark_functions import F
from lakelog.storage import tables
from lakelog.storage.error_conditions import has_condition

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

FEED_COLUMNS = ("_change_type", "_commit_version", "_commit_timestamp")
NO_FEED = ("DELTA_MISSING_CHANGE_DATA", "DELTA_CHANGE_TABLE_FEED_DISABLED", "DELTA_CHANGE_DATA_FEED_INCOMPATIBLE")
# The protocol lets a writer leave a removed file's size and partition values out, but Delta's feed needs them.
INCOMPLETE_FEED = "DELTA_REMOVE_FILE_CDC_MISSING_EXTENDED_METADATA"


@dataclass(frozen=True)
class Changes:
    """The rows that a change removed and added. An updated row is in both, with its old and its new values."""

    removed: DataFrame
    added: DataFrame
    is_empty: bool = False


def read_changes(
    spark: SparkSession, table: TableRef, version: int, *, compare: Callable[[], Changes]
) -> Changes | None:
    """Return the changes of one version, or None if the feed was off or a schema change makes it unreadable.

    Args:
        compare: Finds the changes in another way, if the feed was on and the commit lacks what Delta needs for it.

    Cost: One Spark job, because Delta checks for the feed and its files only when a query runs.
    """
    try:
        feed = _read_feed(spark, table, version, version)
        rows = feed.count()
    except Exception as error:
        if has_condition(error, *NO_FEED):
            return None
        if has_condition(error, INCOMPLETE_FEED):
            return compare()
        raise
    is_removed = F.col("_change_type").isin("delete", "update_preimage")
    return Changes(
        removed=feed.filter(is_removed).drop(*FEED_COLUMNS),
        added=feed.filter(~is_removed).drop(*FEED_COLUMNS),
        is_empty=not rows,
    )


def read_inserts(spark: SparkSession, table: TableRef, versions: Sequence[int], column: str) -> DataFrame | None:
    """Return the rows that some versions inserted, with their version in ``column``. See `read_changes`."""
    try:
        feed = _read_feed(spark, table, versions[0], versions[-1])
        feed.isEmpty()
    except Exception as error:
        if has_condition(error, *NO_FEED, INCOMPLETE_FEED):
            return None
        raise
    inserts = feed.filter(f"_change_type = 'insert' AND _commit_version IN ({format_sql_list(versions)})")
    return inserts.withColumnRenamed("_commit_version", column).drop(*FEED_COLUMNS)


def _read_feed(spark: SparkSession, table: TableRef, first: int, last: int) -> DataFrame:
    reader = spark.read.format("delta").options(readChangeFeed=True, startingVersion=first, endingVersion=last)
    return reader.table(table.sql()) if table.path is None else reader.load(table.path)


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
