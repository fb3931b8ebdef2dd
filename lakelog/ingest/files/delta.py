"""Recognize Delta tables among input paths. Their Parquet files also hold deleted and replaced rows."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files.file_order import format_file_path
from lakelog.model.names import TableRef, to_local_path
from lakelog.storage import table_properties
from lakelog.storage.filesystem import open_filesystem
from lakelog.storage.location import resolve_local_path

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

DELTA_LOG = "_delta_log"


def is_local_table(path: str) -> bool:
    """Return whether a path is the directory of a Delta table on this machine."""
    local = to_local_path(path)
    return local is not None and os.path.isdir(os.path.join(local, DELTA_LOG))


def is_table(spark: SparkSession, path: str) -> bool:
    """Return whether a path is the directory of a Delta table. Spark is asked about a remote directory."""
    if resolve_local_path(spark, path) is not None:
        return is_local_table(path)
    if path.lower().endswith(".parquet") or any(character in path for character in "*?[{"):
        return False
    try:
        return table_properties.read(spark, TableRef(path=path)) is not None
    except Exception:
        # Platforms refuse the question for plain files in many ways. Reading them reports any real problem.
        return False


def find_last_commit(location: str) -> str | None:
    """Return the newest commit file of the Delta table at a location, or None if there is none. Needs no Spark."""
    from pyarrow import fs

    system, path = open_filesystem(location)
    folder = f"{path.rstrip('/')}/{DELTA_LOG}"
    if system.get_file_info(folder).type != fs.FileType.Directory:
        return None
    names = [entry.base_name for entry in system.get_file_info(fs.FileSelector(folder))]
    commits = [name for name in names if re.fullmatch(r"\d{20}\.json", name)]
    return f"{location.rstrip('/')}/{DELTA_LOG}/{max(commits)}" if commits else None


def reject_table_files(spark: SparkSession, uris: Sequence[str]) -> None:
    """Raise `InvalidRequest` if a Parquet file is in a Delta table's directory, or in one of its partitions."""
    for folder in sorted({_find_table_directory(format_file_path(uri)) for uri in uris}):
        if is_table(spark, folder):
            raise InvalidRequest(
                f"{folder} is a Delta table, whose files may hold deleted and replaced rows.",
                effect=NOTHING_WRITTEN,
                fix="Name that directory alone to append its current rows, or configure it as a table source.",
            )


def _find_table_directory(file: str) -> str:
    folder = file.rpartition("/")[0]
    while "=" in folder.rpartition("/")[2]:
        folder = folder.rpartition("/")[0]
    return folder
