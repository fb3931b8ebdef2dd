"""The file layout of the latest table: small files in key order, so that any engine can skip most of them.

The layout affects only cost. No reader or writer relies on it for correctness.

A first merge, a rebuild and every merge into a tiny table write sorted files that do not overlap. Any other merge
removes the replaced rows, by copying their files in order or with deletion vectors, and adds the changes as a sorted
file that overlaps others. A MERGE writes unsorted files. An import, a restore that copies rows, an erasure with
deletion vectors and a merge on serverless compute can combine files. The next sort separates them again.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from lakelog.model.config import TopicConfig
from lakelog.model.names import quote_identifier

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

ROW_GROUP_ROWS = 32_768
# A file holds this many times the square root of the table's rows. That balances the rows that a small merge rewrites
# against the files that a scan opens.
FILE_ROWS_FACTOR = 32
# A merge with deletion vectors rewrites no file but has a fixed cost for each, so its files are this many times larger.
DELETION_VECTOR_FACTOR = 16
MAX_FILE_BYTES = 128 << 20
# Parquet tries a dictionary on the first page of each row group, which is wasted on unique values.
SHORT_PAGES = {"parquet.page.row.count.limit": "4096"}
# An optimized write would shuffle the sorted rows, and auto compaction would combine files regardless of their keys.
KEEP_ORDER_PROPERTIES = {"delta.autoOptimize.optimizeWrite": "false", "delta.autoOptimize.autoCompact": "false"}
# Delta passes table properties on to the Parquet writer, so these also apply to other Spark jobs and on serverless.
LAYOUT_PROPERTIES = {
    "parquet.block.row.count.limit": str(ROW_GROUP_ROWS),
    # Limits row groups of wide rows, and all row groups on Spark 4.0, which ignores the row limit.
    "parquet.block.size": str(8 << 20),
    **SHORT_PAGES,
    **KEEP_ORDER_PROPERTIES,
}
# Session settings take precedence over table properties.
KEEP_ORDER_CONF = {
    "spark.databricks.delta.optimizeWrite.enabled": "false",
    "spark.databricks.delta.autoCompact.enabled": "false",
}


def compute_file_rows(table_rows: int, *, has_vectors: bool) -> int:
    """Return the target number of rows per file for a table of the given size."""
    rows = max(ROW_GROUP_ROWS, FILE_ROWS_FACTOR * math.isqrt(table_rows))
    return rows * DELETION_VECTOR_FACTOR if has_vectors else rows


def count_files(rows: int, size: int = 0, *, table_rows: int = 0, has_vectors: bool) -> int:
    """Return the number of files for ``rows`` rows of about ``size`` bytes, which may be part of a larger table."""
    file_rows = compute_file_rows(max(rows, table_rows), has_vectors=has_vectors)
    return max(1, math.ceil(rows / file_rows), math.ceil(size / MAX_FILE_BYTES))


def list_key_order(key: DataType) -> list[str]:
    """List the columns that sort rows by key. Spark sorts by a binary prefix of the first, which a STRUCT lacks."""
    return [f"key.{quote_identifier(name)}" for name in getattr(key, "names", [])] or ["key"]


def sort_into_files(config: TopicConfig, rows: DataFrame, files: int) -> DataFrame:
    """Sort rows by key into one Spark partition per file. For several files, Spark first samples the rows."""
    order = list_key_order(rows.schema["key"].dataType)
    if config.number("silver.buckets") > 1:
        order.insert(0, "bucket")
    return rows.repartitionByRange(files, *order).sortWithinPartitions(*order)


def build_rewrite_conf(combine_bytes: int = 0) -> dict[str, str]:
    """Build the settings under which Delta rewrites each file in its own task, and so keeps its order and key range.

    Two files share a task, and become one, only if they have at most ``combine_bytes`` together.
    """
    task_bytes = 2 * MAX_FILE_BYTES
    return {
        **KEEP_ORDER_CONF,
        "spark.sql.files.minPartitionNum": "1",
        "spark.sql.files.maxPartitionBytes": str(task_bytes),
        "spark.sql.files.openCostInBytes": str(task_bytes - min(combine_bytes, MAX_FILE_BYTES)),
    }
