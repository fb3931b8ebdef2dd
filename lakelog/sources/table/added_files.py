"""Find the data files that appends added, from their commits in the table's Delta log."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote

from lakelog.ingest.sharing import URI_START
from lakelog.model.names import TableRef
from lakelog.sources.files.batches import read_in_few_tasks
from lakelog.storage import commit_file
from lakelog.storage.file_reader import create_reader, escape_glob
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

ADD_DDL = (
    "add STRUCT<path: STRING, dataChange: BOOLEAN, partitionValues: MAP<STRING, STRING>,"
    " deletionVector: STRUCT<cardinality: BIGINT>>"
)


class AddedFile(NamedTuple):
    """A data file, with its full and unescaped path, and the version that added it."""

    version: int
    path: str
    partition_values: Mapping[str, str | None]
    has_deletion_vector: bool


def list_added_files(
    spark: SparkSession, table: TableRef, location: str, versions: Sequence[int]
) -> list[AddedFile] | None:
    """List the files with the new rows of these versions, or return None if their commits cannot be read.

    A catalog may deny access to a table's directory, or keep its newest commits elsewhere.

    Cost: reads each commit file, with one Spark job if this process cannot read the table's directory.
    """
    try:
        actions = list(_read_add_actions(spark, table, location, versions))
    except Exception as error:
        logging.getLogger("lakelog").debug("%s: cannot read its commit files: %s", table, error)
        return None
    files = []
    for version, action in actions:
        path = unquote(action["path"])
        if not URI_START.match(action["path"]) and not path.startswith("/"):
            path = f"{location.rstrip('/')}/{path}"
        if action.get("dataChange") is not False:
            values = action.get("partitionValues") or {}
            files.append(AddedFile(version, path, values, bool(action.get("deletionVector"))))
    return files


def _read_add_actions(
    spark: SparkSession, table: TableRef, location: str, versions: Sequence[int]
) -> Iterator[tuple[int, Mapping[str, Any]]]:
    for index, version in enumerate(versions):
        content = commit_file.read_content(spark, table, version)
        if content is None:
            yield from _read_with_spark(spark, location, versions[index:])
            return
        actions = [json.loads(line) for line in content.splitlines() if line.strip()]
        yield from ((version, action["add"]) for action in actions if action.get("add"))


def _read_with_spark(
    spark: SparkSession, location: str, versions: Sequence[int]
) -> list[tuple[int, Mapping[str, Any]]]:
    paths = [f"{escape_glob(location)}/_delta_log/{version:020}.json" for version in versions]
    with read_in_few_tasks(spark, paths), small_statement(spark):
        actions = create_reader(spark).schema(ADD_DDL).option("mode", "FAILFAST").json(paths)
        rows = actions.filter("add IS NOT NULL").select("_metadata.file_name", "add").collect()
    return [(int(name.removesuffix(".json")), action.asDict(recursive=True)) for name, action in rows]
