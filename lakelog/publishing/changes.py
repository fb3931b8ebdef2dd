"""The changes that a publish applies, and the conditions with which a scan finds their keys."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.latest import plans
from lakelog.latest.key_ranges import ENCODINGS, KeyField, find_ranges
from lakelog.latest.offset_filters import build_bitmap_filter
from lakelog.latest.plans import Plan
from lakelog.model import limits
from lakelog.model.records import build_size_sql, list_nested_types
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct
from lakelog.publishing import columns
from lakelog.storage import frames, joins

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import StructType

# The keys of up to this many changes are collected.
MAX_FILTERED_CHANGES = 100_000
# A MERGE's condition has a bitmap of up to this many keys. That adds at most 2.8 MB to the statement.
MAX_BITMAP_CHANGES = 2_000_000
# A bitmap of up to this many keys is cheap. A larger one pays off only in a table with many rows for each change.
CHEAP_BITMAP_CHANGES = 50_000
MIN_ROWS_PER_FILTERED_CHANGE = 10
# Spark takes this many bytes for each field of a row, even for a NULL.
FIELD_BYTES = 8


@dataclass(frozen=True)
class Changes:
    """Computed changes.

    Attributes:
        rows: One row per key, in the published columns and `rows.DELETED`.
        keys: The key's columns.
        count: The number of rows.
        hashes: The hashes of the keys, or None if there are too many.
        ranges: Ranges that cover the values of each key column, if its type can have any.
        has_null: Whether any key has a NULL column.
        can_broadcast: Whether the rows are few and small enough for the driver's memory.
        all_differ: Whether each row is known to differ from the published row of its key.
    """

    rows: DataFrame
    keys: Sequence[KeyField]
    count: int
    hashes: Sequence[int] | None
    ranges: Mapping[str, Sequence[tuple[Any, Any]]]
    has_null: bool
    can_broadcast: bool = False
    all_differ: bool = False

    @classmethod
    def compute(cls, log: TopicLog, rows: DataFrame, at_most: int | None = None) -> Changes:
        """Evaluate the rows once, because a MERGE reads its source several times.

        Cost: one Spark job if ``at_most`` says that they are few. Otherwise they are counted first.
        """
        schema = columns.build_schema(columns.select_types(log))
        return cls._compute(log, rows, schema, columns.list_row_key(log), at_most)

    @classmethod
    def compute_keys(cls, log: TopicLog, keys: DataFrame, at_most: int) -> Changes:
        """Do what `compute` does for rows that have only the topic's key columns, and that serve only to `narrow`."""
        names = columns.list_key_columns(log.types)
        fields = columns.build_schema(log.types).fields[: len(names)]
        return cls._compute(log, keys, build_struct({field.name: field.dataType for field in fields}), names, at_most)

    @classmethod
    def _compute(
        cls, log: TopicLog, rows: DataFrame, schema: StructType, names: Sequence[str], at_most: int | None
    ) -> Changes:
        keys = [KeyField(name, field.dataType) for name, field in zip(names, schema, strict=False)]
        # The id of a period is a hash, whose ranges would skip nothing.
        own_keys = keys[: len(columns.list_key_columns(log.types))]
        ordered = [key for key in own_keys if key.data_type.typeName() in ENCODINGS]
        rows = frames.checkpoint_lazily(rows, ordered=False)
        has_null = " OR ".join(f"{key.path} IS NULL" for key in keys)
        if at_most is None or at_most > MAX_FILTERED_CHANGES:
            bounds = [f"array(min({key.encoded}), max({key.encoded}))" for key in ordered]
            fits = f"({_build_total_bytes_sql(schema)} <= {limits.BROADCAST_MAX_BYTES}) IS TRUE AS fits"
            totals = rows.selectExpr("count(*)", *bounds, fits, f"any({has_null})").collect()[0]
            if totals[0] > MAX_FILTERED_CHANGES:
                ranges = {key.path: find_ranges(totals[index], 1) for index, key in enumerate(ordered, 1)}
                can_broadcast = totals["fits"] and totals[0] <= limits.BROADCAST_MAX_ROWS
                return cls(rows, keys, totals[0], None, ranges, has_null=totals[-1], can_broadcast=can_broadcast)
        key_hash = build_key_hash_sql([key.path for key in keys])
        size = f"{build_size_sql('', schema)} AS _lakelog_size"
        found = rows.selectExpr(key_hash, *[key.encoded for key in ordered], size, has_null).collect()
        ranges = {key.path: find_ranges(row[index] for row in found) for index, key in enumerate(ordered, 1)}
        return cls(
            rows,
            keys,
            count=len(found),
            hashes=[row[0] for row in found],
            ranges=ranges,
            has_null=any(row[-1] for row in found),
            can_broadcast=sum(row[-2] for row in found) <= limits.BROADCAST_MAX_BYTES,
        )

    @property
    def source(self) -> DataFrame:
        """The rows, with a hint to broadcast them if they fit, and otherwise to shuffle."""
        return joins.hint_batch(self.rows, can_broadcast=self.can_broadcast)

    def build_range_filter(self, key_sql: Sequence[str]) -> str:
        """Build a condition on the expressions of a key that matches every changed key, and lets Delta skip files."""
        conditions = [
            KeyField(expression, key.data_type).build_filter(self.ranges[key.path])
            for key, expression in zip(self.keys, key_sql, strict=True)
            if key.path in self.ranges
        ]
        return " AND ".join(conditions) or "TRUE"

    def is_worth_filtering(self, table_rows: int) -> bool:
        """Return whether `build_hash_filter` costs a MERGE less than shuffling the rows that it excludes."""
        return self.count <= max(CHEAP_BITMAP_CHANGES, table_rows // MIN_ROWS_PER_FILTERED_CHANGE)

    def build_hash_filter(self, key_sql: Sequence[str]) -> str:
        """Build a condition on the expressions of a key that matches every changed key, and few others.

        Cost: if `hashes` is None, one Spark job that collects eight bytes for each key.
        """
        hashes = self.hashes
        if hashes is None:
            hashes = self.rows.selectExpr(build_key_hash_sql([key.path for key in self.keys])).toArrow()[0].to_pylist()
        return build_bitmap_filter(build_key_hash_sql(key_sql), hashes)

    def narrow(self, log: TopicLog, rows: DataFrame, key_sql: Sequence[str]) -> DataFrame:
        """Keep the rows of a table that have a changed key, and few others. Very many changes shuffle the table."""
        rows = rows.filter(self.build_range_filter(key_sql))
        if plans.choose(log, Plan.NARROW_BY_LITERAL, if_cheaper=self.hashes is not None):
            return rows.filter(self.build_hash_filter(key_sql))
        plans.record(Plan.NARROW_BY_JOIN)
        hashes = self.rows.selectExpr(f"{build_key_hash_sql([key.path for key in self.keys])} AS _lakelog_hash")
        hashes = joins.hint_batch(hashes, can_broadcast=self.count <= limits.BROADCAST_MAX_ROWS)
        return rows.join(hashes, F.expr(f"_lakelog_hash = {build_key_hash_sql(key_sql)}"), "left_semi")


def _build_total_bytes_sql(schema: StructType) -> str:
    """Build an aggregate for the memory that rows take. It is NULL for collections, whose size is only a guess."""
    types = list_nested_types(schema)
    if any(data_type.typeName() in ("array", "map") for data_type in types):
        return "bigint(NULL)"
    return f"sum({build_size_sql('', schema)} + {len(types) * FIELD_BYTES})"


def build_key_hash_sql(key_sql: Sequence[str]) -> str:
    """Build the hash by which a filter knows a key."""
    return f"xxhash64({', '.join(key_sql)})"
