"""Spark types in Python terms, and their derivation from Kafka Connect schemas. Runs on executors too."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from lakelog.ingest.messages.debezium.values import (
    DATES,
    DECIMAL,
    TIME_UNITS,
    TIMESTAMP_UNITS,
    VARIABLE_DECIMAL,
    read_scale,
)
from lakelog.ingest.messages.events import Schema

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# A type in Python terms, cheap to build and compare: the name of an atomic type in Spark's JSON, a dict of fields, a
# list that holds the element type of an array, or a tuple of the key and value types of a map.
Shape = Any

VOID = "void"
# For decimals whose source column has no declared precision.
WIDE_DECIMAL = "decimal(38,18)"
NUMBERS = ("byte", "short", "integer", "long", "float", "double")
CONNECT_TYPES = {
    **dict(zip(("int8", "int16", "int32", "int64", "float", "double"), NUMBERS, strict=True)),
    "float32": "float",
    "float64": "double",
    "boolean": "boolean",
    "string": "string",
    "bytes": "binary",
}
LOGICAL_TYPES = {
    **dict.fromkeys((*DATES, "io.debezium.time.IsoDate"), "date"),
    **dict.fromkeys(TIME_UNITS, "string"),
    **dict.fromkeys((*TIMESTAMP_UNITS, "io.debezium.time.IsoTimestamp"), "timestamp_ntz"),
    "io.debezium.time.ZonedTimestamp": "timestamp",
    VARIABLE_DECIMAL: WIDE_DECIMAL,
}
# The declared types that a value without a schema may stand for, by the type that it appears to have.
ENCODED_TYPES = {
    "string": ("decimal", "binary", "date", "timestamp"),
    "long": ("decimal", "date", "timestamp", "float", "double"),
    "double": ("decimal", "float"),
    "timestamp": ("string", "timestamp"),
    WIDE_DECIMAL: ("decimal",),
}


def convert_schema(schema: Schema, declared: Shape = None, logical_types: Mapping[str, str] = LOGICAL_TYPES) -> Shape:
    """Return the type of a Connect schema. ``declared`` resolves what the schema leaves open."""
    name = schema.get("name", "")
    if name == VARIABLE_DECIMAL and str(declared).startswith("decimal"):
        return declared
    if name in logical_types:
        return logical_types[name]
    if name == DECIMAL:
        scale = read_scale(schema)
        precision = int(schema.get("parameters", {}).get("connect.decimal.precision", 38))
        return choose_decimal(max(precision - scale, 0), max(scale, 0))
    if schema["type"] == "struct":
        fields = declared if type(declared) is dict else {}
        return {
            field["field"]: convert_schema(field, fields.get(field["field"]), logical_types)
            for field in schema["fields"]
        }
    if schema["type"] == "array":
        return [convert_schema(schema["items"], declared[0] if type(declared) is list else None, logical_types)]
    if schema["type"] == "map":
        return tuple(convert_schema(schema[part], None, logical_types) for part in ("keys", "values"))
    # The string and hex modes leave no trace of the column's type in the schema.
    if schema["type"] == "string" and str(declared).startswith(("decimal", "binary", "variant")):
        return declared
    return CONNECT_TYPES[schema["type"]]


def choose_decimal(integer_digits: int, scale: int) -> str:
    """Return a decimal type, or text for more digits than Spark supports."""
    return f"decimal({integer_digits + scale},{scale})" if integer_digits + scale <= 38 else "string"


def merge_shapes(first: Shape, second: Shape) -> Shape:
    """Return a type for the values of both types. If there is none, return the first, so that decoding reports it."""
    if first == second or second == VOID:
        return first
    if first == VOID:
        return second
    if type(first) is not type(second):
        return first
    if type(first) is dict:
        return {name: merge_shapes(first.get(name, VOID), second.get(name, VOID)) for name in {**first, **second}}
    if type(first) is not str:
        return type(first)(map(merge_shapes, first, second))
    if first in NUMBERS and second in NUMBERS:
        return "double" if "float" in (first, second) else max(first, second, key=NUMBERS.index)
    if first.startswith("decimal") and second.startswith("decimal"):
        sizes = [[int(number) for number in name[len("decimal(") : -1].split(",")] for name in (first, second)]
        return choose_decimal(max(digits - scale for digits, scale in sizes), max(scale for _, scale in sizes))
    # A column may have been retyped. Text holds any value, a decimal a number, and a timestamp a date.
    is_wider = (
        second == "string"
        or (first in NUMBERS and second.startswith("decimal"))
        or (first == "date" and second.startswith("timestamp"))
    )
    return second if is_wider else first


def infer_number(number: int | Decimal) -> str:
    """Return BIGINT or DOUBLE if that keeps the digits of a JSON number, and otherwise a decimal type."""
    if type(number) is int and -(2**63) <= number < 2**63:
        return "long"
    exact = Decimal(number)
    if type(number) is not int and Decimal(repr(float(exact))) == exact:
        return "double"
    integer_digits = max(exact.adjusted() + 1, 0)
    scale = max(-int(exact.as_tuple().exponent), 0)
    if integer_digits <= 20 and scale <= 18:
        return WIDE_DECIMAL
    return choose_decimal(integer_digits, scale) if integer_digits + scale <= 38 else "double"


def convert_to_shape(data_type: Any) -> Shape:
    """Convert a Spark type to a `Shape`."""
    name = data_type.typeName()
    if name == "struct":
        return {field.name: convert_to_shape(field.dataType) for field in data_type.fields}
    if name == "array":
        return [convert_to_shape(data_type.elementType)]
    if name == "map":
        return convert_to_shape(data_type.keyType), convert_to_shape(data_type.valueType)
    return data_type.jsonValue()


def convert_to_type(shape: Shape, unknown: str = VOID) -> DataType:
    """Convert a `Shape` to a Spark type, using ``unknown`` where only nulls were seen."""
    from pyspark.sql.types import ArrayType, MapType, StructField, StructType

    if type(shape) is dict:
        return StructType([StructField(name, convert_to_type(field, unknown)) for name, field in shape.items()])
    if type(shape) is list:
        return ArrayType(convert_to_type(shape[0], unknown))
    if type(shape) is tuple:
        return MapType(convert_to_type(shape[0], unknown), convert_to_type(shape[1], unknown))
    return StructType().add("field", unknown if shape == VOID else shape)[0].dataType
