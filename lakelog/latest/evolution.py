"""Evolve the schemas of a topic's tables to match its declared types."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, Conflict, Damaged, InvalidConfig
from lakelog.latest import silver
from lakelog.model import delta_types
from lakelog.model.hints import repair_hint
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.records import format_ddl
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import Change, plan_type_changes
from lakelog.storage import history, table_properties, tables
from lakelog.storage.statement import lock_for_commit

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import DataType, StructType

# Types whose Delta table feature is enabled by CREATE TABLE but not by ALTER TABLE.
TYPE_FEATURES = {"timestamp_ntz": "delta.feature.timestampNtz", "variant": "delta.feature.variantType"}


def apply(spark: SparkSession, table: TableRef, changes: list[Change]) -> None:
    """Apply the changes that a table still lacks, one metadata commit each.

    Safe to run concurrently: a failed statement is ignored if another process made the same change.
    """
    for change in changes:
        try:
            with lock_for_commit(spark, table), tables.translate_errors(table):
                if not _is_applied(spark, table, change):
                    _alter_table(spark, table, change)
        except Exception:
            if not _is_applied(spark, table, change):
                raise


def _is_applied(spark: SparkSession, table: TableRef, change: Change) -> bool:
    from pyspark.sql.types import ArrayType, MapType, StructType

    data_type: DataType | None = tables.read(spark, table).schema
    for name in change.path:
        if isinstance(data_type, ArrayType):
            data_type = data_type.elementType
        elif isinstance(data_type, MapType):
            data_type = data_type.valueType
        else:
            data_type = (
                data_type[name].dataType if isinstance(data_type, StructType) and name in data_type.names else None
            )
    return data_type is not None and format_ddl(data_type) == change.kind


def enable_type_features(spark: SparkSession, table: TableRef, changes: list[Change]) -> None:
    """Enable the table features that the new types need, if any."""
    type_names = re.sub("`[^`]*`", "", " ".join(change.kind for change in changes))
    if features := {feature: "supported" for name, feature in TYPE_FEATURES.items() if name in type_names}:
        table_properties.change(spark, table, features)


def _alter_table(spark: SparkSession, table: TableRef, change: Change) -> None:
    column = ".".join(quote_identifier(name) for name in change.path)
    enable_type_features(spark, table, [change])
    if change.added:
        spark.sql(f"ALTER TABLE {table.sql()} ADD COLUMNS ({column} {change.kind})")
    else:
        table_properties.change(spark, table, {"delta.enableTypeWidening": "true"})
        spark.sql(f"ALTER TABLE {table.sql()} ALTER COLUMN {column} TYPE {change.kind}")


def reconcile(log: TopicLog, schema: StructType) -> bool:
    """Widen the value and version columns of the latest table, which now has ``schema``, to the topic's types.

    The table falls behind if a type change is interrupted or it is restored to before one. An incompatible version
    type, as after a change of ordering rule, is left for a rebuild.

    Returns:
        Whether anything changed. Each change is one metadata commit.
    """
    wanted = {"value": log.types.value, "version": log.rule.version_type(log.types.value)}
    changes: list[Change] = []
    for name, data_type in wanted.items():
        with contextlib.suppress(InvalidConfig):
            changes += plan_type_changes(schema[name].dataType, data_type, (name,))
    apply(log.spark, log.silver, changes)
    return bool(changes)


def validate_schema(log: TopicLog, at: int | None = None) -> StructType:
    """Return the latest table's schema, currently or at a version.

    Raises:
        Damaged: Another writer added columns, which a merge cannot fill.
    """
    schema = history.read_pinned(log.spark, log.silver, at).schema
    expected = silver.build_latest_schema(log).names
    foreign = [name for name in schema.names if name not in expected]
    if foreign:
        raise Damaged(
            f"{log.silver}: the latest table has columns that are not lakelog's: {', '.join(foreign)}. A merge cannot"
            f" fill them. Run {repair_hint(log.name)} to rebuild the table without them, and keep such columns in a"
            " table of your own."
        )
    return schema


def require_same_types(log: TopicLog) -> None:
    """Raise `Conflict` if the topic was widened since ``log`` was loaded. Its reads would drop the new columns."""
    stored = (table_properties.read(log.spark, log.table) or {}).get(table_properties.TYPES)
    if stored and delta_types.from_json(stored)["value"].dataType != delta_types.from_json(log.types.value.json()):
        raise Conflict(
            f"{log.name}: its columns changed during the operation.", effect=NOTHING_WRITTEN, fix="Try again."
        )


def serialize_types(key: DataType, value: DataType) -> str:
    """Serialize the declared types for the topic's table property."""
    from pyspark.sql.types import StructField, StructType

    return str(StructType([StructField("key", key), StructField("value", value)]).json())
