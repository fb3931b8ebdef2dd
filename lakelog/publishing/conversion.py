"""Convert between a topic's columns and those of the user's table, so that a row is read back as it was written.

| The table has | In the topic |
|---|---|
| A name with a space, or another character that needs column mapping | That character is an underscore. |
| CHAR(n) | A STRING without trailing spaces |
| NOT NULL inside a struct, array or map | A nullable field. Writing NULL fails. |
| An empty partition value, which Delta stores as NULL | The same as NULL |

A key that would be read back differently could never be updated or deleted, so writing it fails.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import INVALID_NAME_CHARACTERS, Types, format_ddl, list_nested_types
from lakelog.model.soft_deletes import Flag
from lakelog.model.widening import build_struct
from lakelog.publishing import columns
from lakelog.publishing.definition import NO_PADDING_CONF
from lakelog.storage.markers import build_raise_sql

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType, StructField, StructType

# Precedes the reason in an error that a write raises from SQL.
REJECTION_MARKER = "LAKELOG_REJECTED"
INVALID_CHARACTER = re.compile(f"[{re.escape(INVALID_NAME_CHARACTERS)}]")
NULL_PARTITION_VALUES = "('', '__HIVE_DEFAULT_PARTITION__')"
# A literal that Spark knows not to be NULL, by type name. Other numbers take a TINYINT.
PLACEHOLDERS = {
    "boolean": "false",
    "float": "0F",
    "string": "''",
    "char": "''",
    "binary": "X''",
    "date": "DATE '1970-01-01'",
    "timestamp": "TIMESTAMP_LTZ '1970-01-01'",
    "timestamp_ntz": "TIMESTAMP_NTZ '1970-01-01'",
    "variant": "CAST(false AS VARIANT)",
    "array": "array()",
    "map": "map()",
}


def to_topic_name(name: str) -> str:
    """Return the topic's name for a column or field of the table."""
    return INVALID_CHARACTER.sub("_", name)


def fold_name(name: str) -> str:
    """Return a form of a name that is the same in the topic and in the table."""
    return to_topic_name(name).lower()


def index_fields(struct: StructType) -> dict[str, StructField]:
    """Return the fields by `fold_name`."""
    return {fold_name(field.name): field for field in struct.fields}


def to_topic_type(stored: DataType) -> DataType:
    """Return the topic's type for a type of the table."""
    from pyspark.sql.types import ArrayType, CharType, MapType, StringType, StructField, StructType

    if isinstance(stored, StructType):
        return StructType([StructField(to_topic_name(field.name), to_topic_type(field.dataType)) for field in stored])
    if isinstance(stored, ArrayType):
        return ArrayType(to_topic_type(stored.elementType))
    if isinstance(stored, MapType):
        return MapType(to_topic_type(stored.keyType), to_topic_type(stored.valueType))
    return StringType() if isinstance(stored, CharType) else stored


def has_char(data_type: DataType) -> bool:
    """Return whether a type is or contains CHAR."""
    return any(nested.typeName() == "char" for nested in list_nested_types(data_type))


def has_required_parts(data_type: DataType) -> bool:
    """Return whether a field, element or map value inside a type cannot be NULL."""
    return any(
        not getattr(nested, "containsNull", True)
        or not getattr(nested, "valueContainsNull", True)
        or not all(field.nullable for field in getattr(nested, "fields", ()))
        for nested in list_nested_types(data_type)
    )


def build_conversion_sql(value: str, source: DataType, target: DataType, where: str = "") -> str:
    """Convert a value in either direction, matching fields by name. ``where`` names it in errors."""
    from pyspark.sql.types import ArrayType, CharType, MapType, StructType

    def convert(part: str, old: DataType, new: DataType, name: str, nullable: bool) -> str:
        converted = build_conversion_sql(part, old, new, f"{where}.{name}")
        if nullable:
            return converted
        # Spark assigns only what it knows not to be NULL. The placeholder, which is never reached, tells it so.
        rejection = _build_rejection_sql(
            part, quote_literal(f"NOT NULL constraint violated for column: {where}.{name}")
        )
        return f"coalesce({converted}, {rejection}, {_build_placeholder_sql(new)})"

    if source.simpleString() == target.simpleString() and not has_required_parts(target):
        return value
    if isinstance(source, ArrayType) and isinstance(target, ArrayType):
        item = convert("item", source.elementType, target.elementType, "element", target.containsNull)
        return f"transform({value}, item -> {item})"
    if isinstance(source, MapType) and isinstance(target, MapType):
        item = convert("item", source.valueType, target.valueType, "value", target.valueContainsNull)
        return f"transform_values({value}, (name, item) -> {item})"
    if isinstance(source, StructType) and isinstance(target, StructType):
        available = index_fields(source)
        fields = []
        for field in target.fields:
            if (found := available.get(fold_name(field.name))) is None:
                part = _build_null_sql(field.dataType)
            else:
                nested = f"{value}.{quote_identifier(found.name)}"
                part = convert(nested, found.dataType, field.dataType, field.name, field.nullable)
            fields.append(f"{quote_literal(field.name)}, {part}")
        return f"CASE WHEN {value} IS NOT NULL THEN named_struct({', '.join(fields)}) END"
    if isinstance(source, CharType):
        return f"rtrim({value})"
    if isinstance(target, CharType):
        # A longer text is left for the table to reject.
        return f"rpad({value}, greatest({target.length}, length(rtrim({value}))))"
    return f"CAST({value} AS {format_ddl(target)})"


def _build_null_sql(data_type: DataType) -> str:
    return f"CAST(NULL AS {format_ddl(data_type)})"


def _build_rejection_sql(value: str, reason: str) -> str:
    # A value may have a map, which cannot be hashed.
    return build_raise_sql(REJECTION_MARKER, f"string({value})", reason)


def _build_placeholder_sql(data_type: DataType) -> str:
    from pyspark.sql.types import DecimalType, StructType

    if isinstance(data_type, StructType):
        fields = (f"{quote_literal(field.name)}, {_build_placeholder_sql(field.dataType)}" for field in data_type)
        return f"named_struct({', '.join(fields)})"
    if isinstance(data_type, DecimalType):
        return "0.0BD" if data_type.scale else "0BD"
    return PLACEHOLDERS.get(data_type.typeName(), "0Y")


@dataclass(frozen=True)
class Conversion:
    """The conversion between a topic's ``types`` and a table with this ``schema`` (see `Definition.schema`).

    ``flag`` is the column that flags deleted rows, if a NULL in it is as good as false. An adopted table may have both.
    """

    types: Types
    schema: StructType
    partitioned_by: Sequence[str] = ()
    flag: Flag | None = None

    @cached_property
    def fields(self) -> list[StructField]:
        """The topic's columns: those of the key, then those of the value."""
        return columns.build_schema(self.types).fields

    @cached_property
    def keys(self) -> list[StructField]:
        """The topic's key columns."""
        return self.fields[: len(columns.list_key_columns(self.types))]

    @property
    def values(self) -> list[StructField]:
        """The topic's value columns."""
        return self.fields[len(self.keys) :]

    @cached_property
    def _stored(self) -> dict[str, StructField]:
        return index_fields(self.schema)

    @property
    def merge_conf(self) -> dict[str, str]:
        """The session settings for a MERGE into the table."""
        return NO_PADDING_CONF if has_char(self.schema) else {}

    def find(self, field: StructField) -> StructField | None:
        """Return the table's column for one of the topic's."""
        return self._stored.get(fold_name(field.name))

    def build_read_sql(self, field: StructField, alias: str = "") -> str:
        """Select one of the topic's columns from a row of the table. It is NULL if the table lacks it."""
        if (stored := self.find(field)) is None:
            return _build_null_sql(field.dataType)
        value = build_conversion_sql(alias + quote_identifier(stored.name), stored.dataType, field.dataType)
        return f"coalesce({value}, false)" if self.flag == Flag(field.name) else value

    def list_key_sql(self, alias: str = "") -> list[str]:
        """Select the topic's key columns from a row of the table."""
        return [self.build_read_sql(field, alias) for field in self.keys]

    def read(self, rows: DataFrame) -> DataFrame:
        """Select the topic's columns from rows of the table."""
        return rows.selectExpr(
            *[f"{self.build_read_sql(field)} AS {quote_identifier(field.name)}" for field in self.fields]
        )

    def build_round_trip_sql(self, field: StructField, alias: str = "") -> str:
        """Select one of the topic's columns as it would be read back from the table."""
        value = alias + quote_identifier(field.name)
        stored = self.find(field)
        if stored is None:
            return value
        if has_char(stored.dataType):
            return build_conversion_sql(value, _mark_char(field.dataType, stored.dataType), field.dataType)
        if stored.name in self.partitioned_by and stored.dataType.typeName() in ("string", "binary"):
            return f"if(CAST({value} AS STRING) IN {NULL_PARTITION_VALUES}, NULL, {value})"
        return value

    def build_assignments(self, alias: str = "") -> dict[str, str]:
        """Map the table's quoted column names, those of the key first, to their values in a row of the topic."""
        assignments = {}
        for position, field in enumerate(self.fields):
            stored = self.find(field) or field
            value = alias + quote_identifier(field.name)
            written = build_conversion_sql(value, field.dataType, stored.dataType, stored.name)
            if position < len(self.keys) and (read_back := self.build_round_trip_sql(field, alias)) != value:
                cause = "CHAR drops trailing spaces" if has_char(stored.dataType) else "a partition stores it as NULL"
                key = f"to_json(named_struct({quote_literal(field.name)}, {value}))"
                rejection = _build_rejection_sql(value, f"'the key ', {key}, ' cannot be stored, because {cause}'")
                written = f"if({value} <=> {read_back}, {written}, {rejection})"
            assignments[quote_identifier(stored.name)] = written
        return assignments


def _mark_char(data_type: DataType, stored: DataType) -> DataType:
    """Return a topic's type with CHAR wherever the table has it."""
    from pyspark.sql.types import ArrayType, CharType, MapType, StructType

    if isinstance(data_type, StructType) and isinstance(stored, StructType):
        found = index_fields(stored)
        return build_struct(
            {
                field.name: _mark_char(field.dataType, found.get(fold_name(field.name), field).dataType)
                for field in data_type
            }
        )
    if isinstance(data_type, ArrayType) and isinstance(stored, ArrayType):
        return ArrayType(_mark_char(data_type.elementType, stored.elementType))
    if isinstance(data_type, MapType) and isinstance(stored, MapType):
        return MapType(data_type.keyType, _mark_char(data_type.valueType, stored.valueType))
    return stored if isinstance(stored, CharType) else data_type
