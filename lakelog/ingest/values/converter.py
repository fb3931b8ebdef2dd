"""Convert parsed JSON to a declared type in Python, by the rules that `variant` gives Spark.

The writer without Spark and the message decoder both extend `Converters`. Executors receive this module by value, so
it imports only `scalars` and constants.

A converter takes a JSON value other than null, whose fractions are `Decimal`. It returns what ``pyarrow.array`` takes:
a map is a list of pairs, a timestamp is microseconds since 1970, and a date is days.
"""

from __future__ import annotations

import binascii
import decimal
import json
import re
from collections.abc import Callable, Collection, Mapping
from datetime import datetime
from decimal import Decimal
from typing import Any, NamedTuple

from lakelog.ingest.values.numbers import NUMBER
from lakelog.ingest.values.scalars import (
    INTEGER_LIMITS,
    MICROSECOND,
    build_exact_context,
    compile_java,
    from_micros,
    parse_text,
    to_finite,
)
from lakelog.ingest.values.times import EVIDENT_MILLIS

Converter = Callable[[Any], Any]
# The type of a source column, as a Kafka Connect schema in JSON form. It is empty if the input has none.
Schema = Mapping[str, Any]

NO_SCHEMA: Schema = {}
LOCAL_EPOCH = datetime.fromisoformat("1970-01-01")
# The usual spellings, which `datetime.fromisoformat` reads many times faster than `parse_text`.
# Since Python 3.14 it also reads 24:00, which Spark rejects.
USUAL_TIME = re.compile(r"\d{4}-\d\d-\d\d(?:[T ](?:[01]\d|2[0-3]):\d\d:\d\d(?:\.\d{3}|\.\d{6})?(Z?))?", re.ASCII)


class Mismatch(ValueError):
    """A value does not match its declared type. The text, if any, gives the reason and the fix."""


class Field(NamedTuple):
    """A value to convert: its path for error messages, its Spark or Delta type, and its type in the source."""

    path: str
    data_type: Any
    schema: Schema = NO_SCHEMA

    @property
    def column(self) -> str:
        """The name by which options refer to the field."""
        return self.path.split(".", 1)[-1].replace("[]", "")


class Converters:
    """Builds converters, once for each type. Nothing is rounded, truncated or guessed.

    A subclass words the errors. To unwrap an encoding, it overrides a ``build_TYPE`` method, and passes other values
    to the converter that it inherits. These methods' converters raise `ValueError` or `ArithmeticError`.
    """

    def build(self, path: str, data_type: Any, schema: Schema = NO_SCHEMA, skip: Collection[str] = ()) -> Converter:
        """Return a converter that raises the error of `explain`. A struct allows the undeclared fields in ``skip``."""
        field = Field(path, data_type, schema)
        if data_type.typeName() == "struct":
            return self.build_struct(field, skip)
        unchecked = self.build_field(field)

        def convert(value: Any) -> Any:
            try:
                return unchecked(value)
            except (ValueError, ArithmeticError) as error:
                raise self.explain(field, value, error) from None

        return convert

    def explain(self, field: Field, value: Any, error: Exception) -> Exception:
        """Return the error for a value that does not convert. It must not be a `ValueError`."""
        raise NotImplementedError

    def check_unknown(self, field: Field, unknown: dict[str, Any]) -> None:
        """Raise an error unless the undeclared fields of a struct may be dropped."""
        raise NotImplementedError

    def note_quoted_number(self, field: Field, text: str) -> None:
        """Look at a string that is about to become an integer or a decimal."""

    def build_field(self, field: Field) -> Converter:
        """Call the ``build_TYPE`` method for a field's type."""
        builders: dict[str, Callable[[Field], Converter]] = {
            **dict.fromkeys(("byte", "short", "integer", "long"), self.build_integer),
            **dict.fromkeys(("float", "double"), self.build_float),
            **dict.fromkeys(("date", "timestamp", "timestamp_ntz"), self.build_time),
            "boolean": self.build_boolean,
            "decimal": self.build_decimal,
            "string": self.build_string,
            "binary": self.build_binary,
            "struct": self.build_struct,
            "array": self.build_array,
            "map": self.build_map,
            "variant": self.build_variant,
        }
        builder = builders.get(field.data_type.typeName())
        return builder(field) if builder else lambda _: require(None)

    def build_struct(self, field: Field, skip: Collection[str] = ()) -> Converter:
        """Convert an object to a tuple of its declared fields."""
        schemas = index_fields(field.schema)
        children = {
            child.name: Field(f"{field.path}.{child.name}", child.dataType, schemas.get(child.name, NO_SCHEMA))
            for child in field.data_type.fields
        }
        converters = [(name, self.build_field(child)) for name, child in children.items()]
        known = frozenset((*children, *skip))

        def convert(row: Any) -> tuple[Any, ...]:
            if type(row) is not dict:
                raise self.explain(field, row, Mismatch())
            if not known.issuperset(row):
                self.check_unknown(field, {name: row[name] for name in row.keys() - known})
            values = []
            try:
                for name, converter in converters:
                    value = row.get(name)
                    values.append(None if value is None else converter(value))
            except (ValueError, ArithmeticError) as error:
                raise self.explain(children[name], value, error) from None
            return tuple(values)

        return convert

    def build_array(self, field: Field) -> Converter:
        """Convert an array."""
        converter = self.build(f"{field.path}[]", field.data_type.elementType, field.schema.get("items", NO_SCHEMA))

        def convert(value: Any) -> list[Any]:
            if type(value) is not list:
                raise Mismatch
            return [None if element is None else converter(element) for element in value]

        return convert

    def build_map(self, field: Field) -> Converter:
        """Convert an object to a list of pairs."""
        convert_key = self.build(f"{field.path}[]", field.data_type.keyType, field.schema.get("keys", NO_SCHEMA))
        convert_value = self.build(f"{field.path}[]", field.data_type.valueType, field.schema.get("values", NO_SCHEMA))

        def convert(value: Any) -> list[tuple[Any, Any]]:
            if type(value) is not dict:
                raise Mismatch
            pairs = [(convert_key(key), None if item is None else convert_value(item)) for key, item in value.items()]
            if len({key for key, _ in pairs}) < len(pairs):
                raise Mismatch("two of its keys are spellings of the same value")
            return pairs

        return convert

    def build_variant(self, field: Field) -> Converter:
        """Convert any JSON value."""
        return lambda value: parse_variant(format_json(value))

    def build_boolean(self, field: Field) -> Converter:
        """Convert true or false, which may be quoted."""
        spellings = {"true": True, "false": False}
        return lambda value: value if type(value) is bool else require(spellings.get(str(value).lower()))

    def build_string(self, field: Field) -> Converter:
        """Accept only text."""

        def convert(value: Any) -> str:
            if type(value) is not str:
                raise Mismatch
            if not value.isascii():
                value.encode()  # Rejects unpaired surrogates.
            return value

        return convert

    def build_binary(self, field: Field) -> Converter:
        """Convert text to UTF-8, and ``{"hex": …}`` to those bytes."""

        def convert(value: Any) -> bytes:
            if type(value) is dict and list(value) == ["hex"] and type(value["hex"]) is str:
                return binascii.unhexlify(value["hex"])
            if type(value) is not str:
                raise Mismatch
            return value.encode()

        return convert

    def build_integer(self, field: Field) -> Converter:
        """Convert a whole number, which may be quoted or have a fraction of zero."""
        type_name = field.data_type.simpleString()
        limit = INTEGER_LIMITS[type_name]

        def convert(value: Any) -> Any:
            if type(value) is int and -limit <= value < limit:
                return value
            if type(value) is str:
                self.note_quoted_number(field, value)
                if len(value) < 19 and value.isascii() and value.isdecimal():
                    return convert(int(value))
                return require(parse_text(value, type_name))
            if type(value) is Decimal and -limit <= value < limit and value == int(value):
                return int(value)
            raise Mismatch

        return convert

    def build_float(self, field: Field) -> Converter:
        """Convert a number within the type's range, or text that spells one, NaN or an infinity."""
        type_name = field.data_type.simpleString()

        def convert(value: Any) -> Any:
            if type(value) in (Decimal, int, float):
                number = to_finite(float(value), type_name)
            else:
                number = parse_text(value, type_name) if type(value) is str else None
            if number is None:
                raise Mismatch
            return number

        return convert

    def build_decimal(self, field: Field) -> Converter:
        """Convert a number, which may be quoted, if it has room in the type."""
        precision = int(field.data_type.simpleString().partition("(")[2].partition(",")[0])
        quantize = build_exact_context(precision).quantize
        quantum = Decimal(f"1e{-field.data_type.scale}")
        is_number = compile_java(NUMBER).match

        def convert(value: Any) -> Decimal:
            if type(value) is not Decimal:
                if type(value) is str and is_number(value):
                    self.note_quoted_number(field, value)
                elif type(value) is not int:
                    raise Mismatch
                value = Decimal(value)
            try:
                fitted = quantize(value, quantum)
            except decimal.Inexact:
                raise Mismatch(f"{value} has more decimal places than that") from None
            except decimal.InvalidOperation:
                raise Mismatch("it has too many digits") from None
            return fitted or fitted.copy_abs()

        return convert

    def build_time(self, field: Field) -> Converter:
        """Convert a date or timestamp from text, or from an integer that can only be milliseconds since 1970."""
        type_name = field.data_type.simpleString()
        allows_zone = type_name != "timestamp_ntz"
        is_date = type_name == "date"

        def convert(value: Any) -> Any:
            if type(value) is str:
                match = USUAL_TIME.fullmatch(value)
                if match is None or (match[1] and not allows_zone):
                    return require(parse_text(value, type_name))
                micros = (datetime.fromisoformat(value.removesuffix("Z")) - LOCAL_EPOCH) // MICROSECOND
            elif type(value) is int and EVIDENT_MILLIS[0] <= abs(value) <= EVIDENT_MILLIS[1]:
                micros = value * 1000
            elif type(value) is Decimal:  # Spark prints 20260314.0 without its fraction, and so reads it as a date.
                return require(parse_text(re.sub(r"\.0+$", "", str(value)), type_name))
            else:
                raise Mismatch
            return require(from_micros(micros, type_name)) if is_date else micros

        return convert


def require(value: Any) -> Any:
    """Return the result of a function in `scalars`, or raise `Mismatch` if it is None."""
    if value is None:
        raise Mismatch
    return value


def index_fields(schema: Schema) -> dict[str, Schema]:
    """Return the field schemas of a Connect struct by name."""
    return {field["field"]: field for field in schema.get("fields", ())}


def parse_variant(text: str) -> dict[str, bytes]:
    """Encode JSON text as a VARIANT, which needs PySpark."""
    from pyspark.sql.types import VariantVal

    variant = VariantVal.parseJson(text)
    return {"value": variant.value, "metadata": variant.metadata}


def format_json(value: Any, *, ensure_ascii: bool = True) -> str:
    """Serialize a parsed JSON value without rounding its `Decimal` numbers."""

    def format_value(item: Any) -> str:
        if type(item) is dict:
            return "{" + ",".join(f"{format_value(name)}:{format_value(part)}" for name, part in item.items()) + "}"
        if type(item) is list:
            return "[" + ",".join(map(format_value, item)) + "]"
        return str(item) if type(item) is Decimal else json.dumps(item, ensure_ascii=ensure_ascii)

    return format_value(value)
