"""Convert columns of DataFrames and files to a topic's types without losing data, or as a MERGE does."""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from functools import reduce
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import match_names
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values.numbers import FLOATS, has_same_digits
from lakelog.ingest.values.texts import NO_FORMATS, describe_mismatch, is_number, is_parsed, parse_text
from lakelog.ingest.values.times import DATETIME_PATTERNS
from lakelog.model.config import did_you_mean
from lakelog.model.hints import command_hint, copy_hint
from lakelog.model.problems import MISMATCH_PREFIX
from lakelog.model.records import (
    LTZ,
    coalesce_problems,
    find_timestamp_problem,
    from_ms,
    list_nested_types,
    make_nullable,
)
from lakelog.model.spark_functions import F
from lakelog.model.text import get_hinted_topic

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import ArrayType, DataType, MapType, StructType

# From these magnitudes on, a floating-point number may be a rounded integer.
EXACT_LIMITS = {"float": 2**24, "double": 2**53}
INTEGER_RANKS = {"tinyint": 1, "smallint": 2, "int": 3, "bigint": 4}


def build_unknown_column_error(
    unknown: Sequence[str], known: Sequence[str], parent: str = "", *, remedy: str | None = None
) -> InvalidRequest:
    """Build the error for columns that the topic lacks. ``parent`` is the path of their struct, with a final dot."""
    setting = command_hint(
        "configure({'unknown.columns': 'add'})", "topic configure", get_hinted_topic(), set="unknown.columns=add"
    )
    remedy = remedy or f"To add new columns, run {setting}. To drop them, set unknown.columns=ignore."
    if parent.startswith("key."):
        remedy = f"To change a topic's key, copy the topic with {copy_hint(key='TYPE')}."
    return InvalidRequest(
        f"Unknown column {parent}{unknown[0]}.{did_you_mean(unknown[0], known)} Known here: {', '.join(known)}.",
        effect=NOTHING_WRITTEN,
        fix=remedy,
        columns=[parent + name for name in unknown],
    )


def interpret_as_utc(column: Column) -> Column:
    """Interpret a timestamp without a time zone as UTC, regardless of the session's time zone."""
    return F.concat(column.cast("string"), F.lit("Z")).try_cast(LTZ)


def convert_column(
    column: Column,
    source_type: DataType,
    target_type: DataType | str,
    name: str,
    *,
    text: bool,
    ignore_unknown: bool = False,
    formats: ValueFormats | None = NO_FORMATS,
) -> tuple[Column, Column | None]:
    """Convert a column to a topic's type. Nested fields match by name.

    Strings are parsed with ``formats``, and ``text`` marks those of a CSV file. A number or time of another type is
    accepted wherever its value is preserved. With ``ignore_unknown``, drop nested fields the topic lacks.

    Returns:
        The converted column, and each record's problem (None if no record can have one).

    Raises:
        InvalidRequest: The types have no lossless conversion.
    """
    from pyspark.sql.types import ArrayType, DecimalType, MapType, StructType

    source = make_nullable(source_type).simpleString()
    target = target_type if isinstance(target_type, str) else target_type.simpleString()
    if source == target and not text:
        invalid = has_invalid_utf8(column, source_type)
        problem = None if invalid is None else F.when(invalid, f"{name} is not UTF-8 text")
        return _clear_variant_nulls(column, source_type), problem
    if source in (target, "void"):
        return column if source == target else column.cast(target_type), None
    if text and any(word in target for word in ("struct<", "array<", "map<", "variant")):
        raise InvalidRequest(
            f"Column {name}: a CSV field cannot be {target}. Give each field its own column, or use NDJSON.",
            column=name,
        )
    if (source, target) == ("string", "binary"):
        return F.encode(column, "UTF-8"), None
    if source == "string" and is_parsed(target):
        return _require_value(column, parse_text(column, target, formats), target, name, formats)
    if source == "binary" and target == "string":
        return column.cast("string"), F.when(
            ~F.is_valid_utf8(column.cast("string")), F.lit(f"{name} is not UTF-8 text")
        )
    if INTEGER_RANKS.get(source, 9) < INTEGER_RANKS.get(target, 0) or (source, target) == ("float", "double"):
        return column.cast(target_type), None
    if source in INTEGER_RANKS and target in INTEGER_RANKS:
        cast = column.try_cast(target_type)
        message = F.concat(F.lit(f"{MISMATCH_PREFIX}{name} should be {target} but is "), column.cast("string"))
        return cast, F.when(column.isNotNull() & cast.isNull(), message)
    if (source, target) == ("timestamp_ntz", "timestamp"):
        return interpret_as_utc(column), None
    if (
        isinstance(source_type, DecimalType)
        and isinstance(target_type, DecimalType)
        and source_type.scale <= target_type.scale
        and source_type.precision - source_type.scale <= target_type.precision - target_type.scale
    ):
        return column.cast(target_type), None
    if is_number(source) and is_number(target):
        return _require_value(column, _convert_number(column, source, target), target, name, None)
    if source in ("date", "timestamp_ntz") and target in DATETIME_PATTERNS:
        return _require_value(column, parse_text(column.cast("string"), target, None), target, name, None)
    if isinstance(source_type, StructType) and isinstance(target_type, StructType):
        return _convert_struct(column, source_type, target_type, name, ignore_unknown)
    if isinstance(source_type, ArrayType) and isinstance(target_type, ArrayType):
        return _convert_array(column, source_type, target_type, name, ignore_unknown)
    if isinstance(source_type, MapType) and isinstance(target_type, MapType):
        return _convert_map(column, source_type, target_type, name, ignore_unknown)
    raise build_type_error(name, source, target)


def is_cast_by_merge(source: str, target: str, *, is_key: bool) -> bool:
    """Return whether a MERGE casts between two plain types. A key is never rounded, which could join two rows."""
    if source == target:
        return False
    if target == "string":
        return is_parsed(source)
    if target in DATETIME_PATTERNS:
        return (source == "string" or source in DATETIME_PATTERNS) and not (is_key and target == "date")
    return not is_key and is_parsed(target) and (source == "string" or (is_number(source) and is_number(target)))


def cast_column(column: Column, target: DataType, name: str) -> tuple[Column, Column]:
    """Apply Spark's own cast, which rounds and uses the session's time zone. Also return each record's problem."""
    return _require_value(column, column.try_cast(target), target.simpleString(), name, None)


def complete_conversion(
    text: Column, known: Column, type_name: str, name: str, formats: ValueFormats
) -> tuple[Column, Column]:
    """Apply `convert_column` to a CSV column, except where `canonical` has found the value ``known`` already."""

    def evaluate(build: Callable[[Column], Column]) -> Column:
        # Spark interprets a lambda. Generated code for the rules would be too long for the JVM to compile.
        return F.transform(F.array(text), build)[0]

    converted = F.coalesce(known, F.when(text.isNotNull(), evaluate(lambda item: parse_text(item, type_name, formats))))
    message = evaluate(lambda item: describe_mismatch(F.lit(name), item, type_name, formats))
    return converted, F.when(text.isNotNull() & converted.isNull(), message)


def build_type_error(name: str, source: str, target: str) -> InvalidRequest:
    """Build the error for a column whose type has no lossless conversion."""
    advice = "Cast it before the append."
    if "." in name or "[" in name:
        advice = "Cast only this field before the append: Spark casts a whole struct by position, not by name."
    return InvalidRequest(
        f"Column {name} is {source}, the topic has {target}.", fix=advice, column=name, expected=target, actual=source
    )


def _require_value(
    column: Column, converted: Column, target: str, name: str, formats: ValueFormats | None
) -> tuple[Column, Column]:
    """Return a converted column, and a problem wherever the conversion turned a value into NULL."""
    message = describe_mismatch(F.lit(name), column.cast("string"), target, formats)
    return converted, F.when(column.isNotNull() & converted.isNull(), message)


def _convert_number(column: Column, source: str, target: str) -> Column:
    """Convert between numeric types. The result is NULL if it would have other digits."""
    text = column.cast("string")
    if target in FLOATS:
        cast = column.cast(target)
        # A decimal would be rounded on its way back.
        returns = F.lit(False) if source.startswith("decimal") else cast.try_cast(source) == column
        if source == "bigint":
            # It rounds up to 2^63, which Spark casts back to it.
            returns &= column != 2**63 - 1
        return F.when(returns | has_same_digits(text, cast) & (F.abs(cast) < EXACT_LIMITS[target]), cast)
    number = parse_text(text, target, None)
    return F.when(F.abs(column) < EXACT_LIMITS[source], number) if source in FLOATS else number


def _convert_array(
    column: Column, source: ArrayType, target: ArrayType, name: str, ignore_unknown: bool
) -> tuple[Column, Column]:
    def convert(element: Column) -> tuple[Column, Column]:
        value, problem = convert_column(
            element, source.elementType, target.elementType, f"{name}[]", text=False, ignore_unknown=ignore_unknown
        )
        return value, F.lit(None).cast("string") if problem is None else problem

    problems = F.transform(column, lambda element: convert(element)[1])
    return F.transform(column, lambda element: convert(element)[0]), F.get(F.array_compact(problems), 0)


def _convert_map(
    column: Column, source: MapType, target: MapType, name: str, ignore_unknown: bool
) -> tuple[Column, Column]:
    from pyspark.sql.types import ArrayType

    keys, key_problem = _convert_array(
        F.map_keys(column), ArrayType(source.keyType), ArrayType(target.keyType), f"{name}.keys", False
    )
    values, value_problem = _convert_array(
        F.map_values(column), ArrayType(source.valueType), ArrayType(target.valueType), name, ignore_unknown
    )
    if source.keyType != target.keyType:
        collide = F.size(F.array_distinct(keys)) < F.size(keys)
        message = f"{name} has two keys that are the same {target.keyType.simpleString()}"
        key_problem = F.coalesce(key_problem, F.when(collide, message))
    return F.when(key_problem.isNull(), F.map_from_arrays(keys, values)), F.coalesce(key_problem, value_problem)


def _clear_variant_nulls(column: Column, data_type: DataType) -> Column:
    """Replace VARIANT nulls with SQL NULL, as when reading NDJSON."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    if "variant" not in (inner.simpleString() for inner in list_nested_types(data_type)):
        return column
    if isinstance(data_type, StructType):
        fields = [
            _clear_variant_nulls(column.getField(field.name), field.dataType).alias(field.name)
            for field in data_type.fields
        ]
        return F.when(column.isNotNull(), F.struct(*fields))
    if isinstance(data_type, ArrayType):
        return F.transform(column, lambda inner: _clear_variant_nulls(inner, data_type.elementType))
    if isinstance(data_type, MapType):
        return F.transform_values(column, lambda _, inner: _clear_variant_nulls(inner, data_type.valueType))
    return F.when(~F.is_variant_null(column), column)


def has_invalid_utf8(column: Column, data_type: DataType) -> Column | None:
    """Test whether a value contains invalid UTF-8. Return None if its type contains no strings.

    Spark would store such a string, and other readers of the table would fail on it.
    """
    from pyspark.sql.types import ArrayType, MapType, StringType, StructType

    if isinstance(data_type, StringType):
        return ~F.is_valid_utf8(column)
    if isinstance(data_type, ArrayType):
        element = data_type.elementType
        if has_invalid_utf8(column, element) is None:
            return None
        return F.exists(column, lambda item: has_invalid_utf8(item, element))  # type: ignore[arg-type, return-value]
    parts: list[tuple[Column, DataType]] = []
    if isinstance(data_type, StructType):
        parts = [(column.getField(field.name), field.dataType) for field in data_type.fields]
    elif isinstance(data_type, MapType):
        parts = [(F.map_keys(column), ArrayType(data_type.keyType))]
        parts.append((F.map_values(column), ArrayType(data_type.valueType)))
    checks = [check for part in parts if (check := has_invalid_utf8(*part)) is not None]
    return reduce(operator.or_, checks) if checks else None


def _convert_struct(
    column: Column, source: StructType, target: StructType, name: str, ignore_unknown: bool
) -> tuple[Column, Column | None]:
    # The fields of key and value are the topic's columns. Deeper fields must match exactly.
    renames = match_names(source.names, target.names) if name in ("key", "value") else {}
    sources = {renames.get(field, field): field for field in source.names}
    unknown = [field for field in sources if field not in target.names]
    if unknown and not ignore_unknown:
        raise build_unknown_column_error(unknown, target.names, f"{name}.")
    values = []
    problems = []
    for field in target.fields:
        if field.name in sources:
            value, problem = convert_column(
                column.getField(sources[field.name]),
                source[sources[field.name]].dataType,
                field.dataType,
                f"{name}.{field.name}",
                text=False,
                ignore_unknown=ignore_unknown,
            )
            problems.extend([] if problem is None else [problem])
        else:
            value = F.lit(None).cast(field.dataType)
        values.append(value.alias(field.name))
    return F.when(column.isNotNull(), F.struct(*values)), coalesce_problems(problems) if problems else None


def convert_timestamp(
    column: Column, data_type: DataType | None, name: str, *, text: bool, formats: ValueFormats = NO_FORMATS
) -> tuple[Column, Column]:
    """Convert a column to a record's timestamp, and return it with its problem.

    Accepts TIMESTAMP, DATE or integer milliseconds since 1970, and with ``text`` any of them as a string. The type is
    None if the input has no such column.

    Raises:
        InvalidRequest: The column has any other type.
    """
    if data_type is None:
        return F.lit(None).cast(LTZ), F.lit(None).cast("string")
    source = data_type.simpleString()
    if source in ("timestamp", "timestamp_ntz"):
        stamp = column if source == "timestamp" else interpret_as_utc(column)
        return stamp, find_timestamp_problem(F.lit(None).cast("string"), F.unix_millis(stamp))
    if source in INTEGER_RANKS or source in ("date", "void"):
        ms = F.unix_date(column).cast("bigint") * 86_400_000 if source == "date" else column.cast("bigint")
        return from_ms(ms), find_timestamp_problem(F.lit(None).cast("string"), ms)
    if source == "string" and text:
        ms = column.try_cast("bigint")
        parsed = parse_text(column, "timestamp", formats)
        if formats.timestamp_format:
            ms = F.when(parsed.isNull(), ms)
        stamp = F.coalesce(from_ms(ms), parsed)
        unparsed = F.when(
            column.isNotNull() & ms.isNull() & stamp.isNull(), F.concat(F.lit("timestamp cannot be read: "), column)
        )
        return stamp, find_timestamp_problem(unparsed, ms)
    raise InvalidRequest(
        f"Column {name} is {source}; a timestamp must be a TIMESTAMP or integer milliseconds since 1970."
    )
