"""Rewrite a table's files without the rows that deletion vectors hide, also where Delta's REORG does not."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.model.names import TableRef, quote_identifier
from lakelog.storage import history
from lakelog.storage.catalog import build_restricted_error
from lakelog.storage.commits import get_commit_tag
from lakelog.storage.errors import denies_path_access
from lakelog.storage.file_reader import create_reader, escape_glob
from lakelog.storage.rewriting import rewrite_rows
from lakelog.storage.tables import read, read_detail, read_history, translate_errors

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

REORG_DEFECTS = (
    # The tasks of Delta 4.4 ask for the session, which only an executor inside the driver has.
    "No active or default Spark session found",
    # Delta 4.0.0 calls a constructor that Spark 4.0.2 lacks.
    "ParquetToSparkSchemaConverter.<init>",
)
CANNOT_PURGE = "the REORG of this version of Delta fails on this Spark, so its deleted rows cannot be purged"
CANNOT_PURGE_CLUSTERED = (
    "this version of Delta does not purge deleted rows from clustered files, and the table cannot be overwritten with"
    " its own rows"
)
MIN_REWRITTEN_FILE_BYTES = 16 << 20


def purge(spark: SparkSession, table: TableRef, *, is_clustered: bool) -> None:
    """Rewrite the files that have deletion vectors, so that no live file contains a deleted row.

    Raises:
        Conflict: Another writer changed the same files. The table is unchanged.
        InvalidRequest: This Spark cannot rewrite them (CATALOG_RESTRICTED).
    """
    if purge_files(spark, table, is_clustered=is_clustered) is None and not _was_just_rewritten(spark, table):
        _rewrite_all_files(spark, table)


def purge_files(spark: SparkSession, table: TableRef, *, is_clustered: bool) -> tuple[int, int] | None:
    """Rewrite the files that have deletion vectors, and return their numbers (removed, added).

    With liquid clustering, open-source Delta skips the files that it has clustered, so all files are copied if hidden
    rows are left. For another table, return None if this Delta's REORG fails on this Spark.

    Raises:
        InvalidRequest: A clustered table cannot be copied (CATALOG_RESTRICTED).
    """
    files = _reorganize(spark, table)
    if not is_clustered:
        return files
    try:
        is_purged = not _has_hidden_rows(spark, table)
    except Exception as error:
        if not denies_path_access(error):
            raise
        # Only Unity Catalog does that, and Databricks purges clustered tables.
        return files
    return (files or (0, 0)) if is_purged else _copy_all_files(spark, table)


def _has_hidden_rows(spark: SparkSession, table: TableRef) -> bool:
    """Return whether the table's files have more rows than the table. Cost: reads their footers."""
    with translate_errors(table):
        rows = history.read_pinned(spark, table, read_history(spark, table, 1)[0]["version"])
        paths = [escape_glob(unquote(uri)) for uri in history.list_input_files(rows)]
        return bool(paths) and create_reader(spark).schema("_lakelog_unused INT").parquet(*paths).count() > rows.count()


def _copy_all_files(spark: SparkSession, table: TableRef) -> tuple[int, int]:
    """Overwrite a table with its own rows, in their order, in a commit that streams skip."""
    from pyspark.errors import AnalysisException

    before = read_detail(spark, table)
    # With row tracking, the rows would get new ids.
    if "rowTracking" in before["tableFeatures"]:
        raise build_restricted_error(table, CANNOT_PURGE_CLUSTERED)
    files = max(1, before["numFiles"])
    try:
        # Delta drops the clustering in an overwrite without replaceWhere.
        rewrite_rows(spark, table, lambda rows: rows.coalesce(files), "true", conf={})
    except AnalysisException as error:
        # For example, Delta rejects the values of an identity column.
        raise build_restricted_error(table, CANNOT_PURGE_CLUSTERED) from error
    return before["numFiles"], read_detail(spark, table)["numFiles"]


def _reorganize(spark: SparkSession, table: TableRef) -> tuple[int, int] | None:
    statement = f"REORG TABLE {table.sql()} APPLY (PURGE)"
    try:
        return history.count_files(history.run_maintenance(spark, table, statement, None))
    except Exception as error:
        if not any(defect in str(error) for defect in REORG_DEFECTS):
            raise
        return None


def _rewrite_all_files(spark: SparkSession, table: TableRef) -> None:
    """Rewrite a table without changing a row. Without ZORDER, OPTIMIZE skips a file that it cannot combine."""
    detail = read_detail(spark, table)
    column = _choose_order_column(read(spark, table).drop(*detail["partitionColumns"]))
    if column is None or "clustering" in detail["tableFeatures"]:
        raise build_restricted_error(table, CANNOT_PURGE)
    file_bytes = max(MIN_REWRITTEN_FILE_BYTES, detail["sizeInBytes"] // max(1, detail["numFiles"]))
    conf = {
        history.MAX_FILE_SIZE: str(file_bytes),
        "spark.databricks.delta.optimize.zorder.checkStatsCollection.enabled": "false",
    }
    removed, _ = history.optimize(spark, table, z_order=[column], conf=conf)
    if removed < detail["numFiles"]:
        raise build_restricted_error(table, CANNOT_PURGE)


def _choose_order_column(rows: DataFrame) -> str | None:
    """Return the first field of the key, or else the first column, that has a simple type."""
    from pyspark.sql.types import AtomicType, VariantType

    for column in sorted(rows.schema, key=lambda column: column.name != "key"):
        name = quote_identifier(column.name)
        fields = {f"{name}.{quote_identifier(field.name)}": field for field in getattr(column.dataType, "fields", ())}
        for path, field in (fields or {name: column}).items():
            if isinstance(field.dataType, AtomicType) and not isinstance(field.dataType, VariantType):
                return path
    return None


def _was_just_rewritten(spark: SparkSession, table: TableRef) -> bool:
    """Return whether `_rewrite_all_files` made the newest commit, and so all files. An erasure purges twice."""
    commit = read_history(spark, table, 1)[0]
    is_ordered = (commit["operationParameters"] or {}).get("zOrderBy", "[]") != "[]"
    return is_ordered and bool(get_commit_tag(commit)) and commit["readVersion"] == commit["version"] - 1
