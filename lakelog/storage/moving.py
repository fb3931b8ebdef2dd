"""Give a Delta table another name or path. It keeps its versions, unless `keeps_history` says otherwise."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.names import TableRef
from lakelog.storage import catalog, filesystem, table_properties, tables
from lakelog.storage.location import resolve_local_path
from lakelog.storage.statement import lock_for_commit

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The start of the name of an empty file that marks a complete copy. VACUUM ignores a name with an underscore first.
ARRIVED = "_lakelog_arrived_"
# A catalog derives these from the table, and rejects them in a CREATE TABLE.
CATALOG_PROPERTIES = ("delta.feature.", "delta.min", "delta.last", "delta.inCommit", "delta.rowTracking.", "delta.co")


def keeps_history(spark: SparkSession, table: TableRef) -> bool:
    """Return whether a moved table still has its earlier versions. Open-source Unity Catalog cannot rename a table."""
    return not catalog.uses_unity_connector(spark, table)


def require_movable(spark: SparkSession, table: TableRef) -> None:
    """Raise `InvalidRequest` if this process cannot reach the files of an existing table under a remote path."""
    if table.path is None or resolve_local_path(spark, table.path) is not None:
        return
    from pyarrow import fs

    files, path = filesystem.open_filesystem(filesystem.resolve_client_location(spark, table.path))
    try:
        is_reached = files.get_file_info(path).type == fs.FileType.Directory
    except OSError:
        is_reached = False
    if not is_reached:
        raise InvalidRequest(
            f"This process cannot reach the files of {table}, which it has to move.",
            effect=NOTHING_WRITTEN,
            fix="Run it on a machine that has access to that storage, such as the cluster's driver.",
            name="NOT_REMOVABLE",
        )


def move_table(spark: SparkSession, source: TableRef, target: TableRef, *, owner: str, move_id: str) -> None:
    """Move a table of the topic with the id ``owner``, if it is still at ``source``. A repeat completes the move.

    ``move_id`` is the same for all moves of one operation, which may put another table at ``source`` afterwards.

    Cost: a rename on a local disk and in a catalog. On an object store, the store copies every file.
    """
    if source.path is not None and resolve_local_path(spark, source.path) is None:
        with lock_for_commit(spark, source), lock_for_commit(spark, target):
            _move_objects(spark, source.path, str(target), ARRIVED + move_id)
        return
    with lock_for_commit(spark, source), lock_for_commit(spark, target), tables.translate_errors(source):
        stored = table_properties.read(spark, source) or {}
        if stored.get(table_properties.IDENTITY) != owner:
            return
        if source.path is not None:
            folder = str(resolve_local_path(spark, str(target)))
            os.makedirs(os.path.dirname(folder), exist_ok=True)
            os.rename(str(resolve_local_path(spark, source.path)), folder)
        elif keeps_history(spark, source):
            spark.sql(f"ALTER TABLE {source.sql()} RENAME TO {target.sql()}")
        else:
            _copy_rows(spark, source, target, stored)
            tables.drop(spark, source)


def _copy_rows(spark: SparkSession, source: TableRef, target: TableRef, stored: dict[str, str]) -> None:
    if table_properties.read(spark, target) is not None:
        return
    properties = {}
    for name, text in stored.items():
        if name.startswith(("lakelog.", "delta.", "parquet.")) and not name.startswith(CATALOG_PROPERTIES):
            properties[name] = text
    partitioned_by = tables.read_partition_columns(spark, source)
    tables.create(tables.read(spark, source), target, partitioned_by=partitioned_by, properties=properties)


def _move_objects(spark: SparkSession, source: str, target: str, marker: str) -> None:
    """Copy a directory, mark the copy as complete, and only then delete the original."""
    from pyarrow import fs

    files, source_path = filesystem.open_filesystem(filesystem.resolve_client_location(spark, source))
    _, target_path = filesystem.open_filesystem(filesystem.resolve_client_location(spark, target))

    def exists(path: str) -> bool:
        return bool(files.get_file_info(path).type != fs.FileType.NotFound)

    if not exists(source_path) or exists(f"{source_path}/{marker}"):
        return
    if not exists(f"{target_path}/{marker}"):
        names = []
        for info in files.get_file_info(fs.FileSelector(source_path, recursive=True)):
            if info.is_file and not info.base_name.startswith(ARRIVED):
                names.append(info.path.removeprefix(source_path))
        for folder in sorted({os.path.dirname(target_path + name) for name in names}):
            files.create_dir(folder)
        # Delta dates a commit by its file, so the commits are copied last and in their order.
        for name in sorted(names, key=lambda name: (name.startswith("/_delta_log/"), name)):
            files.copy_file(source_path + name, target_path + name)
        files.open_output_stream(f"{target_path}/{marker}").close()
    files.delete_dir(source_path)
