"""Equality of values of any type. Spark cannot compare maps or variants directly."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.model.names import quote_identifier

if TYPE_CHECKING:
    from pyspark.sql.types import DataType


def make_hashable(value: Any) -> Any:
    """Make a Python value hashable, with NaN equal to itself as in Spark."""
    if isinstance(value, (dict, list, tuple)):
        return tuple(map(make_hashable, value.values() if isinstance(value, dict) else value))
    return "NaN" if value != value else value


def build_comparable_sql(value: str, data_type: DataType) -> str:
    """Return SQL for a form of ``value`` that ``<=>`` compares. The order of a map's entries does not count."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    text = data_type.simpleString()
    if "map<" not in text and "variant" not in text:
        return value
    if isinstance(data_type, StructType):
        fields = (
            f"{build_comparable_sql(f'{value}.{quote_identifier(field.name)}', field.dataType)} AS f{index}"
            for index, field in enumerate(data_type.fields)
        )
        return f"if({value} IS NULL, NULL, struct({', '.join(fields)}))"
    if isinstance(data_type, ArrayType):
        return f"transform({value}, item -> {build_comparable_sql('item', data_type.elementType)})"
    if isinstance(data_type, MapType):
        entry = StructType().add("key", data_type.keyType).add("value", data_type.valueType)
        return f"sort_array({build_comparable_sql(f'map_entries({value})', ArrayType(entry))})"
    return f"to_json({value})"
