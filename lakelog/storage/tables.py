"""Create, read, write and merge Delta tables, translating Delta's exceptions into lakelog errors."""

from __future__ import annotations

import datetime
import uuid
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, NotFound
from lakelog.model.names import TableRef, quote_identifier, quote_literal, quote_schema
from lakelog.model.retry import Attempts
from lakelog.model.spark_functions import F
from lakelog.model.table_comments import describe_table
from lakelog.storage import commit_cache, commit_file, errors, session_conf, statistics, table_properties
from lakelog.storage.catalog import (
    DELETION_VECTORS,
    is_lost_response,
    keep_required,
    requires_deletion_vectors,
    split_long_values,
)
from lakelog.storage.commits import (
    build_tag_conf,
    build_tag_predicate,
    create_commit_tag,
    find_own_commit,
    is_tag_set,
    read_version_if_untagged,
)
from lakelog.storage.commits import find_version_by_tag as find_version_by_tag
from lakelog.storage.commits import resolve_commit_version as resolve_commit_version
from lakelog.storage.errors import SOURCE_CHANGED as SOURCE_CHANGED
from lakelog.storage.errors import get_condition
from lakelog.storage.errors import translate_errors as translate_errors
from lakelog.storage.errors import translate_input_errors as translate_input_errors
from lakelog.storage.filesystem import is_leftover_directory, remove, remove_unused_log
from lakelog.storage.frames import is_cached
from lakelog.storage.statement import (
    enforce_retention,
    lock_for_commit,
    override_conf,
    plan_once_if_narrow,
    small_statement,
)

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, DataFrameWriterV2, Row, SparkSession

# The highest possible table version.
MAX_VERSION = 2**63 - 1
REPARTITION_BEFORE_WRITE = "spark.databricks.delta.merge.repartitionBeforeWrite.enabled"
OPTIMIZED_WRITES = "spark.databricks.delta.optimizeWrite.enabled"
# These take the place of the session's defaults for new tables.
DEFAULT_PROPERTIES = {
    # Leases, snapshot names and guards rely on serializable commits. Databricks defaults to WriteSerializable.
    "delta.isolationLevel": "Serializable",
    "delta.appendOnly": "false",
    # A deleted row must leave its file, and runs without Spark compact only tables without deletion vectors.
    DELETION_VECTORS: "false",
}
# A dynamic overwrite would keep the partitions for which there is no new row.
WRITER_OPTIONS = {"partitionOverwriteMode": "static"}
LISTING_ATTEMPTS = 5


def create(
    rows: DataFrame,
    table: TableRef,
    *,
    partitioned_by: tuple[str, ...] = (),
    properties: Mapping[str, str],
    replace: bool = False,
    user_metadata: str | None = None,
) -> int:
    """Create or ``replace`` a table with its rows and properties in one commit, and return the version.

    Raises:
        Conflict: Another writer created the table first.
        NotFound: There is no table to replace.
    """
    properties = {**DEFAULT_PROPERTIES, **properties}
    if replace and table.path is None:
        properties = keep_required(table_properties.read(rows.sparkSession, table) or {}, properties)
    writer = rows.writeTo(table.sql()).using("delta")
    if partitioned_by:
        writer = writer.partitionedBy(*[F.col(name) for name in partitioned_by])
    for name, value in split_long_values(rows.sparkSession, table, properties).items():
        writer = writer.tableProperty(name, value)
    if comment := describe_table(table):
        writer = writer.tableProperty("comment", comment)
    spark = rows.sparkSession
    tag = create_commit_tag(user_metadata)
    with (
        lock_for_commit(spark, table, creating=True),
        translate_errors(table),
        override_conf(spark, build_tag_conf(tag)),
    ):
        if (
            table.path is not None
            and commit_file.find_latest(spark, table) is None
            and is_leftover_directory(spark, table.path)
        ):
            remove(spark, table.path)
        if not replace:
            remove_unused_log(spark, table)
        before = read_version_if_untagged(spark, table, tag)
        try:
            writer.replace() if replace else _create_as_required(writer)
        except Exception as error:
            # Delta checks separately for an existing table and for files at the path.
            if any(name in get_condition(error) for name in ("ALREADY_EXISTS", "NON_EMPTY_LOCATION")):
                raise Conflict(f"{table} was created by another writer at the same time.") from error
            raise
        return resolve_commit_version(spark, table, tag, before)


def _create_as_required(writer: DataFrameWriterV2) -> None:
    """Create the table, with deletion vectors if the catalog rejects it without them."""
    try:
        writer.create()
    except Exception as error:
        if not requires_deletion_vectors(error):
            raise
        writer.tableProperty(DELETION_VECTORS, "true").create()


def overwrite(
    rows: DataFrame,
    table: TableRef,
    *,
    partitioned_by: tuple[str, ...],
    user_metadata: str | None = None,
    conf: Mapping[str, str] | None = None,
) -> int:
    """Replace a table's rows, schema and partitioning in one commit, keeping its properties and ID.

    ``rows`` may read the table itself. If the schema and partitioning are unchanged, this delegates to `replace`.
    Otherwise it uses the V1 writer, because `writeTo` would drop the partitioning and REPLACE TABLE would create a
    different table.

    Returns:
        The committed version.

    Raises:
        NotFound: The table does not exist.
        Conflict: Another writer committed concurrently.
    """
    spark = rows.sparkSession
    # Spark Connect re-analyzes the source here, which can fail.
    with translate_errors(table):
        same_schema = dict(rows.dtypes) == dict(read(spark, table).dtypes)
    if same_schema and read_partition_columns(spark, table) == partitioned_by:
        return replace(rows, table, F.lit(True), user_metadata=user_metadata, conf=conf)
    statistics.remove_missing_columns(spark, table, rows.schema)
    tag = create_commit_tag(user_metadata)
    writer = rows.write.format("delta").mode("overwrite").partitionBy(*partitioned_by)
    writer = writer.options(**WRITER_OPTIONS, overwriteSchema="true", userMetadata=tag)
    with lock_for_commit(spark, table), translate_errors(table), override_conf(spark, conf or {}):
        writer.saveAsTable(table.sql())
        return resolve_commit_version(spark, table, tag)


def append(rows: DataFrame, table: TableRef) -> None:
    """Append rows in one unconditional commit."""
    with lock_for_commit(rows.sparkSession, table), translate_errors(table):
        rows.writeTo(table.sql()).options(**WRITER_OPTIONS, userMetadata=create_commit_tag(None)).append()


def replace(
    rows: DataFrame,
    table: TableRef,
    where: Column | str,
    *,
    user_metadata: str | None,
    options: Mapping[str, str] | None = None,
    conf: Mapping[str, str] | None = None,
) -> int:
    """Overwrite the rows that match ``where`` in one commit and return the version.

    A Column can only compare columns with literals, whereas SQL text can be any deterministic predicate. All of
    ``rows`` must match it. ``options`` are writer options, and ``conf`` has session settings for this statement.

    ``rows`` may read the table itself. It is planned inside the transaction, so it sees earlier commits and conflicts
    with later ones. Writing by name fails if the table is missing, whereas writing to a path would create it.

    Raises:
        Conflict: A concurrent commit changed those partitions.
    """
    if isinstance(where, str):
        options = {**(options or {}), "replaceWhere": where}
        where = F.lit(True)
    if OPTIMIZED_WRITES in (conf or {}):
        # Serverless compute rejects the session's setting, but not the writer's.
        options = {**(options or {}), "optimizeWrite": (conf or {})[OPTIMIZED_WRITES]}
    spark = rows.sparkSession
    tag = create_commit_tag(user_metadata)
    with lock_for_commit(spark, table), translate_errors(table), override_conf(spark, conf or {}):
        rows.writeTo(table.sql()).options(**{**WRITER_OPTIONS, **(options or {})}, userMetadata=tag).overwrite(where)
        return resolve_commit_version(spark, table, tag)


def read_detail(spark: SparkSession, table: TableRef) -> Row:
    """Return the row of DESCRIBE DETAIL. Cost: at most one small Spark job."""
    with translate_errors(table), small_statement(spark):
        detail = spark.sql(f"DESCRIBE DETAIL {table.sql()}").collect()[0]
    session_conf.expect_files(spark, detail["numFiles"] or 0)
    return detail


def read_partition_columns(spark: SparkSession, table: TableRef) -> tuple[str, ...]:
    """Return the table's partition columns."""
    return tuple(read_detail(spark, table)["partitionColumns"])


def read_table_id(spark: SparkSession, table: TableRef) -> str:
    """Return Delta's table ID, which changes if the table is recreated."""
    return str(read_detail(spark, table)["id"])


def read(spark: SparkSession, table: TableRef, at: int | datetime.datetime | None = None) -> DataFrame:
    """Read the current table, or the table as of a version or time (see `find_version_at`)."""
    if isinstance(at, datetime.datetime):
        at = find_version_at(spark, table, at)
    with translate_errors(table):
        if at is None:
            return spark.read.table(table.sql())
        with enforce_retention(spark):
            rows = spark.sql(build_version_query(table, at))
            # Force analysis, which is lazy over Spark Connect.
            rows.schema  # noqa: B018
        return rows


def build_version_query(table: TableRef, version: int) -> str:
    """Build the SELECT statement for a table version.

    Raises:
        NotFound: The version exceeds the 64-bit range.
    """
    if int(version) > MAX_VERSION:
        raise errors.build_unknown_version_error(table, version)
    return f"SELECT * FROM {table.sql()} VERSION AS OF {int(version)}"  # noqa: S608


def read_analyzed(spark: SparkSession, table: TableRef, *, reuse: bool = False) -> DataFrame:
    """Return a DataFrame that reads the current table on every action.

    Inside a transaction, it reads that transaction's snapshot. Any copy in Spark's cache is dropped, because it would
    miss commits by other processes. Do not hand the result to users: its columns would be ambiguous in a self-join.

    With ``reuse``, a path table is not analyzed again after this process's own appends, which saves one refresh of the
    Delta log each time. A catalog table always is, because catalogs issue short-lived credentials.
    """
    newest = commit_cache.find_newest(spark, table) if reuse and table.path is not None else None
    rows = None if newest is None else newest.recall("rows", lambda: read(spark, table), lasting=True)
    if rows is None or rows.sparkSession is not spark:
        rows = read(spark, table)
        if newest is not None:
            newest.values["rows"] = rows
    return rows.unpersist() if is_cached(rows) else rows


def find_version_at(spark: SparkSession, table: TableRef, at: datetime.datetime) -> int:
    """Find the version that was current at a given time. A time after the last commit gives the latest version.

    This reads the history because ``TIMESTAMP AS OF`` is silently off by hours when the session and JVM time zones
    differ, even if the timestamp has an explicit offset.

    Raises:
        NotFound: The history does not go back that far.

    Cost: one Spark job that opens every commit file.
    """
    ms = (at - datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)) // datetime.timedelta(milliseconds=1)
    with translate_errors(table), small_statement(spark):
        commits = spark.sql(f"DESCRIBE HISTORY {table.sql()}").select("version", F.unix_millis("timestamp").alias("ms"))
        version, oldest_ms = commits.agg(F.max(F.when(F.col("ms") <= ms, F.col("version"))), F.min("ms")).collect()[0]
    if version is None:
        oldest = datetime.datetime.fromtimestamp(oldest_ms / 1000, tz=datetime.UTC).isoformat()
        raise NotFound(
            f"{table}: there is nothing to read at {at.isoformat()}: its versions go back to {oldest}.",
            name="SNAPSHOT_NOT_FOUND",
        )
    return int(version)


def read_history(spark: SparkSession, table: TableRef, limit: int) -> list[Row]:
    """Read the latest commits, newest first. Cost: one small Spark job, or none for one commit on local disk."""
    if limit == 1 and (latest := commit_file.read_latest_commit(spark, table)) is not None:
        return [latest]
    with translate_errors(table), small_statement(spark):
        return name_operations(spark.sql(f"DESCRIBE HISTORY {table.sql()} LIMIT {int(limit)}").collect())


def name_operations(commits: Iterable[Row]) -> list[Row]:
    """Give an empty operation to the commits without one. Delta's protocol lets a writer leave it out."""
    from pyspark.sql import Row

    return [commit if commit["operation"] else Row(**{**commit.asDict(), "operation": ""}) for commit in commits]


def read_latest_version(spark: SparkSession, table: TableRef) -> int:
    """Return the latest version. Cost: one small Spark job, or none on local disk."""
    return int(read_history(spark, table, 1)[0]["version"])


def merge(
    source: DataFrame,
    table: TableRef,
    *,
    on: str,
    clauses: str,
    scatter: bool | None = None,
    adaptive: bool = False,
    user_metadata: str | None = None,
    conf: Mapping[str, str] | None = None,
) -> int | None:
    """MERGE a source (alias ``s``) into a table (alias ``t``).

    The source must be deterministic, because Delta reads it up to three times and materialization is disabled.

    Args:
        source: The source rows, with a broadcast hint if they are few.
        on: The join condition, including literal partition values of ``t``.
        clauses: The WHEN clauses.
        scatter: Repartition by the table's partition columns before writing. Unnecessary for a single partition.
            None leaves that to the session, as befits a table that the user has partitioned.
        adaptive: Keep adaptive execution on, for a MERGE that joins a large target.
        user_metadata: The commit metadata, set on the session while the statement runs.
        conf: Other session settings for this statement.

    Returns:
        The committed version, or None if no row changed and nothing was committed.

    Raises:
        Conflict: A concurrent commit changed data that the MERGE read.
    """
    spark = source.sparkSession
    tag = create_commit_tag(user_metadata)
    with lock_for_commit(spark, table), translate_errors(table):
        counts_rows = _run_merge(
            source, table, tag, on=on, clauses=clauses, scatter=scatter, adaptive=adaptive, conf=conf
        )
        # A native engine may count rows that it did not change, so only the history proves a commit.
        commit = find_own_commit(spark, table, tag) if counts_rows else None
        return None if commit is None else commit.version


def _run_merge(
    source: DataFrame,
    table: TableRef,
    tag: str,
    *,
    on: str,
    clauses: str,
    scatter: bool | None,
    adaptive: bool,
    conf: Mapping[str, str] | None,
) -> bool:
    """Run the statement, and return whether its metrics count any changed row."""
    spark = source.sparkSession
    settings = {
        "spark.databricks.delta.merge.materializeSource": "none",
        **({} if scatter is None else {REPARTITION_BEFORE_WRITE: str(scatter).lower()}),
        # A full outer join cannot broadcast. Hashing a small source avoids sorting the target.
        "spark.sql.adaptive.maxShuffledHashJoinLocalMapThreshold": "64MB",
        **build_tag_conf(tag),
        **(conf or {}),
    }
    view = f"lakelog_{uuid.uuid4().hex}"
    source.createOrReplaceTempView(view)
    try:
        with override_conf(spark, settings), plan_once_if_narrow(spark, not adaptive):
            if not is_tag_set(spark, tag):
                on += f" AND {build_tag_predicate(f's.{quote_identifier(source.columns[0])}', tag)}"
            statement = f"MERGE INTO {table.sql()} t USING {quote_identifier(view)} s ON {on} {clauses}"
            metrics = spark.sql(statement).collect()
        return bool(metrics and metrics[0][0])
    finally:
        spark.catalog.dropTempView(view)


def list_tables(spark: SparkSession, schema: str, prefix: str) -> list[str]:
    """List a schema's permanent tables and views with a prefix (letters, digits and _), sorted. No Spark job."""
    statement = f"SHOW TABLES IN {quote_schema(schema)} LIKE {quote_literal(f'{prefix}*')}"
    with translate_errors(schema):
        attempts = Attempts(schema, limit=LISTING_ATTEMPTS, reason="incomplete catalog response")
        while attempts.start_next():
            try:
                rows = spark.sql(statement).collect()
                break
            except Exception as error:
                if not is_lost_response(error):
                    raise
                attempts.retry_after(error)
    return sorted(row["tableName"] for row in rows if not row["isTemporary"])


def drop(spark: SparkSession, table: TableRef) -> None:
    """Drop a catalog table and its files, if it exists."""
    with translate_errors(table):
        spark.sql(f"DROP TABLE IF EXISTS {table.sql()}")
