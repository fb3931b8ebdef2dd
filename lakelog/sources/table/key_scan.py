"""Skip the files of a source table that cannot have some of a topic's keys.

Spark cannot push a condition on a parsed record down to the table, so the keys' ranges are stated for the table's own
columns. That is right only for a column that becomes a field of the key unchanged. With ``lower(email) AS email``, a
row outside the range may have the same key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.ingest.columns import fold_name, is_struct
from lakelog.ingest.inputs.flattening import has_flat_columns
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.latest.key_ranges import INTEGER_SUFFIXES
from lakelog.latest.lookup import KeySet
from lakelog.model.mapping import RowMapping, parse_lift, parse_output_name, parse_rename
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType


def filter_by_ranges(rows: DataFrame, keys: KeySet, types: Types, mapping: RowMapping) -> DataFrame:
    """Keep at least those of a table's rows that the mapping gives one of the keys."""
    columns = _locate_key_fields(rows, types, mapping)
    # A NULL in a key may stand for a value that does not fit.
    usable = [ranges for ranges in keys.fields if ranges.field.path in columns and not ranges.has_null]
    return rows.filter(" AND ".join(ranges.build_filter(columns[ranges.field.path]) for ranges in usable) or "true")


def _locate_key_fields(rows: DataFrame, types: Types, mapping: RowMapping) -> dict[str, str]:
    """Map the SQL paths of the key's fields to those of the columns that have the same values."""
    fields = flatten_type("key", types.key)
    paths = {name: f"key.{quote_identifier(name)}" if is_struct(types.key) else "key" for name in fields}
    if not has_flat_columns(rows, types, mapped=mapping.transforms):
        is_same = not mapping.select and dict(rows.dtypes).get("key") == types.key.simpleString()
        return {path: path for path in paths.values()} if is_same else {}
    columns = {fold_name(column.name): column for column in rows.schema}
    located = {}
    for name, data_type in fields.items():
        column = columns.get(fold_name(_find_input(mapping, name)))
        if column is not None and _has_same_values(column.dataType, data_type):
            located[paths[name]] = quote_identifier(column.name)
    return located


def _find_input(mapping: RowMapping, name: str) -> str:
    """Return the column that the mapping passes on under a name, or an empty string if it may compute it."""
    items = [item for item in mapping.select if not item.startswith("*")]
    named = [item for item in items if fold_name(parse_output_name(item)) == fold_name(name)]
    if named:
        rename = parse_rename(named[-1])
        return rename[0] if rename else ""
    if not mapping.keeps_all_columns or name.lower() in mapping.excluded:
        return ""
    # An item without a name may give any column, and the fields of a key or a value become columns too.
    may_compute = any(fold_name(parse_output_name(item)) in ("", "key", "value") for item in items)
    return "" if may_compute or any(map(parse_lift, items)) else name


def _has_same_values(source: DataType, target: DataType) -> bool:
    return source == target or {source.typeName(), target.typeName()} <= INTEGER_SUFFIXES.keys()
