"""Append small Parquet files, or a few rows of a database, without the Spark jobs that stage a batch.

Planning those would cost more than the data. Whatever this writer cannot append is left to Spark, which reports why.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.appending.native_writer import NativeWriter
from lakelog.errors import LakelogError
from lakelog.ingest.columns import list_names
from lakelog.ingest.inputs.ignored_deletes import list_marker_columns
from lakelog.ingest.inputs.opening import list_paths
from lakelog.ingest.inputs.tabular import CORRUPT
from lakelog.ingest.staging.native import MAX_BYTES, MAX_RECORDS
from lakelog.log.append import AppendOptions
from lakelog.log.ledger import SourceToken
from lakelog.model.records import Types
from lakelog.model.results import Appended
from lakelog.model.retry import raise_if_locked
from lakelog.storage.deltars.stores import connect, describe_store_error, get_key, is_object_store
from lakelog.storage.local_tables import can_skip_spark
from lakelog.storage.location import resolve_local_path
from lakelog.storage.session import get_conf
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


# The Arrow types that pyarrow and Spark read alike. Others, such as durations and nested types, are left to Spark.
PLAIN_TYPES = (
    "bool",
    "int",
    "float",
    "double",
    "string",
    "large_string",
    "binary",
    "date32",
    "decimal128",
    "timestamp",
)
PLAIN_SPARK_TYPES = frozenset(
    "boolean byte short integer long float double decimal string binary date timestamp timestamp_ntz void".split()
)
# Spark marks a file whose dates are in the Julian calendar, or is old enough to have written them without a mark.
LEGACY_CALENDAR = b"org.apache.spark.legacyDateTime"
SPARK_VERSION = b"org.apache.spark.version"

# Session settings that change what Spark reads from a Parquet file, with the values under which pyarrow agrees.
READER_DEFAULTS = {
    "spark.sql.parquet.datetimeRebaseModeInRead": "corrected",
    "spark.sql.parquet.binaryAsString": "false",
    "spark.sql.parquet.inferTimestampNTZ.enabled": "true",
    "spark.sql.legacy.parquet.nanosAsLong": "false",
}


def append_parquet(topic: TopicContext, records: Any, token: SourceToken, epoch: int) -> Appended | None:
    """Append Parquet files of one schema as they are. Return None for other input, or if Spark has to append them."""
    spark = topic.log.spark
    locations = list_paths(records)
    if not locations or not all(location.endswith(".parquet") for location in locations):
        return None
    if list_marker_columns(topic.types.value):
        # Only Spark checks such columns for deletes.
        return None
    paths = locations
    if connect(spark, locations[0]) is None:
        paths = [resolve_local_path(spark, location) or "" for location in locations]
    # A directory named like year=2026 adds a column.
    if (
        not all(paths)
        or any("=" in path for path in paths)
        or token.compared
        or not can_skip_spark(spark, topic.bronze)
    ):
        return None
    if spark and any((get_conf(spark, name) or value).lower() != value for name, value in READER_DEFAULTS.items()):
        return None
    import pyarrow

    try:
        tables = _read_plain_files(paths, topic.types)
        if tables is None:
            return None
        files = {path: table.num_rows for path, table in zip(paths, tables, strict=True)}
        return _append_table(topic, pyarrow.concat_tables(tables).combine_chunks(), token, epoch, files=files)
    except (OSError, pyarrow.ArrowException) as error:
        return _pass_to_spark(topic, error)


def _read_plain_files(paths: Sequence[str], types: Types) -> list[Any] | None:
    """Read each file as an Arrow table. Return None unless all are plain, and together small."""
    from pyarrow import parquet

    tables = []
    records = 0
    size_bytes = 0
    for path in paths:
        with parquet.ParquetFile(_download(path) if is_object_store(path) else path) as file:
            footer = file.metadata
            records += footer.num_rows
            size_bytes += sum(footer.row_group(index).total_byte_size for index in range(footer.num_row_groups))
            if records > MAX_RECORDS or size_bytes > MAX_BYTES or not _is_plain(file, types):
                return None
            tables.append(file.read(use_threads=False))
    return tables


def append_few_rows(topic: TopicContext, rows: DataFrame, token: SourceToken, epoch: int) -> Appended | None:
    """Append rows that Spark converts and the driver can hold, in one job. Return None if Spark has to append them."""
    if not can_skip_spark(topic.spark, topic.bronze) or not PLAIN_SPARK_TYPES.issuperset(
        field.dataType.typeName() for field in rows.schema
    ):
        return None
    try:
        with small_statement(topic.spark):
            table = rows.toArrow()
    except Exception as error:
        return _pass_to_spark(topic, error)
    if table[CORRUPT].null_count < table.num_rows:
        return None
    return _append_table(topic, table.drop_columns(CORRUPT), token, epoch)


def _append_table(
    topic: TopicContext, rows: Any, token: SourceToken, epoch: int, *, files: Mapping[str, int] | None = None
) -> Appended | None:
    import pyarrow

    try:
        rows.validate(full=True)
        token.require_unchanged()
        defaults = LakeTable(None, topic.root).defaults
        writer = NativeWriter(TopicContext(None, topic.root, topic.name, topic.clock, defaults))
        return writer.append(rows, AppendOptions(token=token, epoch=epoch), files=files)
    except (LakelogError, OSError, pyarrow.ArrowException) as error:
        raise_if_locked(error)
        return _pass_to_spark(topic, error)


def _pass_to_spark(topic: TopicContext, error: Exception) -> Appended | None:
    # The token makes a second attempt safe, even if the outcome of this one is unknown.
    logging.getLogger("lakelog").debug("%s: appending through Spark: %s", topic.name, error)
    return None


def _download(location: str) -> Any:
    """Read an object into memory with one request. Raises `OSError` if that fails or it is too large."""
    import pyarrow
    from obstore.exceptions import BaseError

    try:
        response = connect(None, location).get(get_key(location))
        if response.meta["size"] > MAX_BYTES:
            raise OSError(f"{location} is too large")
        return pyarrow.BufferReader(bytes(response.bytes()))
    except BaseError as error:
        raise OSError(describe_store_error(error)) from error


def _is_plain(file: Any, types: Types) -> bool:
    """Return whether a file has rows, every column of the topic, and only types that need no special reading."""
    footer = file.metadata
    schema = file.schema_arrow
    notes = footer.metadata or {}
    return (
        footer.num_rows > 0
        and LEGACY_CALENDAR not in notes
        and not notes.get(SPARK_VERSION, b"").startswith(b"2.")
        and all(str(field.type).startswith(PLAIN_TYPES) for field in schema)
        and all(column.physical_type != "INT96" for column in file.schema)
        and {*list_names("key", types.key), *list_names("value", types.value)} <= set(schema.names)
    )
