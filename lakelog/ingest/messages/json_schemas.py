"""Derive Spark types from a JSON Schema. What it leaves open, such as a reference to another document, is `VOID`."""

from __future__ import annotations

import contextlib
import functools
import json
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from lakelog.ingest.messages.shapes import CONNECT_TYPES, NUMBERS, VOID, Shape, choose_decimal, merge_shapes
from lakelog.ingest.messages.stated import ANY_TYPE, FieldPath, StatedSchema, unite_shapes

SCALARS = {"string": "string", "boolean": "boolean", "integer": "long", "number": "double"}
STRING_FORMATS = {"date": "date", "date-time": "timestamp"}


def describe_schema(text: str) -> StatedSchema:
    """Return the types and comments of a JSON Schema. A malformed schema states nothing, since reading needs none."""
    with contextlib.suppress(AttributeError, LookupError, TypeError, ValueError):
        conversion = _Conversion(json.loads(text, parse_float=Decimal))
        conversion.stated.shape = conversion.convert({"$ref": "#"}, (), ())
        return conversion.stated
    return StatedSchema()


class _Conversion:
    def __init__(self, document: Any) -> None:
        self._document = document
        self.stated = StatedSchema()

    def convert(self, schema: Any, path: FieldPath, followed: tuple[str, ...]) -> Shape:
        """Return the type of a part of the document. ``followed`` are the references that led to it."""
        if type(schema) is not dict:
            return VOID
        if (reference := schema.get("$ref")) in followed:
            return ANY_TYPE
        if reference:
            return self.convert(self._follow(reference), path, (*followed, reference))
        kinds = schema.get("type", "object" if "properties" in schema else [])
        kinds = [kind for kind in ([kinds] if type(kinds) is str else kinds) if kind != "null"]
        parts = [unite_shapes(self._convert_kind(kind, schema, path, followed) for kind in kinds)]
        parts += [self.convert(part, path, followed) for part in schema.get("allOf", ())]
        choices = [choice for name in ("oneOf", "anyOf") for choice in schema.get(name, ())]
        branches = [self.convert(choice, path, followed) for choice in choices if choice.get("type") != "null"]
        if all(type(branch) is dict for branch in branches):
            parts += branches
        elif VOID not in branches:
            parts.append(unite_shapes(branches))
        return functools.reduce(merge_shapes, parts)

    def _follow(self, reference: str) -> Any:
        document, *names = reference.split("/")
        target = self._document if document == "#" else {}
        for name in names:
            target = target.get(name.replace("~1", "/").replace("~0", "~")) if type(target) is dict else None
        return target

    def _convert_kind(self, kind: str, schema: Any, path: FieldPath, followed: tuple[str, ...]) -> Shape:
        self.stated.is_from_connect |= any(name.startswith("connect.") for name in schema)
        if kind == "string" and schema.get("connect.type") == "bytes":
            self.stated.encoded[path] = {"type": "bytes"}
        self.stated.add_logical_type(path, schema.get("title"), schema.get("connect.parameters"))
        if kind == "array":
            return [self.convert(schema.get("items"), (*path, "element"), followed)]
        if kind != "object":
            return _convert_scalar(kind, schema)
        if not schema.get("properties"):
            values = self.convert(schema.get("additionalProperties"), (*path, "value"), followed)
            return ("string", values) if path and values != VOID else VOID
        fields = {}
        for name, inner in schema["properties"].items():
            fields[name] = self.convert(inner, (*path, name), followed)
            self.stated.add_comment((*path, name), type(inner) is dict and inner.get("description"))
        return fields


def _convert_scalar(kind: str, schema: Mapping[str, Any]) -> Shape:
    if kind == "string":
        return STRING_FORMATS.get(schema.get("format", ""), "string")
    if kind == "number" and "multipleOf" in schema:
        scale = max(-int(Decimal(schema["multipleOf"]).as_tuple().exponent), 0)
        return choose_decimal(max(38 - scale, 0), scale)
    if "connect.type" in schema:
        # Connect's decimals have the type bytes. Their values show the scale, which DOUBLE would lose.
        shape = CONNECT_TYPES.get(schema["connect.type"])
        return shape if shape in NUMBERS else VOID
    return SCALARS.get(kind, VOID)
