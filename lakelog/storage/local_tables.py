"""Read the Delta log of a table with delta-rs, even though Spark is running.

Before Spark's Delta connector reads a row, it runs several jobs to replay the log and to choose the files. For a small
read, they cost more than the data.
"""

from __future__ import annotations

import json
import logging
import os
import re
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING

from lakelog.model.names import TableRef, quote_identifier, to_local_path
from lakelog.storage.catalog_files import locate
from lakelog.storage.deltars.mirror import Mirror
from lakelog.storage.deltars.stores import READER_VARIABLE as READER_VARIABLE
from lakelog.storage.deltars.stores import connect, explain_unreadable, is_object_store
from lakelog.storage.deltars.table import MAX_COPIED_BYTES, Table
from lakelog.storage.file_reader import create_reader
from lakelog.storage.local_spark.startup import READS_COPIES
from lakelog.storage.location import resolve_local_path
from lakelog.storage.session import get_conf

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# For more paths than this, Spark starts a job to list them.
MAX_SCANNED_FILES = 32
VECTORS_FEATURE = "deletionVectors"
# Reader features under which a Parquet file without a deletion vector holds exactly the table's rows.
PLAIN_FEATURES = frozenset({VECTORS_FEATURE, "timestampNtz", "vacuumProtocolCheck"})
GLOB_CHARACTERS = re.compile(r"[*?\[\]{}\\]")
# A DataFrame may be evaluated at any time, so the copies that it reads must outlive it.
_scanned_mirrors: set[Mirror] = set()


def can_skip_spark(spark: SparkSession | None, table: TableRef) -> bool:
    """Return whether delta-rs may stand in for Spark: it reaches the same table, and that is not turned off."""
    return not explain_spark_needed(spark, table)


def explain_spark_needed(spark: SparkSession | None, table: TableRef) -> str:
    """Return why delta-rs may not stand in for Spark, or an empty string if it may."""
    if os.environ.get(READER_VARIABLE) == "spark":
        return f"{READER_VARIABLE} is spark"
    if table.path is None:
        return "the table is in a catalog"
    if is_object_store(table.path):
        return "delta-rs cannot reach the store" if connect(spark, table.path) is None else ""
    if resolve_local_path(spark, table.path) is None:
        return "the path is not on this machine"
    return explain_unreadable(table.path)


def try_read[T](
    spark: SparkSession, table: TableRef, read: Callable[[Table], T], version: int | None = None
) -> T | None:
    """Read a table with delta-rs. Return None if Spark has to read it, or to report what is wrong with it."""
    files = locate(spark, table)
    if not can_skip_spark(spark, files):
        return None
    try:
        return read(Table(files, version))
    except BaseException as error:
        pass_to_spark(table, error)
        return None


def pass_to_spark(table: TableRef, error: BaseException) -> None:
    """Log a failure of delta-rs, before the read is repeated on Spark. An interrupt is raised again."""
    # A Rust panic is not an Exception, and its class cannot be imported.
    if not isinstance(error, Exception) and type(error).__name__ != "PanicException":
        raise error
    logging.getLogger("lakelog").debug("%s: reading through Spark, delta-rs failed: %s", table, error)


def scan_files(
    spark: SparkSession, table: TableRef, version: int, choose: Callable[[Table], Iterable[bool]] | None = None
) -> DataFrame | None:
    """Read a few files of a table version as plain Parquet. Return None if Spark's Delta connector has to read them.

    ``choose`` tells for each file of `Table.list_file_fields` whether to read it. By default, all are read.
    """
    return try_read(spark, table, lambda opened: _scan(spark, opened, choose), version)


def _scan(spark: SparkSession, table: Table, choose: Callable[[Table], Iterable[bool]] | None) -> DataFrame | None:
    from pyspark.sql.types import StructType

    protocol = table.protocol
    local = to_local_path(table.ref.path or "")
    columns = table.partition_columns
    # Reader version 2 stands for column mapping.
    is_plain = protocol.min_reader_version != 2 and PLAIN_FEATURES.issuperset(protocol.reader_features or ())
    if not is_plain:
        return None
    files = table.list_file_fields("path", "size_bytes", *(f"partition.{name}" for name in columns))
    if choose is not None:
        files = [file for file, is_wanted in zip(files, choose(table), strict=True) if is_wanted]
    if not 0 < len(files) <= MAX_SCANNED_FILES:
        return None
    for path, _, *values in files:
        # Spark takes the partition values from the path.
        folder = "".join(f"{name}={value}/" for name, value in zip(columns, values, strict=True))
        if not re.fullmatch(rf"{re.escape(folder)}part-[\w.-]+", path):
            return None
    sizes = {path: size for path, size, *_ in files}
    if VECTORS_FEATURE in (protocol.reader_features or ()) and not table.list_files_without_vectors().issuperset(sizes):
        return None
    local = local or _copy_for_spark(spark, table, sizes)
    # Spark would skip an empty file.
    if local and any(os.stat(f"{local}/{path}").st_size != size for path, size in sizes.items()):
        return None
    root = f"file:{local}" if local else table.ref.path or ""
    if GLOB_CHARACTERS.search(root):
        return None
    schema = StructType.fromJson(json.loads(table.schema_json))
    reader = create_reader(spark).schema(schema).option("basePath", root)
    return reader.parquet(*(f"{root}/{path}" for path in sizes)).select(*map(quote_identifier, schema.names))


def _copy_for_spark(spark: SparkSession, table: Table, sizes: Mapping[str, int]) -> str | None:
    """Copy files from an object store, and return their directory. Return None if Spark has to read them in place.

    A copy takes one request, or none if this process wrote the file. Spark makes at least seven for each file.
    """
    if sum(sizes.values()) > MAX_COPIED_BYTES or get_conf(spark, READS_COPIES) != "true":
        return None
    copy = table.copy_files(list(sizes))
    if copy is None:
        return None
    _scanned_mirrors.add(copy)
    return str(copy.folder)
