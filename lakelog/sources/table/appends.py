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
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.errors import NotFound
from lakelog.ingest.inputs.tabular import INTERNAL
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.spark_functions import F
from lakelog.sources.files.batches import read_in_few_tasks
from lakelog.sources.table.added_files import AddedFile, list_added_files
from lakelog.sources.table.commits import may_redefine_columns
from lakelog.sources.table.position import TablePosition
from lakelog.storage import change_feed, frames, history, tables
from lakelog.storage.file_reader import create_reader, escape_glob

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
    has_mapping = properties.get("delta.columnMapping.mode", "none").lower() != "none"
    is_plain = not has_mapping and schema_version == max(position.commits)
    rows = None
    if files and is_plain and not any(file.has_deletion_vector for file in files):
        rows = _read_parquet(spark, files, current.schema, position.detail["partitionColumns"])
    if rows is None and properties.get("delta.enableChangeDataFeed", "").lower() == "true":
        # The versions of the table tell best whose files are missing.
        with contextlib.suppress(NotFound), change_feed.translate_missing_files(table):
            rows = change_feed.read_inserts(spark, table, versions, VERSION)
    if rows is None:
        rows = _read_versions(spark, table, versions, files)
    return extend_columns(rows, current)


def find_schema_version(position: TablePosition, version: int) -> int:
    """Return the newest version whose schema has only added to, or widened, the columns of ``version``."""
    later = [number for number in position.commits if number > version]
    compatible = itertools.takewhile(lambda number: not may_redefine_columns(position.commits[number]), later)
    return max(compatible, default=version)


def extend_columns(rows: DataFrame, current: DataFrame) -> DataFrame:
    """Give rows of an earlier version the columns and fields that were added since, as NULL."""
    if set(current.dtypes) <= set(rows.dtypes):
        return rows
    return current.limit(0).unionByName(rows, allowMissingColumns=True)


def find_appended(current: DataFrame, previous: DataFrame) -> DataFrame | None:
    """Return the rows that a version added, or None if it removed any, with their file or by a deletion vector."""
    before = list_file_names(previous)
    after = list_file_names(current)
    if not before <= after:
        return None
    added = _select_files(current, dict.fromkeys(after - before, 0)).drop(VERSION)
    return added if previous.count() + added.count() == current.count() else None


def list_file_names(rows: DataFrame) -> set[str]:
    """Return the names of a table's data files. No two commits use the same name."""
    return {unquote(path.rpartition("/")[2]) for path in rows.inputFiles()}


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
    return rows.select(*columns, F.coalesce(VERSION, F.raise_error(F.lit(tables.SOURCE_CHANGED))).alias(VERSION))


def _read_versions(
    spark: SparkSession, table: TableRef, versions: Sequence[int], files: Sequence[AddedFile] | None
) -> DataFrame:
    """Read each unbroken series of appends from its last version, because the next commit may remove their files.

    Cost: a scan for each series. Without ``files``, also a listing of the table's files for each version.
    """
    read = functools.cache(functools.partial(history.read_pinned, spark, table))
    parts = []
    for _, numbered in itertools.groupby(enumerate(versions), key=lambda pair: pair[1] - pair[0]):
        series = [version for _, version in numbered]
        added = {file.path.rpartition("/")[2]: file.version for file in files or () if file.version in series}
        if files is None:
            try:
                before = list_file_names(read(series[0] - 1))
            except NotFound:
                parts.append(_select_newer_files(read(series[0]), table, series[0]))
                before = list_file_names(read(series[0]))
            for version in series:
                after = list_file_names(read(version))
                added |= dict.fromkeys(after - before, version)
                before = after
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


def get_file_metadata(rows: DataFrame) -> Column:
    """Return Spark's file metadata. A bronze table often has a column of that name, about its own input."""
    return rows.metadataColumn("_metadata") if "_metadata" in map(str.lower, rows.columns) else F.col("_metadata")
