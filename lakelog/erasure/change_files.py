"""Take the erased values out of the change files that an erasure's own commit has written.

Delta copies each deleted row into a change file, and no statement can prevent that without a gap in the change data
feed. So the file is replaced right after the commit, by one with only the columns that identify the deleted rows. It
has the same size, because the commit states it and readers look for the footer there.
"""

from __future__ import annotations

import json
import logging
import struct
from collections.abc import Collection
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from lakelog.errors import LakelogError
from lakelog.metadata.commit_effects import PHYSICAL_NAME
from lakelog.metadata.commit_metadata import get_metadata
from lakelog.model.log_state import ERASE
from lakelog.model.names import TableRef
from lakelog.storage import commit_actions, tables
from lakelog.storage.commit_names import LOG, name_commit
from lakelog.storage.filesystem import open_filesystem, resolve_client_location
from lakelog.storage.local_tables import try_read

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import SparkSession

# The metadata of the commits in which an erasure deletes rows.
ERASURE_TAG = json.dumps({"lakelog": ERASE})
CHANGE_TYPE = "_change_type"
# An erasure that was killed after its commit finds that commit among this many newest ones.
RECENT_COMMITS = 20
# A Parquet file ends with the length of its footer and four magic bytes.
TRAILER = struct.Struct("<I4s")


def is_erasure(commit: Any) -> bool:
    """Return whether a row of a table's history is the commit of an erasure, whose change files lack the values."""
    return get_metadata(commit).get("lakelog") == ERASE


def strip_values(spark: SparkSession, table: TableRef, kept: Collection[str]) -> None:
    """Leave only the ``kept`` columns in the change files of a table's recent erasures. Can be repeated.

    A table whose files this process cannot write stays as it is. The receipt lists its change files until they expire.
    """
    from pyspark.errors import AnalysisException

    versions = [int(row["version"]) for row in tables.read_history(spark, table, RECENT_COMMITS) if is_erasure(row)]
    if not versions:
        return
    try:
        location = table.path or tables.read_detail(spark, table)["location"]
        system, folder = open_filesystem(resolve_client_location(spark, location))
        for version in versions:
            with system.open_input_stream(f"{folder}/{LOG}/{name_commit(version)}") as commit:
                actions = [json.loads(line) for line in commit.read().splitlines() if line.strip()]
            paths = [f"{folder}/{unquote(action['cdc']['path'])}" for action in actions if "cdc" in action]
            if paths:
                schema = try_read(spark, TableRef(path=location), lambda opened: opened.schema_json, version)
                fields = json.loads(schema or commit_actions.read_stored_schema(spark, location, version))["fields"]
                for path in paths:
                    _strip_file(system, path, fields, kept)
    except (LakelogError, OSError, AnalysisException) as error:
        logging.getLogger("lakelog").debug("%s: cannot rewrite its change files: %s", table, error)


def _strip_file(system: Any, path: str, fields: list[dict[str, Any]], kept: Collection[str]) -> None:
    from pyarrow import fs

    if system.get_file_info(path).type == fs.FileType.NotFound:
        return
    wanted = {name.lower() for name in kept}
    columns = {CHANGE_TYPE}
    required = set()
    for field in fields:
        name = field["metadata"].get(PHYSICAL_NAME, field["name"])
        if field["name"].lower() in wanted:
            columns.add(name)
        elif not field["nullable"]:
            required.add(name)
    with system.open_input_file(path) as file:
        original = file.read()
    stripped = strip_parquet(original, columns, required)
    if stripped is None or stripped == original:
        return
    folder, _, name = path.rpartition("/")
    # Hadoop would compare the new content with the checksum of the old.
    if system.get_file_info(f"{folder}/.{name}.crc").type != fs.FileType.NotFound:
        system.delete_file(f"{folder}/.{name}.crc")
    # An object store replaces an object at once, but a file system needs a rename.
    pending = f"{folder}/.{name}.tmp" if isinstance(system, fs.LocalFileSystem) else path
    with system.open_output_stream(pending, compression=None) as file:
        file.write(stripped)
    if pending != path:
        system.move(pending, path)


def strip_parquet(content: bytes, kept: Collection[str], required: Collection[str]) -> bytes | None:
    """Return a Parquet file of the same size with only the ``kept`` columns, or None if those do not fit.

    Readers take a missing column for NULL. The ``required`` columns cannot be NULL, so they get zero or empty values.
    """
    import pyarrow
    from pyarrow import parquet

    file = parquet.ParquetFile(pyarrow.BufferReader(content), coerce_int96_timestamp_unit="us")
    rows = file.read([name for name in file.schema_arrow.names if name in kept or name in required])
    legacy = {column.name for column in file.schema if column.physical_type == "INT96"}
    for index, field in enumerate(rows.schema):
        if field.name in legacy:
            field = field.with_type(pyarrow.timestamp("us", tz="UTC"))
        if field.name in kept:
            values = rows.column(index).cast(field.type)
        else:
            values = pyarrow.repeat(pyarrow.scalar(_build_empty(field.type), field.type), len(rows))
        rows = rows.set_column(index, field, values)
    # Spark's version tells it how to read old dates. Its copy of the schema would name the dropped columns.
    metadata = {name: value for name, value in (file.metadata.metadata or {}).items() if b"row.metadata" not in name}
    sink = pyarrow.BufferOutputStream()
    options = {"store_schema": False, "write_statistics": False, "use_dictionary": False}
    with parquet.ParquetWriter(sink, rows.schema, compression="zstd", **options) as writer:
        writer.write_table(rows)
        writer.add_key_value_metadata(metadata)
    stripped: bytes = sink.getvalue().to_pybytes()
    if len(stripped) > len(content):
        return None
    footer_length, _ = TRAILER.unpack(stripped[-TRAILER.size :])
    footer_start = len(stripped) - TRAILER.size - footer_length
    return stripped[:footer_start] + bytes(len(content) - len(stripped)) + stripped[footer_start:]


def _build_empty(data_type: pyarrow.DataType) -> Any:
    """Return the zero or the empty value of a type."""
    from pyarrow import types

    if types.is_struct(data_type):
        return {field.name: None if field.nullable else _build_empty(field.type) for field in data_type}
    if types.is_nested(data_type):
        return []
    if types.is_string(data_type) or types.is_binary(data_type):
        return b""
    return False if types.is_boolean(data_type) else 0
