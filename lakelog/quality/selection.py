"""Select quarantined records and correct them with SQL expressions."""

from __future__ import annotations

import datetime
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import is_struct
from lakelog.ingest.inputs.keys import parse_key
from lakelog.ingest.inputs.tabular import flatten_types
from lakelog.ingest.staging.spark import assign_partition
from lakelog.ingest.values.conversion import convert_column
from lakelog.ingest.values.texts import is_exact_number
from lakelog.model.config import did_you_mean
from lakelog.model.names import quote_identifier
from lakelog.model.point_in_time import parse_version_or_time
from lakelog.model.records import HEADERS, build_not_null_sql, list_flat_columns
from lakelog.model.results.erasure import UNKNOWN_KEY
from lakelog.model.row_rules import build_rule_columns
from lakelog.model.spark_functions import F
from lakelog.model.sql_tokens import escape_variables
from lakelog.model.topic_log import TopicLog
from lakelog.quality.conditions import summarize_spark_error

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType

# Metadata columns that a fix can set, in addition to key and value fields.
METADATA_TYPES = {"_timestamp": "timestamp", "_headers": HEADERS, "_tombstone": "boolean", "_partition": "int"}
RECORD = ("key", "value", "headers", "timestamp", "tombstone", "partition")


def build_sort_order(partition: str = "partition") -> list[Column]:
    """Return the sort order for listing and requeuing: log order, or request order for records excluded by a gate.

    Args:
        partition: The column that holds a record's original partition.
    """
    # Records excluded by a gate have no offset. Their index in the request orders them across partitions.
    log_partition = F.when(F.col("offset").isNotNull(), F.col(partition))
    return [F.col("time"), F.col("batch"), F.col("epoch"), log_partition, F.col("offset"), F.col("record")]


def has_unknown_key(key: DataType) -> Column:
    """Test whether a quarantined record has no key, or is invalid and lacks a field of its key."""
    is_unknown = ~F.expr(build_not_null_sql("key", key))
    for name in getattr(key, "names", ()):
        is_unknown |= F.col("raw").isNotNull() & F.col("key")[name].isNull()
    return is_unknown


@dataclass(frozen=True)
class Selection:
    """A filter on quarantined records. Fields that are None match everything.

    [``first``, ``end``) is a range of original offsets. [``since``, ``until``) is a range of quarantine times, in
    which naive datetimes mean UTC.
    """

    rule: str | None = None
    key: Any = None
    partition: int | None = None
    first: int | None = None
    end: int | None = None
    source: str | None = None
    token: str | None = None
    since: datetime.datetime | None = None
    until: datetime.datetime | None = None
    file: str | None = None

    def filter_rows(self, rows: DataFrame, key: DataType) -> DataFrame:
        """Filter quarantine rows. ``key`` is the topic's key type.

        Raises:
            InvalidRequest: The selected key does not match that type.
        """
        if self.rule == UNKNOWN_KEY:
            rows = rows.filter(has_unknown_key(key))
        elif self.rule is not None:
            rules = F.coalesce("rules", F.array().cast("array<string>"))
            rows = rows.filter(F.array_contains(rules, self.rule) | (F.col("reason") == self.rule))
        if self.key is not None:
            rows = rows.filter(parse_key(rows.sparkSession, self.key, key).test())
        for name, value in (("partition", self.partition), ("source", self.source), ("token", self.token)):
            if value is not None:
                rows = rows.filter(F.col(name) == F.lit(value))
        if self.file is not None:
            rows = rows.filter((F.col("file") == self.file) | F.col("file").endswith(f"/{self.file}"))
        for name, lower, upper in (
            ("offset", self.first, self.end),
            ("time", parse_version_or_time(self.since), parse_version_or_time(self.until)),
        ):
            if lower is not None:
                rows = rows.filter(F.col(name) >= F.lit(lower))
            if upper is not None:
                rows = rows.filter(F.col(name) < F.lit(upper))
        return rows


@dataclass(frozen=True)
class Fix:
    """SQL expressions by target column. They can use the rule columns, plus _raw, _rules, _reason and _source."""

    expressions: Mapping[str, str] = field(default_factory=dict)

    def apply(self, log: TopicLog, rows: DataFrame, now: int) -> DataFrame:
        """Apply the expressions to quarantine rows, and update the partition of records whose key changes.

        Raises:
            InvalidRequest: A target column does not exist, an expression is invalid, or a result would be rounded or
                truncated by the column's type.
        """
        if not self.expressions:
            return rows
        targets = {
            name: (side, field_name) for name, side, field_name in list_flat_columns(log.types.key, log.types.value)
        }
        settable: dict[str, DataType | str] = {**flatten_types(log.types), **METADATA_TYPES}
        unknown = [name for name in self.expressions if name not in settable]
        if unknown:
            raise InvalidRequest(
                f"fix: there is no column {unknown[0]!r}.{did_you_mean(unknown[0], settable)}"
                f" Columns: {', '.join(settable)}."
            )
        taken = {name.lower() for name in targets}
        metadata = [
            F.col(name).alias(f"_{name}") for name in ("raw", "rules", "reason", "source") if f"_{name}" not in taken
        ]
        originals = [F.col(quote_identifier(name)).alias(f"__lakelog_kept_{name}") for name in rows.columns]
        rule_columns = build_rule_columns(
            log.types, ["timestamp", "headers", "tombstone", "partition"], now, "__fix_row"
        )
        wide = rows.withColumn("__fix_row", F.lit(0)).select(*originals, *metadata, *rule_columns)
        types = {name: settable[name] for name in self.expressions}
        try:
            results = [
                F.expr(escape_variables(text)).alias(f"__lakelog_said_{name}")
                for name, text in self.expressions.items()
            ]
            casts = [
                F.col(quote_identifier(f"__lakelog_said_{name}")).cast(data_type).alias(f"__lakelog_set_{name}")
                for name, data_type in types.items()
            ]
            wide = wide.select("*", *results).select("*", *casts)
            _require_lossless(wide, types)
        except InvalidRequest:
            raise
        except Exception as error:
            raise InvalidRequest(f"fix: {summarize_spark_error(error)}") from error
        columns = {name: F.col(quote_identifier(f"__lakelog_kept_{name}")) for name in rows.columns}
        for name in METADATA_TYPES:
            if name in self.expressions:
                columns[name.removeprefix("_")] = F.col(f"__lakelog_set_{name}")
        for side, data_type in (("key", log.types.key), ("value", log.types.value)):
            assigned = {
                field_name: name
                for name, (target_side, field_name) in targets.items()
                if target_side == side and name in self.expressions
            }
            if assigned:
                columns[side] = _replace_fields(columns[side], data_type, assigned, stays=side == "value")
                if side == "key" and "_partition" not in self.expressions:
                    # A record that was partitioned by its key moves to the new key's partition.
                    old = F.col(quote_identifier("__lakelog_kept_key"))
                    partition = columns["partition"]
                    columns["partition"] = F.when(
                        partition == assign_partition(log, old), assign_partition(log, columns["key"])
                    ).otherwise(partition)
        return wide.select(*[column.alias(name) for name, column in columns.items()])

    def describe(self) -> str | None:
        """Describe the fix for the ``note`` column."""
        return "; ".join(f"{name} = {expression}" for name, expression in self.expressions.items()) or None


def _require_lossless(wide: DataFrame, types: Mapping[str, DataType | str]) -> None:
    """Reject results that the cast to the target column's type would round or truncate."""
    examples = {}
    for name, data_type in types.items():
        result = F.col(quote_identifier(f"__lakelog_said_{name}"))
        is_lossy = _is_lossy_cast(result, wide.schema[f"__lakelog_said_{name}"].dataType, data_type)
        if is_lossy is not None:
            examples[name] = F.min(F.when(is_lossy, result.cast("string"))).alias(name)
    row = wide.agg(*examples.values()).collect()[0] if examples else None
    for name in examples:
        if row is not None and row[name] is not None:
            data_type = types[name]
            type_name = (data_type if isinstance(data_type, str) else data_type.simpleString()).upper()
            raise InvalidRequest(
                f"fix: {name} would be {row[name]}, which does not fit {type_name} without rounding or truncation.",
                effect=NOTHING_WRITTEN,
                fix="Convert it explicitly, for example with round(…, 2) or CAST.",
            )


def _is_lossy_cast(value: Column, source_type: DataType, target_type: DataType | str) -> Column | None:
    """Test whether a cast changes a value. Return None if it cannot. Rounding to FLOAT or DOUBLE is allowed."""
    from pyspark.sql.types import DateType, IntegerType, NumericType, StringType, TimestampType

    if isinstance(target_type, str):
        target_type = IntegerType() if target_type == METADATA_TYPES["_partition"] else StringType()
    is_exact = is_exact_number(target_type.simpleString())
    if source_type == target_type or not (is_exact or isinstance(target_type, DateType)):
        return None
    if isinstance(source_type, StringType):
        problem = convert_column(value, source_type, target_type, "", text=True)[1]
        # The fix is applied with a cast, which reads fewer spellings than an append.
        unreadable = value.isNotNull() & value.try_cast(target_type).isNull()
        return None if problem is None else problem.isNotNull() | unreadable
    if not isinstance(source_type, NumericType if is_exact else TimestampType):
        return None
    return value.isNotNull() & ~F.coalesce(value.cast(target_type).try_cast(source_type) == value, F.lit(False))


def _replace_fields(old: Column, data_type: DataType, assigned: Mapping[str, str], *, stays: bool) -> Column:
    """Rebuild a key or value with some fields replaced.

    A struct whose fields are all NULL becomes NULL. With ``stays``, a struct that was not NULL remains so, because
    only ``_tombstone`` may turn a record into a delete.
    """
    if not is_struct(data_type):
        return F.col(f"__lakelog_set_{assigned['']}")
    fields = {
        member.name: F.col(quote_identifier(f"__lakelog_set_{assigned[member.name]}"))
        if member.name in assigned
        else old[member.name]
        for member in data_type.fields
    }
    any_set = old.isNotNull() if stays else F.lit(False)
    for column in fields.values():
        any_set = any_set | column.isNotNull()
    return F.when(any_set, F.struct(*[column.alias(name) for name, column in fields.items()]))
