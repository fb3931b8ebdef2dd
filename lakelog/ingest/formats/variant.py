"""Strict conversion of JSON values (VARIANT columns) to declared types. Nothing is rounded, truncated or guessed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.formats.texts import (
    AMBIGUOUS_ZONE_HINT,
    DATETIME_PATTERNS,
    exceeds_scale,
    has_ambiguous_zone,
    is_finite,
    matches_type,
    parse_timestamp,
)
from lakelog.model.records import MAX_INLINE_FIELDS, format_ddl

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType, StructType

# Bytes in hexadecimal, two digits each.
HEX = r"\A([0-9A-Fa-f]{2})*\z"


def convert_variant(
    json: Column, data_type: DataType, where: str, *, zoned: bool, ignore_unknown: bool = False
) -> tuple[Column, Column]:
    """Convert a VARIANT column to a declared type.

    Args:
        json: The VARIANT column.
        data_type: The declared type.
        where: The name of the value in error messages.
        zoned: Whether the session time zone differs from UTC.
        ignore_unknown: Drop undeclared fields, at any depth, instead of reporting them.

    Returns:
        The converted value, and an error message that is NULL for valid values.
    """
    from pyspark.sql import functions as F

    remedy = None if ignore_unknown else "" if where == "key" else describe_unknown_field_remedy()
    problems = [*_detect_envelopes(json, data_type, where), _find_problem(json, data_type, F.lit(where), remedy)]
    return _convert_value(json, data_type, zoned), F.coalesce(*problems)


def _detect_envelopes(json: Column, data_type: DataType, where: str) -> list[Column]:
    """Build the errors for undecoded Debezium messages. Ignoring their fields as unknown would store rows of NULLs."""
    from pyspark.sql import functions as F
    from pyspark.sql.types import StructType

    problems = []
    for wrapper, marker in (("after", "source.connector"), ("payload", "schema.fields")):
        if isinstance(data_type, StructType) and wrapper not in data_type.names:
            has_wrapper, has_marker = (
                F.try_variant_get(json, f"$.{path}", "variant").isNotNull() for path in (wrapper, marker)
            )
            message = f"{where} looks like a Debezium message, with its columns in {wrapper}; set decode to debezium"
            problems.append(F.when(has_wrapper & has_marker, message))
    return problems


def describe_unknown_field_remedy() -> str:
    """Return the advice that follows the name of an undeclared value field."""
    return "; set the topic's unknown.columns=add to add it, or unknown.columns=ignore to drop it"


def _is_null(json: Column) -> Column:
    from pyspark.sql import functions as F

    return json.isNull() | (F.schema_of_variant(json) == "VOID")


def _convert_value(json: Column, data_type: DataType, zoned: bool) -> Column:
    """Convert a valid JSON value.

    Spark's own conversion is used, with three exceptions: hexadecimal bytes, timestamps in a session that is not in
    UTC, and a JSON null in a VARIANT field, which becomes SQL NULL as it does for other types.
    """
    from pyspark.sql import functions as F
    from pyspark.sql.types import ArrayType, MapType, StructType

    if data_type.simpleString() == "variant":
        return F.when(~F.is_variant_null(json), json)
    converted = F.try_variant_get(json, "$", format_ddl(data_type))
    if not _needs_custom_conversion(data_type, zoned):
        return converted
    if isinstance(data_type, StructType):
        fields = F.try_variant_get(json, "$", "map<string,variant>")
        values = [
            _convert_value(F.try_element_at(fields, F.lit(field.name)), field.dataType, zoned)
            if _needs_custom_conversion(field.dataType, zoned)
            else converted.getField(field.name)
            for field in data_type.fields
        ]
        return F.when(
            fields.isNotNull(),
            F.struct(*[value.alias(field.name) for value, field in zip(values, data_type.fields, strict=True)]),
        )
    if isinstance(data_type, ArrayType):
        return F.transform(
            F.try_variant_get(json, "$", "array<variant>"),
            lambda element: _convert_value(element, data_type.elementType, zoned),
        )
    if isinstance(data_type, MapType):
        return F.transform_values(
            F.try_variant_get(json, "$", "map<string,variant>"),
            lambda _, element: _convert_value(element, data_type.valueType, zoned),
        )
    if data_type.simpleString() == "timestamp":
        return parse_timestamp(F.try_variant_get(json, "$", "string"))
    return F.when(F.schema_of_variant(json) == "STRING", converted).otherwise(
        F.unhex(F.try_variant_get(json, "$.hex", "string"))
    )


def _needs_custom_conversion(data_type: DataType, zoned: bool) -> bool:
    """Check whether a type contains one of the exceptions of `_convert_value`, ignoring maps with non-string keys."""
    from pyspark.sql.types import ArrayType, BinaryType, MapType, StructType, TimestampType, VariantType

    if isinstance(data_type, StructType):
        return any(_needs_custom_conversion(field.dataType, zoned) for field in data_type.fields)
    if isinstance(data_type, ArrayType):
        return _needs_custom_conversion(data_type.elementType, zoned)
    if isinstance(data_type, MapType):
        return data_type.keyType.simpleString() == "string" and _needs_custom_conversion(data_type.valueType, zoned)
    return isinstance(data_type, (BinaryType, VariantType)) or (zoned and isinstance(data_type, TimestampType))


def _find_problem(json: Column, data_type: DataType, where: Column, remedy: str | None) -> Column:
    """Build the error message for a value that does not match its type, or NULL if it matches.

    ``remedy`` ends the message for an unknown field. If it is None, unknown fields are allowed.
    """
    from pyspark.sql import functions as F
    from pyspark.sql.types import ArrayType, DecimalType, MapType, StructType

    tag, name = F.schema_of_variant(json), data_type.simpleString()

    def report_unless(fits: Column, hint: Column | None = None) -> Column:
        message = F.concat(
            where,
            F.lit(f" should be {name} but is "),
            F.lower(F.substring(tag, 1, 60)),
            F.lit("") if hint is None else hint,
        )
        return F.when(~_is_null(json) & ~F.coalesce(fits, F.lit(False)), message)

    if name == "variant":
        return F.lit(None).cast("string")
    if isinstance(data_type, StructType):
        return F.coalesce(report_unless(tag.startswith("OBJECT")), _find_field_problem(json, data_type, where, remedy))
    if isinstance(data_type, ArrayType):
        elements, element_type = F.try_variant_get(json, "$", "array<variant>"), data_type.elementType
    elif isinstance(data_type, MapType) and data_type.keyType.simpleString() == "string":
        elements_by_name = F.try_variant_get(json, "$", "map<string,variant>")
        elements, element_type = F.map_values(elements_by_name), data_type.valueType
    elif isinstance(data_type, DecimalType):
        text = F.try_variant_get(json, "$", "string")
        rounded = (
            (tag.startswith("DECIMAL") | (tag == "STRING"))
            & matches_type(text, name)
            & exceeds_scale(text, data_type.scale)
        )
        return report_unless(
            _is_convertible(json, tag, data_type),
            F.when(rounded, ": it has more decimal places than that").otherwise(""),
        )
    elif name == "timestamp":
        guessed = has_ambiguous_zone(F.try_variant_get(json, "$", "string"))
        return report_unless(_is_convertible(json, tag, data_type), F.when(guessed, AMBIGUOUS_ZONE_HINT).otherwise(""))
    else:
        return report_unless(_is_convertible(json, tag, data_type))
    problems = F.transform(
        elements, lambda element: _find_problem(element, element_type, F.concat(where, F.lit("[]")), remedy)
    )
    return F.coalesce(report_unless(elements.isNotNull()), _pick_first(problems))


def _pick_first(problems: Column) -> Column:
    """Return the first non-NULL element of an array."""
    from pyspark.sql import functions as F

    return F.try_element_at(F.array_compact(problems), F.lit(1))


def _find_field_problem(json: Column, data_type: StructType, where: Column, remedy: str | None) -> Column:
    """Validate an object's fields, with one expression per field, or one per type that many fields share."""
    from pyspark.sql import functions as F

    fields = F.try_variant_get(json, "$", "map<string,variant>")
    problems = []
    if remedy is not None:
        unknown = F.array_except(F.map_keys(fields), _build_string_array(data_type.names))
        message = F.concat(where, F.lit(" has an unknown field "), F.element_at(unknown, 1), F.lit(remedy))
        problems.append(F.when(F.size(unknown) > 0, message))
    by_type: dict[str, list[str]] = {}
    for field in data_type.fields:
        by_type.setdefault(field.dataType.simpleString(), []).append(field.name)
    for names in by_type.values():
        field_type = data_type[names[0]].dataType
        if len(names) > MAX_INLINE_FIELDS:
            covers_all = len(by_type) == 1 and remedy is not None
            problems.append(_find_problem_among(fields, None if covers_all else names, field_type, where, remedy))
            continue
        for name in names:
            path = F.concat(where, F.lit(f".{name}"))
            problems.append(_find_problem(F.try_element_at(fields, F.lit(name)), field_type, path, remedy))
    return F.coalesce(*problems, F.lit(None).cast("string"))


def _build_string_array(texts: Sequence[str]) -> Column:
    """Build a string array from a single literal, to avoid one JVM call per element."""
    from pyspark.sql import functions as F

    return F.split(F.lit("\n".join(texts)), "\n")


def _find_problem_among(
    fields: Column, names: list[str] | None, data_type: DataType, where: Column, remedy: str | None
) -> Column:
    """Return the first error among the named fields (all fields if None), which share one type."""
    from pyspark.sql import functions as F

    entries = F.map_entries(fields)
    if names is not None:
        entries = F.filter(entries, lambda entry: F.array_contains(_build_string_array(names), entry["key"]))
    return _pick_first(
        F.transform(
            entries,
            lambda entry: _find_problem(entry["value"], data_type, F.concat(where, F.lit("."), entry["key"]), remedy),
        )
    )


def _is_convertible(json: Column, tag: Column, data_type: DataType) -> Column:
    """Check whether a non-null JSON scalar converts to a type without loss."""
    from pyspark.sql import functions as F
    from pyspark.sql.types import DecimalType

    name = data_type.simpleString()
    if name == "binary":
        hexed = F.try_variant_get(json, "$.hex", "string")
        return (tag == "STRING") | ((tag == "OBJECT<hex: STRING>") & hexed.rlike(HEX))
    value = F.try_variant_get(json, "$", format_ddl(data_type))
    fits = value.isNotNull()
    if name in ("tinyint", "smallint", "int", "bigint"):
        return fits & (tag == "BIGINT")
    if isinstance(data_type, DecimalType):
        text = F.try_variant_get(json, "$", "string")
        exact = matches_type(text, name) & ~exceeds_scale(text, data_type.scale)
        return fits & ((tag == "BIGINT") | ((tag.startswith("DECIMAL") | (tag == "STRING")) & exact))
    if name in ("double", "float"):
        number = (tag.startswith("DECIMAL") | tag.isin("BIGINT", "DOUBLE")) & is_finite(value)
        return fits & (
            number | ((tag == "STRING") & F.try_variant_get(json, "$", "string").isin("NaN", "Infinity", "-Infinity"))
        )
    if name == "boolean":
        return fits & (tag == "BOOLEAN")
    if name in DATETIME_PATTERNS:
        return fits & (tag == "STRING") & matches_type(F.try_variant_get(json, "$", "string"), name)
    return fits & ((tag == "STRING") | F.lit(name.startswith("map")))


def convert_headers(json: Column) -> tuple[Column, Column]:
    """Convert ``[[name, value], …]`` to record headers, and return them with an error column.

    Integers become 8 big-endian bytes, strings UTF-8, and ``{"hex": …}`` the given bytes. Null stays null.
    """
    from pyspark.sql import functions as F

    absent = json.isNull() | (F.schema_of_variant(json) == "VOID")
    pairs = F.try_variant_get(json, "$", "array<array<variant>>")

    def header(pair: Column) -> Column:
        value = F.try_element_at(pair, F.lit(2))
        tag = F.schema_of_variant(value)
        number, hexed = F.try_variant_get(value, "$", "bigint"), F.try_variant_get(value, "$.hex", "string")
        data = (
            F.when(tag == "BIGINT", F.unhex(F.lpad(F.hex(number), 16, "0")))
            .when(tag == "STRING", F.encode(F.try_variant_get(value, "$", "string"), "UTF-8"))
            .when((tag == "OBJECT<hex: STRING>") & hexed.rlike(HEX), F.unhex(hexed))
        )
        return F.struct(
            F.try_variant_get(F.try_element_at(pair, F.lit(1)), "$", "string").alias("key"), data.alias("value")
        )

    def fits(pair: Column) -> Column:
        name, value = F.try_element_at(pair, F.lit(1)), F.try_element_at(pair, F.lit(2))
        known = value.isNull() | (F.schema_of_variant(value) == "VOID") | header(pair)["value"].isNotNull()
        return (F.size(pair) == 2) & F.coalesce(F.schema_of_variant(name) == "STRING", F.lit(False)) & known

    problem = F.when(
        ~absent & ~F.coalesce(F.forall(pairs, fits), F.lit(False)),
        F.lit('headers should be [["name", value], …] with values that are integers, text, {"hex": "…"} or null'),
    )
    return F.when(problem.isNull(), F.transform(pairs, header)), problem
