"""Read the rows that several appends added to a table, each with its version.

Delta has no query for that unless the change data feed is on. The first of three ways that applies is used:

1. Spark reads the added files as Parquet. The cost depends neither on the table's size nor on the commits in between.
2. The change data feed, for a table with column mapping, or one whose directory a catalog protects.
3. Versions of the table, filtered by file. Delta does not skip files by name, so this scans the table.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import logging
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from lakelog.errors import NotFound
from lakelog.ingest.inputs.tabular import INTERNAL
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.spark_functions import F
from lakelog.sources.table.actions import AddedFile, list_added_files
from lakelog.sources.table.commits import Commit
from lakelog.sources.table.position import TablePosition
from lakelog.sources.table.versions import compare_files, get_file_metadata, tolerate_expiry
from lakelog.storage import change_feed, frames, history, tables
from lakelog.storage.file_reader import create_reader, escape_glob
from lakelog.storage.many_files import read_in_few_tasks
from lakelog.storage.markers import raise_marker

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession
    from pyspark.sql.types import StructType

VERSION = f"{INTERNAL}version"
FILE = f"{INTERNAL}file"


def read_appends(
    spark: SparkSession,
    table: TableRef,
    position: TablePosition,
    versions: Sequence[int],
    settings: contextlib.ExitStack,
) -> DataFrame | None:
    """Return the rows of appends in the table's current columns and `VERSION`, or None if they added no file.

    ``settings`` receives the session settings that should last until the rows have been read.

    Raises:
        NotFound: A version can no longer be read.
    """
    files = list_added_files(spark, table, position.detail["location"], versions)
    if files == []:
        return None
    schema_version = find_schema_version(position, versions[-1])
    current = history.read_pinned(spark, table, schema_version)
    if files is not None:
        settings.enter_context(read_in_few_tasks(spark, [file.path for file in files]))
    properties = position.detail["properties"]
    rows = read_added_files(spark, files, current, position.detail) if schema_version == max(position.commits) else None
    if rows is None and properties.get("delta.enableChangeDataFeed", "").lower() == "true":
        # The versions of the table tell best whose files are missing.
        with tolerate_expiry(table, "read the feed of its appends"):
            rows = change_feed.read_inserts(spark, table, versions, VERSION)
    if rows is None:
        rows = _read_versions(spark, table, [position.commits[version] for version in versions], files)
    return extend_columns(rows, current)


def read_added_files(
    spark: SparkSession, files: Sequence[AddedFile] | None, table: DataFrame, detail: Mapping[str, Any]
) -> DataFrame | None:
    """Read files as Parquet, in the columns of their table and `VERSION`. Return None if that is not possible."""
    has_mapping = detail["properties"].get("delta.columnMapping.mode", "none").lower() != "none"
    if not files or has_mapping or any(file.has_deletion_vector for file in files):
        return None
    return _read_parquet(spark, files, table.schema, detail["partitionColumns"])


def find_schema_version(position: TablePosition, version: int) -> int:
    """Return the newest version whose schema has only added to, or widened, the columns of ``version``."""
    later = [number for number in position.commits if number > version]
    compatible = itertools.takewhile(lambda number: not position.commits[number].may_redefine_columns, later)
    return max(compatible, default=version)


def extend_columns(rows: DataFrame, current: DataFrame) -> DataFrame:
    """Give rows of an earlier version the columns and fields that were added since, as NULL."""
    if set(current.dtypes) <= set(rows.dtypes):
        return rows
    return current.limit(0).unionByName(rows, allowMissingColumns=True)


def list_file_names(rows: DataFrame) -> set[str]:
    """Return the names of a table's data files, of which Spark may omit some. No two commits use the same name."""
    return _get_names(rows.inputFiles())


def _get_names(paths: Collection[str]) -> set[str]:
    return {unquote(path.rpartition("/")[2]) for path in paths}


def _read_parquet(
    spark: SparkSession, files: Sequence[AddedFile], schema: StructType, partitioned_by: Collection[str]
) -> DataFrame | None:
    """Read data files under the table's schema. Return None if the platform forbids that, or a file is missing."""
    from pyspark.sql.types import StructType

    stored = StructType([field for field in schema if field.name not in partitioned_by])
    try:
        rows = create_reader(spark).schema(stored).parquet(*[escape_glob(file.path) for file in files])
        # Spark silently leaves out a file whose name it takes for hidden.
        if len(rows.inputFiles()) != len(files):
            return None
    except Exception as error:
        logging.getLogger("lakelog").debug("Cannot read %s as Parquet: %s", files[0].path, error)
        return None
    if not partitioned_by and len({file.version for file in files}) == 1:
        return rows.withColumn(VERSION, F.lit(files[0].version))

    # A commit of delta-rs uses one name in several partitions, so their directories are part of a file's key.
    depth = len(partitioned_by) + 1
    texts = {name: f"{INTERNAL}partition_{index}" for index, name in enumerate(partitioned_by)}
    ddl = ", ".join([f"{FILE} STRING", f"{VERSION} BIGINT", *(f"{column} STRING" for column in texts.values())])
    known = [
        (
            "/".join(file.path.split("/")[-depth:]),
            file.version,
            *(file.partition_values.get(name) or None for name in texts),
        )
        for file in files
    ]
    rows = rows.withColumn(FILE, _select_path_end(rows, depth))
    rows = rows.join(F.broadcast(frames.create_local_frame(spark, ddl, known)), FILE, "left")
    columns = [
        F.col(texts[field.name]).cast(field.dataType).alias(field.name)
        if field.name in texts
        else F.col(quote_identifier(field.name))
        for field in schema
    ]
    return rows.select(*columns, F.coalesce(VERSION, raise_marker(tables.SOURCE_CHANGED, FILE)).alias(VERSION))


def _read_versions(
    spark: SparkSession, table: TableRef, appends: Sequence[Commit], files: Sequence[AddedFile] | None
) -> DataFrame:
    """Read each unbroken series of appends from its last version, because the next commit may remove their files.

    Cost: a scan for each series. Without ``files``, also a listing of the table's files for each version, and
    `compare_files` if that listing does not have the commit's number of new files.
    """
    read = functools.cache(functools.partial(history.read_pinned, spark, table))
    parts = []
    commits = {commit.version: commit for commit in appends}
    list_names = functools.lru_cache(maxsize=2)(lambda version: list_file_names(read(version)))

    def list_added(version: int) -> set[str]:
        before = list_names(version - 1)
        names = list_names(version) - before
        if len(names) == commits[version].get_metric("numFiles", "numAddedFiles", "numTargetFilesAdded"):
            return names
        return _get_names(compare_files(read(version - 1), read(version)).added)

    for _, numbered in itertools.groupby(enumerate(commits), key=lambda pair: pair[1] - pair[0]):
        series = [version for _, version in numbered]
        added = {file.path.rpartition("/")[2]: file.version for file in files or () if file.version in series}
        for version in series if files is None else ():
            try:
                with change_feed.translate_missing_files(table):
                    added |= dict.fromkeys(list_added(version), version)
            except NotFound:
                parts.append(_select_newer_files(read(version), table, version))
        parts.append(_select_files(read(series[-1]), added))
    return functools.reduce(lambda left, right: left.unionByName(right, allowMissingColumns=True), parts)


def _select_files(rows: DataFrame, versions: Mapping[str, int]) -> DataFrame:
    """Select the rows of some files, given the version of each file's name."""
    known = frames.create_local_frame(rows.sparkSession, f"{FILE} STRING, {VERSION} BIGINT", list(versions.items()))
    return rows.withColumn(FILE, _select_path_end(rows, 1)).join(F.broadcast(known), FILE).drop(FILE)


def _select_newer_files(current: DataFrame, table: TableRef, version: int) -> DataFrame:
    """Return the rows of an append whose previous version is too old to read, by the age of their files.

    On serverless compute, that is every append to a table that was idle for longer than its file retention.

    Raises:
        NotFound: The files that are newer than the previous commit do not have the append's number of rows.
    """
    with tables.translate_errors(table):
        commits = current.sparkSession.sql(f"DESCRIBE HISTORY {table.sql()}")
        previous_ms, expected = commits.selectExpr(
            f"max(if(version = {version - 1}, unix_millis(timestamp), NULL))",
            f"max(if(version = {version}, CAST(operationMetrics['numOutputRows'] AS BIGINT), NULL))",
        ).collect()[0]
        rows = current.filter(F.unix_millis(get_file_metadata(current)["file_modification_time"]) > previous_ms)
        if rows.count() != expected:
            raise NotFound(f"{table}: the files of version {version} cannot be identified.")
    return rows.withColumn(VERSION, F.lit(version))


def _select_path_end(rows: DataFrame, depth: int) -> Column:
    """Select the last parts of each row's file path, unescaped."""
    end = F.substring_index(get_file_metadata(rows)["file_path"], "/", -depth)
    return F.url_decode(F.replace(end, F.lit("+"), F.lit("%2B")))
