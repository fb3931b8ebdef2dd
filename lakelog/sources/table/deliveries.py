"""Divide the rows that a Delta table has now by the versions that brought them, and describe those to a transform."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.inputs.tabular import SRC
from lakelog.model.spark_functions import F
from lakelog.model.transform import Delivery, Describe, to_time
from lakelog.sources.table.actions import list_added_files
from lakelog.sources.table.appends import VERSION, read_added_files
from lakelog.sources.table.commits import Commit, Kind
from lakelog.sources.table.settings import TableSettings
from lakelog.sources.table.versions import get_file_metadata
from lakelog.storage import history, tables
from lakelog.storage.session_conf import run_foreign_query

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

WRITTEN_MS = "_lakelog_written_ms"


def describe_versions(topic: str, source: TableSettings, commits: Mapping[int, Commit], last: int) -> Describe:
    """Return what finds the version at the end of a row's ``src``. A call without rows gets the ``last`` one."""

    def describe(src: str | None) -> Delivery:
        version = last if src is None else int(src.rpartition("@v")[2])
        path = source.name_version(version)
        time = to_time(commits[version].ms) if version in commits else None
        return Delivery(topic, name=posixpath.basename(path), path=path, time=time, version=version)

    return describe


def describe_table(spark: SparkSession, topic: str, source: TableSettings) -> Describe:
    """Describe a read of the whole table by its newest version, which is looked up only if the function asks."""

    def describe(src: str | None) -> Delivery:
        (commit,) = map(Commit, tables.read_history(spark, source.ref, 1))
        return describe_versions(topic, source, {commit.version: commit}, commit.version)(None)

    return describe


def read_by_version(spark: SparkSession, source: TableSettings, commits: Mapping[int, Commit], last: int) -> DataFrame:
    """Return the table at version ``last``, with the name of the version that wrote each row's file in `SRC`.

    That version is estimated from the file's modification time, and is one of ``commits`` or the last.
    """
    table = history.read_pinned(spark, source.ref, last)
    earlier = {version: commit for version, commit in commits.items() if version <= last}
    rows = None if source.transform is None else _read_before_compaction(spark, source, table, earlier)
    if rows is None:
        versions = [*(version for version in commits if version < last), last]
        rows = table.withColumn(WRITTEN_MS, F.unix_millis(get_file_metadata(table)["file_modification_time"]))
        rows = rows.withColumn(VERSION, F.expr(_build_version_sql(commits, versions))).drop(WRITTEN_MS)
    return rows.withColumn(SRC, F.concat(F.lit(source.version_prefix), F.col(VERSION).cast("string"))).drop(VERSION)


def _read_before_compaction(
    spark: SparkSession, source: TableSettings, table: DataFrame, commits: Mapping[int, Commit]
) -> DataFrame | None:
    """Read an append-only table from the files of its appends, because OPTIMIZE has mixed their rows since.

    Return None if it has not, or if those files are no longer all there.
    """
    is_compacted = any(commit.operation == "OPTIMIZE" for commit in commits.values())
    has_only_appends = 0 in commits and not any(commit.may_remove_rows for commit in commits.values())
    if not (is_compacted and has_only_appends):
        return None
    with run_foreign_query(spark):
        detail = tables.read_detail(spark, source.ref).asDict()
    appends = [version for version, commit in commits.items() if commit.kind not in (Kind.MAINTENANCE, Kind.METADATA)]
    files = list_added_files(spark, source.ref, detail["location"], appends)
    return read_added_files(spark, files, table, detail)


def _build_version_sql(commits: Mapping[int, Commit], versions: Sequence[int]) -> str:
    """Build a binary search for the first of these versions that was committed after a row's file was written."""
    if len(versions) == 1:
        return f"{versions[0]}L"
    earlier = versions[: len(versions) // 2]
    later = versions[len(earlier) :]
    is_earlier = f"{WRITTEN_MS} <= {commits[earlier[-1]].ms}"
    return f"if({is_earlier}, {_build_version_sql(commits, earlier)}, {_build_version_sql(commits, later)})"
