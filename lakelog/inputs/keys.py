"""Parse a user-supplied key with the same rules as an append."""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.delta.frames import in_python
from lakelog.delta.statement import interpreted
from lakelog.errors import InvalidRequest
from lakelog.inputs.sources import requested
from lakelog.model.json_values import plain
from lakelog.model.records import Types

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession
    from pyspark.sql.types import DataType


@dataclass(frozen=True)
class NamedKey:
    """A key in its stored form, with its type and the hash that determines its default partition."""

    value: Any
    kind: DataType
    hash: int

    @property
    def shown(self) -> Any:
        """The key as a JSON-compatible value."""
        return plain(self.value, self.kind)

    def test(self, column: str = "key") -> Column:
        """Build the predicate that a column equals this key."""
        from pyspark.sql import functions as F
        from pyspark.sql.types import StructType

        if not isinstance(self.kind, StructType):
            return F.col(column).eqNullSafe(literal(self.value, self.kind))
        predicate = F.col(column).isNotNull()
        for index, field in enumerate(self.kind.fields):
            predicate = predicate & F.col(column)[field.name].eqNullSafe(literal(self.value[index], field.dataType))
        return predicate


def literal(value: Any, data_type: DataType) -> Column:
    """Convert a `NamedKey.value` to a literal column."""
    from pyspark.sql import functions as F
    from pyspark.sql.types import StructType, TimestampType

    if value is None:
        return F.lit(None).cast(data_type)
    if isinstance(data_type, StructType):
        fields = [
            literal(value[index], field.dataType).alias(field.name) for index, field in enumerate(data_type.fields)
        ]
        return F.struct(*fields).cast(data_type)
    if isinstance(data_type, TimestampType):
        return F.timestamp_micros(F.lit(value))
    if isinstance(value, datetime.date):
        # Pass a string: PySpark reads a naive datetime in the machine's time zone, and fails on years before 1000.
        return F.lit(value.isoformat()).cast(data_type)
    return F.lit(value).cast(data_type)


def frame(spark: SparkSession, values: Sequence[Any], data_type: DataType) -> DataFrame:
    """Build a DataFrame with the single column ``key`` from `NamedKey.value` values, in order."""
    from pyspark.sql import functions as F

    return spark.range(1).select(F.explode(F.array(*[literal(value, data_type) for value in values])).alias("key"))


def named(spark: SparkSession, key: Any, data_type: DataType) -> NamedKey:
    """Parse a key given as a Python or JSON value. A STRUCT key is a dict with all of its fields.

    Raises:
        InvalidRequest: The key does not match the topic's key type.

    Cost: one Spark job over one row.
    """
    from pyspark.sql import functions as F
    from pyspark.sql.types import StringType, StructType

    if isinstance(data_type, StructType) and (not isinstance(key, Mapping) or set(key) != set(data_type.names)):
        fields = ", ".join(f'"{name}": …' for name in data_type.names)
        raise InvalidRequest(f"key={key!r}: a key of this topic must have exactly these fields: {{{fields}}}.")
    if key is None:
        raise InvalidRequest("key=None: the key must not be null.")
    rows = requested(spark, [{"key": key}], None, Types(data_type, StringType())).rows
    with interpreted(spark):
        row = in_python(rows.select("key", "problem", F.xxhash64("key").alias("hash"))).collect()[0]
    if row["problem"] is not None:
        raise InvalidRequest(f"key={key!r}: {row['problem'].partition(chr(9))[2]}")
    return NamedKey(row["key"], data_type, row["hash"])
