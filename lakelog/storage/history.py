"""Table history and maintenance: time travel, RESTORE, OPTIMIZE and VACUUM."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.names import TableRef
from lakelog.model.spark_functions import F
from lakelog.storage.commits import (
    build_tag_conf,
    create_commit_tag,
    find_untagged_restore,
    find_version_by_tag,
    read_version_if_untagged,
)
from lakelog.storage.operation_conf import SHUFFLE_PARTITIONS
from lakelog.storage.statement import ignore_retention, lock_for_commit, override_conf, plan_once, small_statement
from lakelog.storage.tables import build_version_query, name_operations, overwrite, read, translate_errors

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row, SparkSession

# By default Spark lists directories with thousands of tasks, which takes a minute even for a small table.
LISTING_CONF = {"spark.sql.sources.parallelPartitionDiscovery.parallelism": "4"}
MIN_FILE_SIZE = "spark.databricks.delta.optimize.minFileSize"
MAX_FILE_SIZE = "spark.databricks.delta.optimize.maxFileSize"


def read_pinned(spark: SparkSession, table: TableRef, version: int | None) -> DataFrame:
    """Read a table version regardless of its age, or the current table if ``version`` is None.

    Use this for snapshot versions and for the version an operation is based on. If a table was idle for longer than its
    retention, Delta rejects its latest version as soon as another commit follows. Serverless sessions cannot disable
    that check, so there this behaves like `tables.read`.
    """
    if version is None:
        return read(spark, table)
    with translate_errors(table), ignore_retention(spark):
        rows = spark.sql(build_version_query(table, version))
        # Force analysis, which is lazy over Spark Connect.
        rows.schema  # noqa: B018
        return rows


def read_commits(spark: SparkSession, table: TableRef) -> list[Row]:
    """Read the full history, newest first.

    Each row has ``version``, ``age`` (milliseconds), ``operation``, and the ``properties`` and ``version`` entries of
    ``operationParameters``.

    Cost: one Spark job that opens every commit file.
    """
    with translate_errors(table), small_statement(spark):
        age = (F.unix_millis(F.current_timestamp()) - F.unix_millis("timestamp")).alias("age")
        parameters = F.map_filter("operationParameters", lambda name, _: name.isin("properties", "version")).alias(
            "operationParameters"
        )
        rows = spark.sql(f"DESCRIBE HISTORY {table.sql()}").select("version", age, "operation", parameters).collect()
    return sorted(name_operations(rows), key=lambda row: -int(row["version"]))


def restore(spark: SparkSession, table: TableRef, version: int) -> int | None:
    """RESTORE a table's rows, schema and properties, reverting everything committed since ``version``.

    Delta also writes a checkpoint and deletes commits older than the restored version's ``delta.logRetentionDuration``.

    Returns:
        The new version, or None if nothing changed. See `find_untagged_restore` for serverless sessions.

    Raises:
        NotFound: The version or one of its files no longer exists. The table is unchanged.
        Conflict: Another writer committed concurrently. The table is unchanged.

    Cost: compares the file lists of two versions and reads the latest commit. No data is read or written.
    """
    tag = create_commit_tag(None)
    with (
        lock_for_commit(spark, table),
        translate_errors(table),
        ignore_retention(spark),
        plan_once(spark),
        override_conf(spark, build_tag_conf(tag)),
    ):
        before = read_version_if_untagged(spark, table, tag)
        spark.sql(f"RESTORE TABLE {table.sql()} TO VERSION AS OF {int(version)}").collect()
        if before is None:
            return find_version_by_tag(spark, table, tag)
        return find_untagged_restore(spark, table, version, before)


def rewrite(spark: SparkSession, table: TableRef, version: int, *, partitioned_by: tuple[str, ...]) -> int:
    """Overwrite a table with the rows and schema of an earlier version, keeping its current properties.

    Raises:
        NotFound: The version or one of its files no longer exists. The table is unchanged.
        Conflict: Another writer committed concurrently. The table is unchanged.

    Cost: reads and writes that version's rows once, in one commit.
    """
    with ignore_retention(spark):
        return overwrite(read_pinned(spark, table, version), table, partitioned_by=partitioned_by)


def list_input_files(rows: DataFrame) -> list[str]:
    """List the URIs of a DataFrame's input files. Reads only the Delta log."""
    return list(rows.inputFiles())


def optimize(
    spark: SparkSession,
    table: TableRef,
    where: str | None = None,
    *,
    user_metadata: str | None = None,
    z_order: list[str] | None = None,
    conf: dict[str, str] | None = None,
) -> tuple[int, int]:
    """Compact small files and return the numbers of files (removed, added).

    Args:
        where: A predicate on partition columns and literals. Defaults to all partitions.
        z_order: Quoted columns by which to Z-order all files.
        conf: Session settings for the statement.

    Raises:
        Conflict: Another writer changed the same files. The table is unchanged.

    Cost: rewrites the files below Delta's target size. Does not conflict with reads or appends.
    """
    statement = f"OPTIMIZE {table.sql()}{f' WHERE {where}' if where else ''}"
    if z_order:
        statement += f" ZORDER BY ({', '.join(z_order)})"
    return count_files(run_maintenance(spark, table, statement, user_metadata, conf))


def count_files(result: list[Row]) -> tuple[int, int]:
    """Return the numbers of files (removed, added) in the result of OPTIMIZE or REORG."""
    metrics = result[0]["metrics"]
    return int(metrics["numFilesRemoved"]), int(metrics["numFilesAdded"])


def vacuum(spark: SparkSession, table: TableRef, *, user_metadata: str | None = None, lite: bool = False) -> None:
    """VACUUM a table, always with its own retention. Cost: lists all of its files, or with ``lite`` reads its log."""
    # Delta caches the list of files in the session's shuffle partitions, and reads it in seven stages.
    with override_conf(spark, {SHUFFLE_PARTITIONS: None}, is_narrow=True), small_statement(spark):
        run_maintenance(spark, table, f"VACUUM {table.sql()}{' LITE' if lite else ''}", user_metadata, LISTING_CONF)


def run_maintenance(
    spark: SparkSession, table: TableRef, statement: str, metadata: str | None, conf: dict[str, str] | None = None
) -> list[Row]:
    """Run a statement that changes no row, with lakelog's commit ``metadata``, and return its result."""
    settings = {**(conf or {}), **build_tag_conf(create_commit_tag(metadata))}
    with lock_for_commit(spark, table), translate_errors(table), override_conf(spark, settings):
        return spark.sql(statement).collect()
