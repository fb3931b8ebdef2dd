"""Delta schema types with the interface of ``pyspark.sql.types``, for use without PySpark."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# SQL names of the atomic types that have a different name in the schema JSON.
SQL_TYPE_NAMES = {"long": "bigint", "integer": "int", "short": "smallint", "byte": "tinyint"}


@dataclass(frozen=True)
class Field:
    """A field of a STRUCT."""

    name: str
    dataType: DeltaType


@dataclass(frozen=True)
class DeltaType:
    """A Delta data type. It mirrors ``pyspark.sql.types``, so that formatting code accepts either.

    ``word`` is the type name in the schema JSON. ``arguments`` holds its parameters, such as ``10,2`` for a decimal.
    """

    word: str
    arguments: str = ""
    fields: tuple[Field, ...] = ()
    elementType: DeltaType | None = None
    keyType: DeltaType | None = None
    valueType: DeltaType | None = None

    def typeName(self) -> str:
        """Return the type name, without parameters or nested types."""
        return self.word

    def simpleString(self) -> str:
        """Return the type in SQL syntax."""
        if self.word == "struct":
            return f"struct<{','.join(f'{field.name}:{field.dataType.simpleString()}' for field in self.fields)}>"
        if self.elementType is not None:
            return f"array<{self.elementType.simpleString()}>"
        if self.keyType is not None and self.valueType is not None:
            return f"map<{self.keyType.simpleString()},{self.valueType.simpleString()}>"
        return f"{SQL_TYPE_NAMES.get(self.word, self.word)}{f'({self.arguments})' if self.arguments else ''}"

    @cached_property
    def names(self) -> list[str]:
        """The names of a STRUCT's fields."""
        return [field.name for field in self.fields]

    @property
    def scale(self) -> int:
        """The scale of a DECIMAL."""
        return int(self.arguments.split(",")[1])

    def __getitem__(self, name: str) -> Field:
        return next(field for field in self.fields if field.name == name)


def build_struct(fields: list[tuple[str, DeltaType]]) -> DeltaType:
    """Build a STRUCT type from (name, type) pairs."""
    return DeltaType("struct", fields=tuple(Field(name, data_type) for name, data_type in fields))


def from_json(text: str) -> DeltaType:
    """Parse a Delta schema JSON string."""
    return _parse_type(json.loads(text))


def to_spark_type(data_type: DeltaType) -> DataType:
    """Convert a type to that of PySpark."""
    from pyspark.sql.types import StructField

    return StructField.fromJson(_describe_field(Field("field", data_type))).dataType


def _describe_field(field: Field) -> dict[str, Any]:
    return {"name": field.name, "type": _describe_type(field.dataType), "nullable": True, "metadata": {}}


def _describe_type(data_type: DeltaType) -> Any:
    if data_type.word == "struct":
        return {"type": "struct", "fields": [_describe_field(field) for field in data_type.fields]}
    if data_type.elementType is not None:
        return {"type": "array", "elementType": _describe_type(data_type.elementType), "containsNull": True}
    if data_type.keyType is not None and data_type.valueType is not None:
        parts = {"keyType": _describe_type(data_type.keyType), "valueType": _describe_type(data_type.valueType)}
        return {"type": "map", **parts, "valueContainsNull": True}
    return f"{data_type.word}({data_type.arguments})" if data_type.arguments else data_type.word


def _parse_type(node: Any) -> DeltaType:
    if isinstance(node, str):
        match = re.fullmatch(r"(\w+)(?:\(([^)]*)\))?", node.strip())
        return DeltaType(match[1], match[2] or "") if match else DeltaType(node)
    if node["type"] == "struct":
        return build_struct([(field["name"], _parse_type(field["type"])) for field in node["fields"]])
    if node["type"] == "array":
        return DeltaType("array", elementType=_parse_type(node["elementType"]))
    if node["type"] == "map":
        return DeltaType("map", keyType=_parse_type(node["keyType"]), valueType=_parse_type(node["valueType"]))
    return DeltaType(str(node["type"]))
