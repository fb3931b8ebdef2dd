"""Delta schema types with the interface of ``pyspark.sql.types``, for use without PySpark."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from functools import cached_property
from typing import Any

# SQL names of the atomic types that have a different name in the schema JSON.
SQL_WORDS = {"long": "bigint", "integer": "int", "short": "smallint", "byte": "tinyint"}


@dataclass(frozen=True)
class Field:
    """A field of a STRUCT."""

    name: str
    dataType: Kind


@dataclass(frozen=True)
class Kind:
    """A Delta data type. It mirrors ``pyspark.sql.types``, so that formatting code accepts either.

    ``word`` is the type name in the schema JSON. ``arguments`` holds its parameters, such as ``10,2`` for a decimal.
    """

    word: str
    arguments: str = ""
    fields: tuple[Field, ...] = ()
    elementType: Kind | None = None
    keyType: Kind | None = None
    valueType: Kind | None = None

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
        return f"{SQL_WORDS.get(self.word, self.word)}{f'({self.arguments})' if self.arguments else ''}"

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


def struct(fields: list[tuple[str, Kind]]) -> Kind:
    """Build a STRUCT type from (name, type) pairs."""
    return Kind("struct", fields=tuple(Field(name, data_type) for name, data_type in fields))


def from_json(text: str) -> Kind:
    """Parse a Delta schema JSON string."""
    return _of(json.loads(text))


def _of(node: Any) -> Kind:
    if isinstance(node, str):
        match = re.fullmatch(r"(\w+)(?:\(([^)]*)\))?", node.strip())
        return Kind(match[1], match[2] or "") if match else Kind(node)
    if node["type"] == "struct":
        return struct([(field["name"], _of(field["type"])) for field in node["fields"]])
    if node["type"] == "array":
        return Kind("array", elementType=_of(node["elementType"]))
    if node["type"] == "map":
        return Kind("map", keyType=_of(node["keyType"]), valueType=_of(node["valueType"]))
    return Kind(str(node["type"]))
