"""Restore the file layout of the latest and the published table: sort files that overlap or have the wrong size.

A bucket is also sorted if over `MAX_DELETED_FRACTION` of its rows are deleted. `rewrites` decides when to look.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from lakelog.latest import layout, silver
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.model import limits
from lakelog.model.names import TableRef
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import owner_layout
from lakelog.publishing.conversion import Conversion, has_char, has_required_parts, index_fields
from lakelog.publishing.definition import Definition
from lakelog.publishing.layout import Layout
from lakelog.publishing.owner_layout import ZOrder
from lakelog.storage import history, table_properties, tables
from lakelog.storage.reader import open_table
from lakelog.storage.rewriting import rewrite_rows

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# A bucket above this size is costly to rewrite, so a key may be in this many of its row groups before it is sorted.
LARGE_BUCKET_BYTES = 1 << 30
LARGE_BUCKET_DEPTH = 8
# Rewrite a bucket if deletion vectors hide more than this fraction of its rows.
MAX_DELETED_FRACTION = 0.2


class Rewrite(NamedTuple):
    """The numbers of files that a commit removed and added, and whether it left none of the earlier ones."""

    removed: int = 0
    added: int = 0
    is_whole: bool = False


@dataclass(frozen=True)
class BucketLayout:
    """Measurements of one bucket's files.

    Attributes:
        bucket: The bucket number.
        files: The number of files.
        size: Their bytes.
        rows: Their rows.
        stored_rows: Their rows, including those that deletion vectors hide. 0 if the table has no such feature.
        largest: The rows of the largest file.
        depth: The greatest number of row groups whose key ranges overlap.
    """

    bucket: int
    files: int
    size: int
    rows: int
    stored_rows: int
    largest: int
    depth: int

    def needs_sorting(self, table_rows: int, *, has_vectors: bool) -> bool:
        """Return whether a rewrite pays off. The limits allow for the uneven files that a rewrite produces."""
        file_rows = layout.compute_file_rows(table_rows, has_vectors=has_vectors)
        needed = layout.count_files(self.rows, self.size, table_rows=table_rows, has_vectors=has_vectors)
        fits_one_file = table_rows <= file_rows and self.size * table_rows <= layout.MAX_FILE_BYTES * self.rows / 2
        return (
            self.depth > (LARGE_BUCKET_DEPTH if self.size > LARGE_BUCKET_BYTES else 1)
            or self.files > (1 if fits_one_file else math.ceil(1.5 * needed) + 1)
            or self.largest > 2 * file_rows
            or self.rows < (1 - MAX_DELETED_FRACTION) * self.stored_rows
        )


def cluster_latest_table(log: TopicLog, *, force: bool = False) -> Rewrite:
    """Sort the buckets that need it in one commit, or with ``force`` all of them.

    The rows are read inside the transaction. They and the merge progress stay the same, so a merge that was planned
    earlier can still commit afterwards.

    Raises:
        Conflict: A concurrent commit changed the same files. The table is unchanged.

    Cost: scans all keys. The buckets to sort are then read twice and written once.
    """
    stored = table_properties.read(log.spark, log.silver) or {}
    missing = {name: text for name, text in layout.LAYOUT_PROPERTIES.items() if name not in stored}
    table_properties.change(log.spark, log.silver, missing)
    with tables.translate_errors(log.silver):
        current = silver.read_for_rewrite(log)
        buckets = measure_buckets(current.filter(F.col("bucket") > CONTROL_BUCKET), bucket="bucket", key="key")
    table_rows = sum(bucket.rows for bucket in buckets)
    has_vectors = log.config.flag("deletion.vectors")
    chosen = [bucket for bucket in buckets if force or bucket.needs_sorting(table_rows, has_vectors=has_vectors)]
    if not chosen:
        return Rewrite()
    rows = sum(bucket.rows for bucket in chosen)
    size = sum(bucket.size for bucket in chosen)
    files = layout.count_files(rows, size, table_rows=table_rows, has_vectors=has_vectors)
    where = f"bucket IN ({', '.join(str(bucket.bucket) for bucket in chosen)})"
    version = rewrite_rows(
        log.spark,
        log.silver,
        lambda rows: layout.sort_into_files(log.config, rows, files),
        where,
        conf=layout.KEEP_ORDER_CONF,
        # With row tracking, the rows get new IDs.
        is_change=stored.get("delta.enableRowTracking", "").lower() == "true",
    )
    return Rewrite(*_count_replaced_files(log, log.silver, version), is_whole=len(chosen) == len(buckets))


def cluster_published_table(
    log: TopicLog, definition: Definition, z_order: ZOrder | None, *, force: bool = False
) -> Rewrite:
    """Sort a published table by key if it needs that, or with ``force`` in any case.

    OPTIMIZE combines files regardless of their keys. It takes over if the table is tiny, has a layout that Delta
    maintains, or cannot be overwritten with its own rows. The owner's ``z_order`` is repeated. Apart from that, a table
    with ``publish.layout=keep`` keeps its order.
    """
    table = definition.table
    stored = Layout.read(definition)
    files_before = definition.detail["numFiles"]
    is_kept = owner_layout.is_kept(log)
    is_tiny = stored.size <= limits.REWRITTEN_TABLE_BYTES and not force
    may_z_order = (is_kept or not is_tiny) and not stored.is_clustered
    if may_z_order and z_order is not None and owner_layout.list_stored_columns(definition, z_order):
        if force or owner_layout.has_decayed(definition, z_order):
            # Databricks leaves out the files that it has already ordered, even if they hide rows.
            return _describe(files_before, *owner_layout.repeat_z_order(definition, z_order))
        return Rewrite()
    if is_kept and stored.is_by_key:
        return Rewrite()
    if is_tiny or not stored.is_by_key or not _can_overwrite(definition):
        return _describe(files_before, *history.optimize(log.spark, table))
    keys = Conversion(log.types, definition.schema).list_key_sql()
    with tables.translate_errors(table):
        current = tables.read_analyzed(log.spark, table)
        whole = next(iter(measure_buckets(current, bucket="0", key=f"struct({', '.join(keys)})")), None)
    if whole is None:
        return _describe(files_before, *history.optimize(log.spark, table))
    if not (force or whole.needs_sorting(whole.rows, has_vectors=stored.has_vectors)):
        return Rewrite()
    files = layout.count_files(whole.rows, whole.size, has_vectors=stored.has_vectors)
    order = [F.expr(key) for key in keys]
    version = rewrite_rows(
        log.spark,
        table,
        lambda rows: rows.repartitionByRange(files, *order).sortWithinPartitions(*order),
        F.lit(True),
        conf=layout.KEEP_ORDER_CONF,
    )
    return Rewrite(*_count_replaced_files(log, table, version), is_whole=True)


def _describe(files_before: int, removed: int, added: int) -> Rewrite:
    return Rewrite(removed, added, is_whole=removed >= files_before)


def _can_overwrite(definition: Definition) -> bool:
    """Return whether the table can be measured, and overwritten with the rows that Spark reads from it."""
    needs_conversion = any(
        has_char(field.dataType) or has_required_parts(field.dataType) for field in definition.schema
    )
    # A column of that name hides the one that `measure_buckets` needs.
    hides_files = "_metadata" in index_fields(definition.schema)
    return not (needs_conversion or hides_files or "rowTracking" in definition.features or definition.computed)


def _count_replaced_files(log: TopicLog, table: TableRef, version: int) -> tuple[int, int]:
    before = set(open_table(log.spark, table, version - 1).files())
    after = set(open_table(log.spark, table, version).files())
    return len(before - after), len(after - before)


def measure_buckets(stored: DataFrame, *, bucket: str, key: str) -> list[BucketLayout]:
    """Measure each bucket from its keys, which also works for types without statistics. Both are SQL expressions."""
    from pyspark.sql import Window

    # Delta exposes the row index only in tables that support deletion vectors.
    has_index = "row_index" in stored.select("_metadata").select("_metadata.*").columns
    rows = stored.selectExpr(
        f"{bucket} AS bucket",
        f"{key} AS key",
        *[f"_metadata.{name}" for name in ("file_name", "file_size", "file_block_start")],
        "_metadata.row_index" if has_index else "-1 AS row_index",
        f"monotonically_increasing_id() DIV {layout.ROW_GROUP_ROWS} AS run",
    )
    # Runs of consecutive rows stand in for the row groups, which Spark does not expose.
    groups = rows.groupBy("bucket", "file_name", "file_block_start", "run").agg(
        F.min("key").alias("low"),
        F.max("key").alias("high"),
        F.count("*").alias("rows"),
        F.max("row_index").alias("last"),
        # collect_set makes Spark aggregate by hash. For the minimum of a string alone, it would sort all rows.
        F.collect_set("file_size")[0].alias("size"),
    )
    # Sweep over the keys, counting the row groups that have begun and not yet ended.
    edges = groups.selectExpr("*", "stack(2, low, 1, high, -1) AS (edge, step)")
    swept = edges.withColumn("depth", F.sum("step").over(Window.partitionBy("bucket").orderBy("edge")))
    files = (
        swept.filter("step = 1")
        .groupBy("bucket", "file_name")
        .agg(F.sum("rows").alias("rows"), *[F.max(name).alias(name) for name in ("size", "last", "depth")])
    )
    buckets = files.groupBy("bucket").agg(
        F.count("*"), F.sum("size"), F.sum("rows"), F.sum(F.col("last") + 1), F.max("rows"), F.max("depth")
    )
    return [BucketLayout(*row) for row in sorted(buckets.collect())]
