"""DataFrame helpers: local relations, conversions for collect(), sums and local checkpoints."""

from __future__ import annotations

import functools
import uuid
import weakref
from collections.abc import Mapping, Sequence, Set
from typing import TYPE_CHECKING, Any

from lakelog.model import limits
from lakelog.model.comments import find_comments
from lakelog.model.intervals import CALENDAR, YEAR_MONTH
from lakelog.model.names import quote_identifier
from lakelog.model.records import list_nested_types, parse_declared_type
from lakelog.model.spark_functions import F
from lakelog.storage import checkpoint_scope, filesystem, row_order, scratch
from lakelog.storage.errors import is_unsupported
from lakelog.storage.file_reader import create_reader
from lakelog.storage.location import is_connect_session
from lakelog.storage.workarounds import connect_client
from lakelog.storage.workarounds.checkpoints import activate_session as activate_session
from lakelog.storage.workarounds.checkpoints import get_plan
from lakelog.storage.workarounds.checkpoints import seal_checkpoint as seal_checkpoint

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession, WindowSpec
    from pyspark.sql.types import DataType

# The largest LIMIT that Spark accepts.
MAX_LIMIT = 2**31 - 1
# The column that holds the order of rows in temporary files.
POSITION = "position"


def create_local_frame(spark: SparkSession, ddl: str, rows: Sequence[tuple[Any, ...]]) -> DataFrame:
    """Build a local relation from a few rows. Unlike a list of tuples, it needs no Spark job or Python worker.

    Args:
        ddl: ``name TYPE, …`` using INT, BIGINT, STRING, BOOLEAN and TIMESTAMP.
        rows: The values, in column order.
    """
    import pyarrow

    arrow_types = {
        "INT": pyarrow.int32(),
        "BIGINT": pyarrow.int64(),
        "STRING": pyarrow.string(),
        "BOOLEAN": pyarrow.bool_(),
        "TIMESTAMP": pyarrow.timestamp("us", "UTC"),
    }
    columns = [column.strip().rsplit(" ", 1) for column in ddl.split(",")]
    schema = pyarrow.schema([(name, arrow_types[type_name]) for name, type_name in columns])
    table = pyarrow.table([[row[index] for row in rows] for index in range(len(schema))], schema=schema)
    # Spark Connect needs an explicit schema for an empty Arrow table. Plain TIMESTAMP depends on a session setting.
    return (
        spark.createDataFrame(table)
        if rows
        else spark.createDataFrame(table, schema=ddl.replace("TIMESTAMP", "TIMESTAMP_LTZ"))
    )


def can_share(spark: SparkSession) -> bool:
    """Return whether `move_frame` passes rows between this session and its clones without any request."""
    return not is_connect_session(spark)


def set_columns(rows: DataFrame, columns: Mapping[str, Column]) -> DataFrame:
    """Add or replace any number of columns. Over Spark Connect, ``withColumns`` fails if there are none."""
    return rows.withColumns(dict(columns)) if columns else rows


def hide_lineage(rows: DataFrame, *names: str) -> DataFrame:
    """Return the same rows, but keep Spark's optimizer from tracing the named columns back to the source.

    To look for partitions to prune, Spark expands each join key into a single expression over the source's columns.
    For a column that was computed in many steps, that takes seconds per field and can fill the driver's heap. The
    expansion stops at a generator.
    """
    others = [quote_identifier(name) for name in rows.columns if name not in names]
    generated = F.inline(F.array(F.struct(*map(quote_identifier, names))))
    return rows.select(*others, generated).select(*map(quote_identifier, rows.columns))


def union_all(parts: Sequence[DataFrame]) -> DataFrame:
    """Concatenate one or more DataFrames that have the same columns in the same order."""
    return functools.reduce(lambda left, right: left.unionAll(right), parts)


def limit_rows(rows: DataFrame, number: int) -> DataFrame:
    """Limit the number of rows, capping the limit at the largest that Spark accepts."""
    return rows.limit(min(number, MAX_LIMIT))


def build_global_window(*order: Column | str) -> WindowSpec:
    """Build an ordered window over all rows, which runs in one task.

    The constant partition key avoids Spark Connect's warning about unpartitioned windows.
    """
    from pyspark.sql import Window

    return Window.partitionBy(F.lit(0)).orderBy(*order)


def prepare_for_collect(rows: DataFrame) -> DataFrame:
    """Convert columns so that they can be collected for `json_values.to_json_value`. Non-Spark rows are unchanged.

    - A TIMESTAMP becomes microseconds since 1970, because conversion to local time can overflow years 1 to 9999.
    - Over Spark Connect, which cannot return invalid UTF-8, invalid bytes become U+FFFD, much as in classic PySpark.
    - An interval with months, which PySpark cannot collect, becomes a struct of its months, days and time.
    - A MAP becomes an array of entries if it contains any of these types, or if its keys contain arrays.
    """
    fields = rows.schema.fields
    if not hasattr(rows, "sparkSession"):
        return rows
    type_names = {"timestamp", "string"} if is_connect_session(rows.sparkSession) else {"timestamp"}
    type_names |= {YEAR_MONTH, CALENDAR}
    if not any(_needs_conversion(field.dataType, type_names) for field in fields):
        return rows
    # Column names may be duplicated.
    numbered = rows.toDF(*[f"_{position}" for position in range(len(fields))])
    return numbered.select(
        *[
            _convert_column(F.col(f"_{position}"), field.dataType, type_names).alias(field.name)
            for position, field in enumerate(fields)
        ]
    )


def _needs_conversion(data_type: Any, type_names: Set[str]) -> bool:
    nested_types: list[Any] = list_nested_types(data_type)
    maps = [nested for nested in nested_types if nested.typeName() == "map"]
    arrays = (nested.typeName() == "array" for map_type in maps for nested in list_nested_types(map_type.keyType))
    return any(nested.typeName() in type_names for nested in nested_types) or any(arrays)


def _convert_column(column: Column, data_type: Any, type_names: Set[str]) -> Column:
    name = data_type.typeName()
    # Fields with duplicate names cannot be addressed, so leave such a struct unchanged.
    if (
        not _needs_conversion(data_type, type_names)
        or name == "struct"
        and len({item.lower() for item in data_type.names}) < len(data_type.names)
    ):
        return column
    if name == "timestamp":
        return F.unix_micros(column)
    if name in (YEAR_MONTH, CALENDAR):
        return _split_interval(column, has_days=name == CALENDAR)
    if name == "string":
        return F.make_valid_utf8(column)
    if name == "array":
        return F.transform(column, lambda item: _convert_column(item, data_type.elementType, type_names))
    if name == "map":
        return F.transform(
            F.map_entries(column),
            lambda item: F.struct(
                _convert_column(item["key"], data_type.keyType, type_names),
                _convert_column(item["value"], data_type.valueType, type_names),
            ),
        )
    fields = [
        _convert_column(column[field.name], field.dataType, type_names).alias(field.name) for field in data_type.fields
    ]
    return F.when(column.isNotNull(), F.struct(*fields))


def _split_interval(interval: Column, *, has_days: bool) -> Column:
    def extract(unit: str) -> Column:
        return F.extract(F.lit(unit), interval) if has_days else F.lit(0)

    months = extract("YEAR") * 12 + extract("MONTH") if has_days else interval.cast("interval month").cast("int")
    time = F.make_dt_interval(F.lit(0), extract("HOUR"), extract("MINUTE"), extract("SECOND"))
    return F.when(
        interval.isNotNull(), F.struct(months.alias("months"), extract("DAY").alias("days"), time.alias("time"))
    )


def sum_columns(rows: DataFrame, **columns: Column) -> dict[str, int]:
    """Sum each column over all rows, returning 0 if there are none. Cost: one Spark job."""
    totals = [F.coalesce(F.sum(column), F.lit(0)).alias(name) for name, column in columns.items()]
    row = rows.agg(*totals).collect()[0]
    return {name: int(row[name]) for name in columns}


def parse_type(spark: SparkSession, text: str, *, what: str) -> DataType:
    """Parse a type with `parse_declared_type` in this session. Runs no Spark job."""
    with activate_session(spark):
        return parse_declared_type(text, what=what)


def parse_comments(spark: SparkSession, *, key: str | None = None, value: str | None = None) -> dict[str, str]:
    """Return the comments in declared types, by column. Runs no Spark job."""
    with activate_session(spark):
        return find_comments(key, what="key") | find_comments(value, what="value")


def is_cached(frame: DataFrame) -> bool:
    """Return whether Spark caches a DataFrame. A session that rejects the question (serverless) caches nothing."""
    try:
        level = frame.storageLevel
    except Exception as error:
        if not is_unsupported(error):
            raise
        return False
    return level.useMemory or level.useDisk


def checkpoint_lazily(frame: DataFrame, *, deserialized: bool = False, ordered: bool = True) -> DataFrame:
    """Checkpoint a DataFrame lazily to local disk, so that it is evaluated only once.

    This ensures that the rows counted are the rows written. The first job that reads the entire DataFrame materializes
    it, which saves a separate job. If the session rejects local checkpoints, the rows are written to the topic's
    scratch space at once. Few rows then come back in one partition.

    A local checkpoint is lost with its executor, so call this inside `lost_executors.repeat_if_lost`.

    Args:
        deserialized: Keep the rows in memory while they fit, for cheaper scans.
        ordered: Keep the order of the rows. For many rows in the scratch space, that costs a shuffle on each read.
    """
    try:
        return _checkpoint_locally(frame, deserialized)
    except Exception as error:
        if not is_unsupported(error):
            raise
    return _checkpoint_to_files(frame, ordered)


def _checkpoint_to_files(frame: DataFrame, ordered: bool) -> DataFrame:
    """Write rows to temporary Parquet files and read them back. The files are removed when no plan needs them."""
    spark = frame.sparkSession
    fields = frame.schema.fields
    directory = scratch.allocate(spark)
    location = filesystem.resolve_client_location(spark, directory)
    # Parquet has no VOID type, and column names may be duplicated.
    names = [f"_{position}" for position in range(len(fields))]
    void = {name for name, field in zip(names, fields, strict=True) if field.dataType.typeName() == "void"}
    stored = frame.toDF(*names).select(
        *[name for name in names if name not in void], F.monotonically_increasing_id().alias(POSITION)
    )
    try:
        stored.write.parquet(directory)
        rows: Any = create_reader(spark).schema(stored.schema).parquet(directory)
    except BaseException:
        scratch.discard(location)
        raise
    # Derived Spark Connect plans refer to this one. Classic plans live in the JVM, so their files stay until exit.
    weakref.finalize(get_plan(rows) if is_connect_session(spark) else spark, scratch.discard, location)
    # A mounted file system may not list new files yet.
    if 0 < scratch.measure(location) <= limits.SINGLE_TASK_MAX_BYTES:
        rows = row_order.restore_partitions(rows, POSITION, 1) if ordered else rows.coalesce(1)
    elif ordered:
        rows = row_order.restore_partitions(rows, POSITION, row_order.count_partitions(rows, POSITION))
    restored: DataFrame = rows.select(*[F.lit(None) if name in void else F.col(name) for name in names])
    return restored.toDF(*frame.columns)


def _checkpoint_locally(frame: DataFrame, deserialized: bool) -> DataFrame:
    from pyspark import StorageLevel

    def run_checkpoint(source: DataFrame) -> DataFrame:
        replicas = checkpoint_scope.get_replicas()
        # Spark keeps serialized rows in chunks of 1 MiB. In a heap of up to 4 GB, Java's default collector spends
        # 2 MiB on each, which Spark does not count, so the heap would be full before Spark spills any.
        level = StorageLevel(
            useDisk=True, useMemory=deserialized, useOffHeap=False, deserialized=deserialized, replication=replicas
        )
        return source.localCheckpoint(eager=False, storageLevel=level)

    session: Any = frame.sparkSession
    if not is_connect_session(session):
        checkpoint = run_checkpoint(frame)
        checkpoint_scope.add(checkpoint)
        return checkpoint
    from google.protobuf.message import DecodeError

    with activate_session(session):
        try:
            rows: Any = run_checkpoint(frame)
        except DecodeError:
            # PySpark cannot build this command for a plan of over 100 levels, such as that of mapped JSON. It can
            # build the command that creates a view.
            view = f"lakelog_{uuid.uuid4().hex}"
            frame.createOrReplaceTempView(view)
            try:
                rows = run_checkpoint(session.table(view))
            finally:
                session.catalog.dropTempView(view)
    connect_client.keep_plan(get_plan(rows))
    return rows  # type: ignore[no-any-return]
