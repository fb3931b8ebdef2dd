"""Append a small Parquet file, or a few rows of a database, without the Spark jobs that stage a batch.

Planning those would cost more than the data. Whatever this writer cannot append is left to Spark, which reports why.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any

from lakelog.api.context import TopicContext
from lakelog.api.lake_table import LakeTable
from lakelog.api.native_writer import NativeWriter
from lakelog.errors import LakelogError
from lakelog.ingest.columns import list_names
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

    from lakelog.api.topic import Topic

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


def append_parquet(topic: Topic, records: Any, token: SourceToken, epoch: int) -> Appended | None:
    """Append one Parquet file as it is. Return None for other input, or if Spark has to append it or report on it."""
    spark = topic.log.spark
    (location, *others) = list_paths(records) or [""]
    if others or not location.endswith(".parquet"):
        return None
    path = resolve_local_path(spark, location) if connect(spark, location) is None else location
    # A directory named like year=2026 adds a column.
    if path is None or "=" in path or token.compared or not can_skip_spark(spark, topic.bronze):
        return None
    if spark and any((get_conf(spark, name) or value).lower() != value for name, value in READER_DEFAULTS.items()):
        return None
    import pyarrow
    from pyarrow import parquet

    try:
        with parquet.ParquetFile(_download(path) if is_object_store(path) else path) as file:
            if not _is_plain(file, topic.types):
                return None
            rows = file.read(use_threads=False)
        return _append_table(topic, rows, token, epoch, file=path)
    except (OSError, pyarrow.ArrowException) as error:
        return _pass_to_spark(topic, error)


def append_few_rows(topic: Topic, rows: DataFrame, token: SourceToken, epoch: int) -> Appended | None:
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


def _append_table(topic: Topic, rows: Any, token: SourceToken, epoch: int, *, file: str = "") -> Appended | None:
    import pyarrow

    try:
        rows.validate(full=True)
        token.require_unchanged()
        defaults = LakeTable(None, topic.root).defaults
        writer = NativeWriter(TopicContext(None, topic.root, topic.name, topic.clock, defaults))
        return writer.append(rows, AppendOptions(token=token, epoch=epoch), file=file)
    except (LakelogError, OSError, pyarrow.ArrowException) as error:
        raise_if_locked(error)
        return _pass_to_spark(topic, error)


def _pass_to_spark(topic: Topic, error: Exception) -> Appended | None:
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
    """Return whether a file is small, has every column of the topic, and only types that need no special reading."""
    footer = file.metadata
    schema = file.schema_arrow
    notes = footer.metadata or {}
    return (
        0 < footer.num_rows <= MAX_RECORDS
        and sum(footer.row_group(index).total_byte_size for index in range(footer.num_row_groups)) <= MAX_BYTES
        and LEGACY_CALENDAR not in notes
        and not notes.get(SPARK_VERSION, b"").startswith(b"2.")
        and all(str(field.type).startswith(PLAIN_TYPES) for field in schema)
        and all(column.physical_type != "INT96" for column in file.schema)
        and {*list_names("key", types.key), *list_names("value", types.value)} <= set(schema.names)
    )
