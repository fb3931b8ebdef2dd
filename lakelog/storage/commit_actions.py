"""Read the actions of a table's commits: in this process if it can reach the Delta log, and otherwise with Spark.

A catalog may deny access to a table's directory, or keep its newest commits elsewhere. These functions then raise the
error of the file system or of Spark, and the caller chooses what to do without the actions.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.model.names import TableRef
from lakelog.storage import commit_file, tables
from lakelog.storage.commit_names import LOG, name_commit, parse_version
from lakelog.storage.file_reader import create_reader, escape_glob
from lakelog.storage.many_files import read_in_few_tasks
from lakelog.storage.session_conf import run_foreign_query
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The fields that Spark reads. A commit file that this process reads itself has all others too.
FILE_DDL = "path: STRING, dataChange: BOOLEAN, deletionVector: STRUCT<cardinality: BIGINT>"
FILES_DDL = (
    f"add STRUCT<{FILE_DDL}, partitionValues: MAP<STRING, STRING>>, remove STRUCT<{FILE_DDL}>,"
    " metaData STRUCT<id: STRING>"
)
OUTLINE_DDL = (
    "add STRUCT<dataChange: BOOLEAN>, remove STRUCT<dataChange: BOOLEAN>, metaData STRUCT<schemaString: STRING>"
)
# A line of a commit file, or the fields of its action.
Action = Mapping[str, Any]


def read_actions(
    spark: SparkSession | None, table: TableRef, versions: Sequence[int], location: str | None = None
) -> Iterator[tuple[int, Iterable[Action]]]:
    """Yield each version with its actions, which have at least the fields of `FILES_DDL`.

    Args:
        location: The table's directory, if the caller knows it.

    Cost: reads each commit file, with one Spark job if this process cannot read the table's directory.
    """
    return _read(spark, table, versions, location, is_outline=False)


def read_outline(spark: SparkSession | None, table: TableRef, version: int) -> Iterable[Action]:
    """Return a version's actions, which have at least the fields of `OUTLINE_DDL`.

    Spark returns only the distinct ones, so the result is small however many files the commit has.
    """
    ((_, actions),) = _read(spark, table, [version], None, is_outline=True)
    return actions


def get_changed_file(action: Action, kind: str) -> Action | None:
    """Return the file of an ``add`` or ``remove`` action, unless the commit has only rearranged its rows."""
    file = action.get(kind)
    return file if file and file.get("dataChange") is not False else None


def read_stored_schema(spark: SparkSession, location: str, version: int | None = None) -> str:
    """Read the schema of a version, by default the newest, with the column metadata that Delta hides from Spark.

    Cost: one Spark job, which reads the whole Delta log.
    """
    commits, checkpoints = (
        create_reader(spark)
        .schema("metaData STRUCT<schemaString: STRING>")
        .options(pathGlobFilter=f"*.{kind}", ignoreMissingFiles="true")
        .load(f"{escape_glob(location)}/{LOG}", format=kind)
        .selectExpr("metaData.schemaString AS schema", "_metadata.file_name AS file")
        for kind in ("json", "parquet")
    )
    schemas = commits.unionAll(checkpoints).filter("schema IS NOT NULL")
    if version is not None:
        schemas = schemas.filter(f"file < '{version + 1:020}'")
    with small_statement(spark):
        return str(schemas.orderBy("file", ascending=False).limit(1).collect()[0]["schema"])


def _read(
    spark: SparkSession | None, table: TableRef, versions: Sequence[int], location: str | None, *, is_outline: bool
) -> Iterator[tuple[int, Iterable[Action]]]:
    for index, version in enumerate(versions):
        content = commit_file.read_content(spark, table, version)
        if content is None:
            if spark is None:
                raise FileNotFoundError("its commit files cannot be read without Spark")
            folder = location or table.path or _locate(spark, table)
            yield from _read_with_spark(spark, folder, versions[index:], is_outline=is_outline).items()
            return
        yield version, (json.loads(line) for line in content.splitlines() if line.strip())


def _locate(spark: SparkSession, table: TableRef) -> str:
    with run_foreign_query(spark):
        return str(tables.read_detail(spark, table)["location"])


def _read_with_spark(
    spark: SparkSession, location: str, versions: Sequence[int], *, is_outline: bool
) -> dict[int, list[Action]]:
    paths = [f"{escape_glob(location)}/{LOG}/{name_commit(version)}" for version in versions]
    with read_in_few_tasks(spark, paths), small_statement(spark):
        reader = create_reader(spark).schema(OUTLINE_DDL if is_outline else FILES_DDL).option("mode", "FAILFAST")
        lines = reader.json(paths).select("_metadata.file_name", "*")
        rows = (lines.coalesce(1).distinct() if is_outline else lines).collect()
    commits: dict[int, list[Action]] = {version: [] for version in versions}
    for row in rows:
        commits[parse_version(row["file_name"])].append(row.asDict(recursive=True))
    return commits
