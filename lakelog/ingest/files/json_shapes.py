"""Decide which fields of a large JSON file Arrow converts, and convert the others by the rules in `variant`.

Arrow reads no maps, for example. Such a field is *deferred*: `canonical_json` skips it, and Spark fills it in, so that
the rest of its line keeps the shortcut. A line whose deferred field is invalid goes to `ndjson` as a whole.
"""

from __future__ import annotations

import functools
import operator
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from lakelog.ingest.columns import build_names_sql, is_struct
from lakelog.ingest.files import canonical_json
from lakelog.ingest.files.canonical_json import CANONICAL, DEFERRED, DEFERRED_DEPTH, TIME_TYPES, Shape, has_deferred
from lakelog.ingest.files.tasks import ship_modules
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values import canonical, leading_zeros
from lakelog.ingest.values.texts import NO_FORMATS
from lakelog.ingest.values.variant import OBJECT, convert_variant
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types, format_ddl
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# Beyond these, RE2 runs out of memory for its automaton, and becomes slow. An array doubles its element's pattern.
MAX_FIELDS = 500
MAX_NESTED_ARRAYS = 4
MAX_DEPTH = 32
# A search for such a name in quotes cannot match the text between two strings.
SEARCHABLE_NAME = re.compile(r'[^\s,:\]}"\\][^"\\]*')

# Returns the value and the problem of a VARIANT column under a type.
Convert = Callable[["Column", Any], "tuple[Column, Column]"]


def convert_usual_lines(lines: DataFrame, types: Types, formats: ValueFormats, *, mapped: bool) -> DataFrame:
    """Add the `CANONICAL` column to lines, and clear the ``text`` of those that it holds, if the types allow it.

    It is a struct of ``key``, ``value``, the record's metadata, and ``absent``: the value fields that the line does
    not have, separated by commas. ``mapped`` is as in `json_layout.split_objects`.
    """
    key = describe_type(types.key, formats)
    value = _defer_widest(describe_type(types.value, formats), MAX_FIELDS - _count_fields(key))
    if not _is_supported(key, value):
        return lines
    ship_modules(canonical.__name__, canonical_json.__name__)
    passed = [field for field in lines.schema if field.name != "text"]
    record = (
        f"key: {_format_shape(key)}, value: {_format_shape(value)},"
        " timestamp: bigint, tombstone: boolean, partition: int, absent: string"
    )
    columns = [f"{field.name} {field.dataType.simpleString()}" for field in passed]
    layouts = canonical_json.list_layouts(key, value, mapped=mapped)
    converted = lines.selectExpr(*[field.name for field in passed], "binary(text) AS text").mapInArrow(
        functools.partial(canonical_json.convert_batches, layouts=layouts),
        ", ".join([*columns, "text binary", f"{CANONICAL} struct<{record}>"]),
    )
    converted = converted.withColumn("text", converted["text"].cast("string"))
    return _fill_deferred(converted, types, value, formats) if has_deferred(value) else converted


def describe_type(data_type: Any, formats: ValueFormats = NO_FORMATS, *, depth: int = 0, arrays: int = 0) -> Shape:
    """Return the shape of a Spark type, with `DEFERRED` for each part that has no usual spelling."""
    if depth > MAX_DEPTH or arrays > MAX_NESTED_ARRAYS:
        return DEFERRED
    if is_struct(data_type):
        fields = dict.fromkeys(data_type.names, DEFERRED)
        for field in data_type:
            if SEARCHABLE_NAME.fullmatch(field.name):
                fields[field.name] = describe_type(field.dataType, formats, depth=depth + 1, arrays=arrays)
        return fields or DEFERRED
    if data_type.typeName() == "array":
        element = describe_type(data_type.elementType, formats, depth=depth + 1, arrays=arrays + 1)
        return DEFERRED if element == DEFERRED else [element]
    name = data_type.simpleString()
    # These are the types that Arrow reads from strings.
    if formats != NO_FORMATS and (name in TIME_TYPES or name.startswith("decimal")):
        return DEFERRED
    return name if name == "string" or canonical.build_pattern(name) else DEFERRED


def _count_fields(shape: Shape) -> int:
    """Count the fields at every depth. The pattern that skips a deferred one is as large as several."""
    if isinstance(shape, dict):
        return len(shape) + sum(map(_count_fields, shape.values()))
    if isinstance(shape, list):
        return _count_fields(shape[0])
    return DEFERRED_DEPTH if shape == DEFERRED else 0


def _defer_widest(value: Shape, limit: int) -> Shape:
    """Defer the columns with the most fields, until at most ``limit`` fields are left."""
    while isinstance(value, dict) and _count_fields(value) > limit:
        count, name = max((_count_fields(shape), name) for name, shape in value.items())
        if count <= _count_fields(DEFERRED):
            break
        value = {**value, name: DEFERRED}
    return value


def _is_supported(key: Shape, value: Shape) -> bool:
    # The rules take a key column with the field 0 for a whole column of pandas.
    if has_deferred(key) or "0" in canonical_json.list_field_names(key):
        return False
    if _count_fields(key) + _count_fields(value) > MAX_FIELDS:
        return False
    if isinstance(value, dict):
        return not any("," in name for name in value)
    return not has_deferred(value)


def _format_shape(shape: Shape) -> str:
    """Format the type that Arrow returns for a shape."""
    if isinstance(shape, dict):
        fields = [f"{quote_identifier(name)}: {_format_shape(part)}" for name, part in shape.items()]
        return f"struct<{', '.join(fields)}>"
    if isinstance(shape, list):
        return f"array<{_format_shape(shape[0])}>"
    return canonical_json.ARROW_TYPES.get(shape) or str(shape)


def _fill_deferred(lines: DataFrame, types: Types, shape: Shape, formats: ValueFormats) -> DataFrame:
    """Complete the converted lines, which still have their text, and clear either the text or the record of each."""

    def convert(json: Column, data_type: Any) -> tuple[Column, Column]:
        return convert_variant(json, data_type, "value", document=F.col("text"), formats=formats)

    rows = lines.selectExpr("*", f"if({CANONICAL} IS NULL, NULL, try_parse_json(text)) AS document")
    # A flat row that Arrow converts has no column named key.
    is_flat = "try_variant_get(document, '$.key') IS NULL"
    rows = rows.selectExpr("*", f"if({is_flat}, document, try_variant_get(document, '$.value')) AS json")
    json = F.col("json")
    has_warning = leading_zeros.mark_json(F.col("text"), types).isNotNull()
    is_valid = json.isNotNull() & ~has_warning & ~_has_problem(json, types.value, shape, convert)
    # The nondeterministic term keeps Spark from copying all of this into a filter.
    rows = rows.withColumn("is_valid", is_valid & (F.spark_partition_id() >= 0))

    value = _fill(F.col(CANONICAL)["value"], json, types.value, shape, convert).cast(format_ddl(types.value))
    absent = f"array_except({build_names_sql(shape)}, map_keys(try_variant_get(json, '$', '{OBJECT}')))"
    record = (
        F.col(CANONICAL).withField("value", value).withField("absent", F.expr(f"nullif(concat_ws(',', {absent}), '')"))
    )
    columns = {CANONICAL: F.when(F.col("is_valid"), record), "text": F.expr("if(is_valid, NULL, text)")}
    return rows.withColumns(columns).select(lines.columns)


def _fill(converted: Column, json: Column, data_type: Any, shape: Shape, convert: Convert) -> Column:
    """Return a value from Arrow with its deferred fields."""
    if shape == DEFERRED:
        return convert(json, data_type)[0]
    if isinstance(shape, list):
        return F.zip_with(
            converted,
            _get_elements(json),
            lambda item, element: _fill(item, element, data_type.elementType, shape[0], convert),
        )
    fields = {name: converted[name] for name in shape}
    for name, part in shape.items():
        if has_deferred(part):
            fields[name] = _fill(fields[name], _get_field(json, name), data_type[name].dataType, part, convert)
    return F.when(converted.isNotNull(), F.struct(*[field.alias(name) for name, field in fields.items()]))


def _has_problem(json: Column, data_type: Any, shape: Shape, convert: Convert) -> Column:
    """Test whether a deferred field of a value is invalid. The result is never NULL."""
    if shape == DEFERRED:
        return convert(json, data_type)[1].isNotNull()
    if isinstance(shape, list):
        found = F.exists(_get_elements(json), lambda item: _has_problem(item, data_type.elementType, shape[0], convert))
        return found.eqNullSafe(True)
    tests = [
        _has_problem(_get_field(json, name), data_type[name].dataType, part, convert)
        for name, part in shape.items()
        if has_deferred(part)
    ]
    return functools.reduce(operator.or_, tests)


def _get_field(json: Column, name: str) -> Column:
    if re.fullmatch(r"\w+", name):
        return F.try_variant_get(json, f"$.{name}", "variant")
    return F.try_variant_get(json, "$", OBJECT)[name]


def _get_elements(json: Column) -> Column:
    return F.try_variant_get(json, "$", "array<variant>")
