"""Parse a user-supplied key with the same rules as an append."""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import is_struct
from lakelog.ingest.inputs.opening import parse_request
from lakelog.model.json_values import to_json_value
from lakelog.model.problems import split_problem
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.storage.frames import prepare_for_collect
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession
    from pyspark.sql.types import DataType


@dataclass(frozen=True)
class ParsedKey:
    """A key in its stored form, with its type and the hash that determines its default partition."""

    value: Any
    kind: DataType
    hash: int

    @property
    def shown(self) -> Any:
        """The key as a JSON-compatible value."""
        return to_json_value(self.value, self.kind)

    def test(self) -> Column:
        """Build the predicate that the column ``key`` equals this key."""
        if not is_struct(self.kind):
            return F.col("key").eqNullSafe(to_literal(self.value, self.kind))
        predicate = F.col("key").isNotNull()
        for index, field in enumerate(self.kind.fields):
            predicate = predicate & F.col("key")[field.name].eqNullSafe(to_literal(self.value[index], field.dataType))
        return predicate


def to_literal(value: Any, data_type: DataType) -> Column:
    """Convert a `ParsedKey.value` to a literal column."""
    from pyspark.sql.types import StructType, TimestampType

    if value is None:
        return F.lit(None).cast(data_type)
    if isinstance(data_type, StructType):
        fields = [
            to_literal(value[index], field.dataType).alias(field.name) for index, field in enumerate(data_type.fields)
        ]
        return F.struct(*fields).cast(data_type)
    if isinstance(data_type, TimestampType):
        return F.timestamp_micros(F.lit(value))
    if isinstance(value, datetime.date):
        # Pass a string: PySpark reads a naive datetime in the machine's time zone, and fails on years before 1000.
        return F.lit(value.isoformat()).cast(data_type)
    return F.lit(value).cast(data_type)


def build_key_frame(spark: SparkSession, values: Sequence[Any], data_type: DataType) -> DataFrame:
    """Build a DataFrame with the single column ``key`` from `ParsedKey.value` values, in order."""
    return spark.range(1).select(F.explode(F.array(*[to_literal(value, data_type) for value in values])).alias("key"))


def parse_key(spark: SparkSession, key: Any, data_type: DataType) -> ParsedKey:
    """Parse a key given as a Python or JSON value. A key of several fields is a dict with all of them.

    Raises:
        InvalidRequest: The key does not match the topic's key type.
    """
    rows = parse_key_rows(spark, [key], data_type)
    with small_statement(spark):
        row = prepare_for_collect(rows.select("key", "problem", F.xxhash64("key").alias("hash"))).collect()[0]
    if row["problem"] is not None:
        raise InvalidRequest(f"key={key!r}: {split_problem(row['problem'])['reason']}")
    return ParsedKey(row["key"], data_type, row["hash"])


def parse_key_rows(spark: SparkSession, keys: Sequence[Any], data_type: DataType) -> DataFrame:
    """Return the ``key`` and the ``problem`` of each Python or JSON value, in order.

    Raises:
        InvalidRequest: A key is None, or lacks a field of a STRUCT.
    """
    from pyspark.sql.types import StringType, StructType

    if isinstance(data_type, StructType) and len(data_type.names) == 1:
        keys = [key if key is None or isinstance(key, Mapping) else {data_type.names[0]: key} for key in keys]
    for key in keys:
        if isinstance(data_type, StructType) and (not isinstance(key, Mapping) or set(key) != set(data_type.names)):
            fields = ", ".join(f'"{name}": …' for name in data_type.names)
            raise InvalidRequest(f"key={key!r}: a key of this topic must have exactly these fields: {{{fields}}}.")
        if key is None:
            raise InvalidRequest("key=None: the key must not be null.")
    request = parse_request(spark, [{"key": key} for key in keys], None, Types(data_type, StringType()))
    return request.rows.select("key", "problem")
