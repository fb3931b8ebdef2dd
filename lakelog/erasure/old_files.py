"""A table's old files: how long they stay, whether they can be searched, and which of them contain a key."""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.model.durations import parse_delta_interval_ms
from lakelog.model.names import TableRef, quote_schema
from lakelog.model.spark_functions import F
from lakelog.storage import history, table_properties
from lakelog.storage.errors import get_condition, is_unsupported, translate_errors
from lakelog.storage.reader import open_table

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import StructType

IN_CATALOG = "which a catalog manages"
COLUMN_MAPPING = "which uses column mapping"
HAS_FEED = "which has a change data feed"
MAPPING_MODE = "delta.columnMapping.mode"
FEED = "delta.enableChangeDataFeed"
CHECKPOINT_POLICY = "delta.checkpointPolicy"


@dataclass(frozen=True)
class OldFiles:
    """The retention of one kind of old files. ``obstacle`` says why a search can miss a key in them, or is empty."""

    retention_ms: int
    obstacle: str


def describe_old_files(spark: SparkSession, table: TableRef) -> tuple[OldFiles, OldFiles]:
    """Describe a table's removed data files and its commit files."""
    stored = table_properties.read(spark, table) or {}
    former = _list_former_features(spark, table)
    obstacle = _find_common_obstacle(table, stored) or (COLUMN_MAPPING if MAPPING_MODE in former else "")
    has_feed = stored.get(FEED, "").lower() == "true" or FEED in former
    has_sidecars = stored.get(CHECKPOINT_POLICY, "").lower() == "v2" or CHECKPOINT_POLICY in former
    return (
        OldFiles(
            parse_delta_interval_ms(stored.get("delta.deletedFileRetentionDuration", "1 week")) or 0,
            obstacle or (HAS_FEED if has_feed else ""),
        ),
        OldFiles(
            parse_delta_interval_ms(stored.get("delta.logRetentionDuration", "30 days")) or 0,
            obstacle or ("which has V2 checkpoints" if has_sidecars else ""),
        ),
    )


def _list_former_features(spark: SparkSession, table: TableRef) -> set[str]:
    """Return the features that a commit in the history has turned on or off. The files that they wrote may remain."""
    if table.path is None:
        return set()
    commits = open_table(spark, table).aged_history()
    changes = " ".join(str(row["operationParameters"]) for row in commits if "PROPERTIES" in (row["operation"] or ""))
    return {name for name in (MAPPING_MODE, FEED, CHECKPOINT_POLICY) if name.lower() in changes.lower()}


def _find_common_obstacle(table: TableRef, stored: Mapping[str, str]) -> str:
    if table.path is None:
        return IN_CATALOG
    # The files then have generated column names.
    return COLUMN_MAPPING if stored.get(MAPPING_MODE, "none").lower() != "none" else ""


def count_matching_files(spark: SparkSession, folder: str, schema: StructType, condition: str) -> int:
    """Count the Parquet files below a directory that have a matching row. Unreadable ones count, because they may."""
    reader = spark.read.options(recursiveFileLookup="true", pathGlobFilter="*.parquet", ignoreCorruptFiles="true")
    with translate_errors(folder):
        try:
            files = reader.schema(schema).parquet(folder)
            addresses = history.list_input_files(files)
        except Exception as error:
            if get_condition(error).startswith("PATH_NOT_FOUND"):
                return 0
            raise
        by_file = files.groupBy(F.col("_metadata.file_name"))
        hits: dict[str, int] = dict(by_file.agg(F.count_if(F.expr(condition))).collect())
    without_rows = [address for address in addresses if address.rpartition("/")[2] not in hits]
    return sum(map(bool, hits.values())) + sum(not _is_readable(spark, address) for address in without_rows)


def _is_readable(spark: SparkSession, address: str) -> bool:
    """Return whether a file has a valid Parquet footer."""
    try:
        spark.read.parquet(address).schema  # noqa: B018
    except Exception:
        return False
    return True


def list_recoverable_tables(spark: SparkSession, schema: str, created_by: datetime.date) -> list[str]:
    """List the dropped tables that UNDROP can recover, except those created after a day. Only Databricks has any."""
    with translate_errors(schema):
        try:
            rows = (
                spark.sql(f"SHOW TABLES DROPPED IN {quote_schema(schema)}").select("tableName", "createdAt").collect()
            )
        except Exception as error:
            if get_condition(error).startswith("PARSE_SYNTAX_ERROR") or is_unsupported(error):
                return []
            raise
    days = [(name, re.match(r"\d{4}-\d\d-\d\d", str(created))) for name, created in rows]
    return sorted({name for name, day in days if day is None or day[0] <= created_by.isoformat()})
