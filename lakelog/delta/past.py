"""Table history and maintenance: time travel, RESTORE, OPTIMIZE and VACUUM."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.delta.commits import carries, carrying, signed, version_with
from lakelog.delta.statement import (
    beyond_retention,
    committing,
    during,
    interpreted,
    plan_once,
    planned_beyond_retention,
)
from lakelog.delta.tables import as_of, door, overwrite, read
from lakelog.model.names import TableRef

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row, SparkSession

# By default Spark lists directories with thousands of tasks, which takes a minute even for a small table.
FEW_TASKS = {"spark.sql.sources.parallelPartitionDiscovery.parallelism": "4"}


def pinned(spark: SparkSession, table: TableRef, version: int | None) -> DataFrame:
    """Read a table version regardless of its age, or the current table if ``version`` is None.

    Use this for snapshot versions and for the version an operation is based on. If a table was idle for longer than its
    retention, Delta rejects its latest version as soon as another commit follows. Serverless sessions cannot disable
    that check, so there this behaves like `tables.read`.
    """
    if version is None:
        return read(spark, table)
    with door(table), planned_beyond_retention(spark):
        rows = spark.sql(as_of(table, version))
        # Force analysis, which is lazy over Spark Connect.
        rows.schema  # noqa: B018
        return rows


def commits(spark: SparkSession, table: TableRef) -> list[Row]:
    """Read the full history, newest first.

    Each row has ``version``, ``age`` (milliseconds), ``operation``, and the ``properties`` and ``version`` entries of
    ``operationParameters``.

    Cost: one Spark job that opens every commit file.
    """
    from pyspark.sql import functions as F

    with door(table), interpreted(spark):
        age = (F.unix_millis(F.current_timestamp()) - F.unix_millis("timestamp")).alias("age")
        parameters = F.map_filter("operationParameters", lambda name, _: name.isin("properties", "version")).alias(
            "operationParameters"
        )
        rows = spark.sql(f"DESCRIBE HISTORY {table.sql()}").select("version", age, "operation", parameters).collect()
    return sorted(rows, key=lambda row: -int(row["version"]))


def restore(spark: SparkSession, table: TableRef, version: int) -> int | None:
    """RESTORE a table's rows, schema and properties, reverting everything committed since ``version``.

    Delta also writes a checkpoint and deletes commits older than the restored version's ``delta.logRetentionDuration``.

    Returns:
        The new version, or None if nothing changed or the session cannot tag commits (serverless).

    Raises:
        NotFound: The version or one of its files no longer exists. The table is unchanged.
        Conflict: Another writer committed concurrently. The table is unchanged.

    Cost: compares the file lists of two versions and reads the latest commit. No data is read or written.
    """
    tag = signed(None)
    with committing(spark, table), door(table), beyond_retention(spark), plan_once(spark), during(spark, carrying(tag)):
        spark.sql(f"RESTORE TABLE {table.sql()} TO VERSION AS OF {int(version)}").collect()
        return version_with(spark, table, tag) if carries(spark, tag) else None


def rewrite(spark: SparkSession, table: TableRef, version: int, *, partitioned_by: tuple[str, ...]) -> int:
    """Overwrite a table with the rows and schema of an earlier version, keeping its current properties.

    Raises:
        NotFound: The version or one of its files no longer exists. The table is unchanged.
        Conflict: Another writer committed concurrently. The table is unchanged.

    Cost: reads and writes that version's rows once, in one commit.
    """
    with beyond_retention(spark):
        return overwrite(pinned(spark, table, version), table, partitioned_by=partitioned_by)


def files(rows: DataFrame) -> list[str]:
    """List the URIs of a DataFrame's input files. Reads only the Delta log."""
    return list(rows.inputFiles())


def optimize(
    spark: SparkSession, table: TableRef, where: str | None = None, *, user_metadata: str | None = None
) -> tuple[int, int]:
    """Compact small files and return the numbers of files (removed, added).

    Args:
        spark: The session.
        table: The table.
        where: A predicate on partition columns and literals. Defaults to all partitions.
        user_metadata: The commit metadata.

    Raises:
        Conflict: Another writer changed the same files. The table is unchanged.

    Cost: rewrites the files below Delta's target size. Does not conflict with reads or appends.
    """
    with committing(spark, table), door(table), during(spark, carrying(signed(user_metadata))):
        metrics = spark.sql(f"OPTIMIZE {table.sql()}{f' WHERE {where}' if where else ''}").collect()[0]["metrics"]
    return int(metrics["numFilesRemoved"]), int(metrics["numFilesAdded"])


def purge(spark: SparkSession, table: TableRef) -> None:
    """Rewrite the files that have deletion vectors, so that no live file contains a deleted row.

    Raises:
        Conflict: Another writer changed the same files. The table is unchanged.
    """
    with committing(spark, table), door(table), during(spark, carrying(signed(None))):
        spark.sql(f"REORG TABLE {table.sql()} APPLY (PURGE)").collect()


def vacuum(spark: SparkSession, table: TableRef, *, user_metadata: str | None = None) -> None:
    """VACUUM a table, always with its own retention. Cost: lists all of the table's files."""
    with committing(spark, table), door(table), during(spark, {**FEW_TASKS, **carrying(signed(user_metadata))}):
        spark.sql(f"VACUUM {table.sql()}").collect()
