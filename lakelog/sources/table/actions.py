"""Read the data files that commits added and removed, from the table's Delta log."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote

from lakelog.ingest.sharing import URI_START
from lakelog.model.names import TableRef
from lakelog.sources.files.batches import read_in_few_tasks
from lakelog.storage import commit_file, tables
from lakelog.storage.file_reader import create_reader, escape_glob
from lakelog.storage.session_conf import run_foreign_query
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

FILE_DDL = "path: STRING, dataChange: BOOLEAN, deletionVector: STRUCT<cardinality: BIGINT>"
ACTIONS_DDL = (
    f"add STRUCT<{FILE_DDL}, partitionValues: MAP<STRING, STRING>>, remove STRUCT<{FILE_DDL}>,"
    " metaData STRUCT<id: STRING>"
)
Action = Mapping[str, Any]


class Actions(NamedTuple):
    """The actions of a commit that change data, and whether it also has new metadata."""

    adds: list[Action]
    removes: list[Action]
    has_metadata: bool

    @classmethod
    def of(cls, actions: Sequence[Action]) -> Actions:
        """Sort the lines of a commit file."""

        def select(name: str) -> list[Action]:
            return [file for action in actions if (file := action.get(name)) and file.get("dataChange") is not False]

        return cls(select("add"), select("remove"), has_metadata=any(action.get("metaData") for action in actions))

    @property
    def adds_no_rows(self) -> bool:
        """Whether each added file is a removed one that comes back with a larger deletion vector."""
        deleted = {file["path"]: _count_deleted(file) for file in self.removes}
        return all(file["path"] in deleted and _count_deleted(file) > deleted[file["path"]] for file in self.adds)


def _count_deleted(file: Action) -> int:
    return int((file.get("deletionVector") or {}).get("cardinality") or 0)


class AddedFile(NamedTuple):
    """A data file, with its full and unescaped path, and the version that added it."""

    version: int
    path: str
    partition_values: Mapping[str, str | None]
    has_deletion_vector: bool


def read_actions(
    spark: SparkSession | None, table: TableRef, versions: Sequence[int], location: str | None = None
) -> dict[int, Actions] | None:
    """Return the actions of these versions, or None if their commits cannot be read.

    A catalog may deny access to a table's directory, or keep its newest commits elsewhere.

    Cost: reads each commit file, with one Spark job if this process cannot read the table's directory.
    """
    try:
        return {version: Actions.of(lines) for version, lines in _read_commit_files(spark, table, versions, location)}
    except Exception as error:
        logging.getLogger("lakelog").debug("%s: cannot read its commit files: %s", table, error)
        return None


def list_added_files(
    spark: SparkSession, table: TableRef, location: str, versions: Sequence[int]
) -> list[AddedFile] | None:
    """List the files with the new rows of these versions, or return None if `read_actions` does."""
    commits = read_actions(spark, table, versions, location)
    if commits is None:
        return None
    files = []
    for version, actions in commits.items():
        for action in actions.adds:
            path = unquote(action["path"])
            if not URI_START.match(action["path"]) and not path.startswith("/"):
                path = f"{location.rstrip('/')}/{path}"
            values = action.get("partitionValues") or {}
            files.append(AddedFile(version, path, values, bool(action.get("deletionVector"))))
    return files


def _read_commit_files(
    spark: SparkSession | None, table: TableRef, versions: Sequence[int], location: str | None
) -> Iterator[tuple[int, list[Action]]]:
    for index, version in enumerate(versions):
        content = commit_file.read_content(spark, table, version)
        if content is None:
            if spark is None:
                raise FileNotFoundError("they cannot be read without Spark")
            yield from _read_with_spark(spark, location or _locate(spark, table), versions[index:]).items()
            return
        yield version, [json.loads(line) for line in content.splitlines() if line.strip()]


def _locate(spark: SparkSession, table: TableRef) -> str:
    with run_foreign_query(spark):
        return table.path or str(tables.read_detail(spark, table)["location"])


def _read_with_spark(spark: SparkSession, location: str, versions: Sequence[int]) -> dict[int, list[Action]]:
    paths = [f"{escape_glob(location)}/_delta_log/{version:020}.json" for version in versions]
    with read_in_few_tasks(spark, paths), small_statement(spark):
        lines = create_reader(spark).schema(ACTIONS_DDL).option("mode", "FAILFAST").json(paths)
        rows = lines.select("_metadata.file_name", "*").collect()
    commits: dict[int, list[Action]] = {version: [] for version in versions}
    for row in rows:
        commits[int(row["file_name"].removesuffix(".json"))].append(row.asDict(recursive=True))
    return commits
