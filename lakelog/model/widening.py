"""Allowed type changes (adding nullable fields, widening types), and conversion of values between such types."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import reduce
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import InvalidConfig
from lakelog.model.hints import copy_hint
from lakelog.model.names import quote_identifier
from lakelog.model.records import format_ddl
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType, StructType

WIDENINGS = {
    ("tinyint", "smallint"),
    ("tinyint", "int"),
    ("smallint", "int"),
    ("float", "double"),
    ("tinyint", "bigint"),
    ("smallint", "bigint"),
    ("int", "bigint"),
    ("date", "timestamp_ntz"),
}
MAX_PRECISION = 38
# The digits that Delta requires of a decimal that replaces an integer.
INTEGER_DIGITS = {"tinyint": 10, "smallint": 10, "int": 10, "bigint": 20}


class Digits(NamedTuple):
    """The number of digits before and after the decimal point."""

    whole: int
    places: int


def count_digits(data_type: Any) -> Digits | None:
    """Return the size of an integer or decimal type, or None for any other."""
    if data_type.typeName() == "decimal":
        return Digits(data_type.precision - data_type.scale, data_type.scale)
    whole = INTEGER_DIGITS.get(data_type.simpleString())
    return None if whole is None else Digits(whole, 0)


def _advise_copy() -> str:
    return (
        "Declare the current type or a wider one. For any other change, copy the topic with"
        f" {copy_hint(select='COLUMNS', value='TYPE')}."
    )


@dataclass(frozen=True)
class Change:
    """One added or widened field and its new SQL type. As in Delta, ``element`` enters an array and ``value`` a map."""

    path: tuple[str, ...]
    kind: str
    added: bool


def plan_type_changes(old: DataType, new: DataType, path: tuple[str, ...] = ("value",)) -> list[Change]:
    """List the changes that turn one value type into another.

    Raises:
        InvalidConfig: A field is missing or its type is not wider.
    """
    from pyspark.sql.types import ArrayType, DecimalType, MapType, StructType

    where = ".".join(path)
    if isinstance(old, ArrayType) and isinstance(new, ArrayType):
        return plan_type_changes(old.elementType, new.elementType, (*path, "element"))
    if isinstance(old, MapType) and isinstance(new, MapType) and format_ddl(old.keyType) == format_ddl(new.keyType):
        return plan_type_changes(old.valueType, new.valueType, (*path, "value"))
    if isinstance(old, StructType) and isinstance(new, StructType):
        changes = []
        for name in old.names:
            if name not in new.names:
                raise InvalidConfig(f"{where}: the field {name} is missing. {_advise_copy()}")
            changes += plan_type_changes(old[name].dataType, new[name].dataType, (*path, name))
        return changes + [
            Change((*path, field.name), format_ddl(field.dataType), True)
            for field in new.fields
            if field.name not in old.names
        ]
    before = format_ddl(old)
    after = format_ddl(new)
    if before == after:
        return []
    wider = (before, after) in WIDENINGS
    if isinstance(new, DecimalType) and (size := count_digits(old)):
        wider = new.scale >= size.places and new.precision - new.scale >= size.whole
    if not wider:
        raise InvalidConfig(f"{where}: {old.simpleString()} cannot become {new.simpleString()}. {_advise_copy()}")
    return [Change(path, after, False)]


def advise_on_views(old: DataType, new: DataType) -> list[str]:
    """List the warning about the user's own views if a field gets a wider type. New fields alone need none."""
    widened = [".".join(change.path[1:]) or "value" for change in plan_type_changes(old, new) if not change.added]
    if not widened:
        return []
    return [
        f"A Spark view of your own keeps the former type of {', '.join(widened)}, so it truncates the wider values or"
        " fails on them. For each such view, run ALTER VIEW name WITH SCHEMA TYPE EVOLUTION."
    ]


def find_common_type(first: DataType, second: DataType) -> DataType | None:
    """Return the narrowest type to which both widen, such as DECIMAL(12,4) for (10,2) and (10,4). None if none does."""
    from pyspark.sql.types import ArrayType, DecimalType

    if isinstance(first, ArrayType) and isinstance(second, ArrayType):
        element = find_common_type(first.elementType, second.elementType)
        return None if element is None else ArrayType(element)
    if isinstance(first, DecimalType) and isinstance(second, DecimalType):
        scale = max(first.scale, second.scale)
        precision = scale + max(first.precision - first.scale, second.precision - second.scale)
        return DecimalType(precision, scale) if precision <= MAX_PRECISION else None
    names = (format_ddl(first), format_ddl(second))
    if names in WIDENINGS:
        return second
    return first if names[0] == names[1] or names[::-1] in WIDENINGS else None


def add_fields(declared: DataType, seen: DataType) -> DataType:
    """Append the fields that only ``seen`` has to ``declared``, at every depth. Declared types never change."""
    from pyspark.sql.types import ArrayType, MapType, NullType, StructType

    if isinstance(declared, StructType) and isinstance(seen, StructType):
        fields = {field.name: field.dataType for field in declared.fields}
        for field in seen.fields:
            fields[field.name] = add_fields(fields.get(field.name, NullType()), field.dataType)
        return build_struct(fields)
    if isinstance(declared, ArrayType) and isinstance(seen, ArrayType):
        return ArrayType(add_fields(declared.elementType, seen.elementType))
    if isinstance(declared, MapType) and isinstance(seen, (MapType, StructType)):
        # A JSON object is inferred as a struct even where the topic declares a map.
        entries = [seen.valueType] if isinstance(seen, MapType) else [field.dataType for field in seen.fields]
        return MapType(declared.keyType, reduce(add_fields, entries, declared.valueType))
    return seen if isinstance(declared, NullType) else declared


def order_fields(wider: DataType, current: DataType) -> DataType:
    """Order the fields of a widened type as Delta stores them: the current ones first, at every depth."""
    from pyspark.sql.types import NullType

    return add_fields(map_leaves(current, lambda _: NullType()) or NullType(), wider)


def build_struct(fields: Mapping[str, DataType]) -> StructType:
    """Build a struct type with nullable fields."""
    from pyspark.sql.types import StructField, StructType

    return StructType([StructField(name, data_type) for name, data_type in fields.items()])


def map_leaves(data_type: DataType, convert: Callable[[DataType], DataType | None]) -> DataType | None:
    """Convert each atomic type within a type. None removes the leaf, and any container that this leaves empty."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    if isinstance(data_type, StructType) and data_type.fields:
        converted = {field.name: map_leaves(field.dataType, convert) for field in data_type.fields}
        fields = {name: inner for name, inner in converted.items() if inner is not None}
        return build_struct(fields) if fields else None
    if isinstance(data_type, ArrayType):
        element = map_leaves(data_type.elementType, convert)
        return None if element is None else ArrayType(element)
    if isinstance(data_type, MapType):
        value = map_leaves(data_type.valueType, convert)
        return None if value is None else MapType(data_type.keyType, value)
    return convert(data_type)


def widen_column(column: Column, source: DataType, target: DataType) -> Column:
    """Convert a column to a wider type, matching fields by name. Missing fields are NULL and extra ones are dropped."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    if source.simpleString() == target.simpleString():
        return column
    if isinstance(source, ArrayType) and isinstance(target, ArrayType):
        return F.transform(column, lambda element: widen_column(element, source.elementType, target.elementType))
    if isinstance(source, MapType) and isinstance(target, MapType):
        return F.transform_values(column, lambda _, value: widen_column(value, source.valueType, target.valueType))
    if (source.typeName(), target.typeName()) == ("timestamp", "timestamp_ntz"):
        # A cast would give the time in the session's zone.
        return F.expr("TIMESTAMP_NTZ '1970-01-01'") + F.expr("INTERVAL '0.000001' SECOND") * F.unix_micros(column)
    if not (isinstance(source, StructType) and isinstance(target, StructType)):
        return column.cast(target)
    fields = [
        widen_column(column.getField(field.name), source[field.name].dataType, field.dataType).alias(field.name)
        if field.name in source.names
        else F.lit(None).cast(field.dataType).alias(field.name)
        for field in target.fields
    ]
    return F.when(column.isNotNull(), F.struct(*fields))


def build_widening_sql(column: str, source: DataType, target: DataType) -> str:
    """Return `widen_column` as Spark SQL. ``column`` is a SQL expression with quoted names."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    if source.simpleString() == target.simpleString():
        return column
    if isinstance(source, ArrayType) and isinstance(target, ArrayType):
        return f"transform({column}, item -> {build_widening_sql('item', source.elementType, target.elementType)})"
    if isinstance(source, MapType) and isinstance(target, MapType):
        return (
            f"transform_values({column},"
            f" (name, item) -> {build_widening_sql('item', source.valueType, target.valueType)})"
        )
    if not (isinstance(source, StructType) and isinstance(target, StructType)):
        return f"CAST({column} AS {format_ddl(target)})"
    fields = [
        build_widening_sql(f"{column}.{quote_identifier(field.name)}", source[field.name].dataType, field.dataType)
        if field.name in source.names
        else f"CAST(NULL AS {format_ddl(field.dataType)})"
        for field in target.fields
    ]
    named = ", ".join(f"{field} AS {quote_identifier(name)}" for field, name in zip(fields, target.names, strict=True))
    return f"CASE WHEN {column} IS NOT NULL THEN struct({named}) END"
