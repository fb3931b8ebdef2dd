"""Choose the columns for which Delta records each file's minimum and maximum, so that a filter can skip files."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING

from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.sql_tokens import NAME, tokenize
from lakelog.storage import table_properties

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import DataType, StructType

STATS_COLUMNS = "delta.dataSkippingStatsColumns"
# Without that property, Delta covers this many columns. Each field of a struct counts as one.
DEFAULT_COLUMNS = 32
TIMES_AND_COUNTERS = ("date", "timestamp", "timestamp_ntz", "byte", "short", "integer", "long", "decimal", "double")
SUPPORTED_TYPES = (*TIMES_AND_COUNTERS, "float", "string")


def _walk_leaves(data_type: DataType, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the path and the type name of each field that is not a struct."""
    if data_type.typeName() != "struct":
        yield path, data_type.typeName()
    for field in getattr(data_type, "fields", ()):
        yield from _walk_leaves(field.dataType, (*path, field.name))


def select_times_and_counters(struct: DataType, names: Collection[str]) -> list[str]:
    """Return those of the named fields that may get statistics.

    Text does not, because it can identify a person, and statistics stay in the commit files after an erasure.
    """
    fields = getattr(struct, "fields", ())
    return [field.name for field in fields if field.name in names and field.dataType.typeName() in TIMES_AND_COUNTERS]


def build_properties(schema: StructType, filtered: Collection[str]) -> dict[str, str]:
    """Build the property that adds the ``filtered`` columns to Delta's default ones, unless they are among those."""
    first = list(_walk_leaves(schema))[:DEFAULT_COLUMNS]
    default = [path for path, type_name in first if type_name in SUPPORTED_TYPES]
    added = [(name,) for name in select_times_and_counters(schema, filtered) if (name,) not in default]
    if not added:
        return {}
    return {STATS_COLUMNS: ",".join(".".join(map(quote_identifier, path)) for path in [*default, *added])}


def remove_missing_columns(spark: SparkSession, table: TableRef, schema: StructType) -> None:
    """Keep only the `STATS_COLUMNS` that can have statistics in a new schema. Delta would otherwise reject it."""
    stored = (table_properties.read(spark, table) or {}).get(STATS_COLUMNS, "")
    listed = [token for token in tokenize(stored) if token.kind == NAME]
    available = {
        tuple(map(str.lower, path[: depth + 1]))
        for path, type_name in _walk_leaves(schema)
        if type_name in SUPPORTED_TYPES
        for depth in range(len(path))
    }
    kept = [token.text for token in listed if tuple(map(str.lower, token.path)) in available]
    if len(kept) < len(listed):
        table_properties.change(spark, table, {STATS_COLUMNS: ",".join(kept) or None})
