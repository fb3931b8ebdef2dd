"""The COMMENT clauses in a topic's declared types, which its published table shows.

They are stored apart from the types, by the dotted name of the published column or field: ``address.city``.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from lakelog.model.records import parse_ddl

if TYPE_CHECKING:
    from pyspark.sql.types import DataType, StructField


def walk_fields(data_type: DataType, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], StructField]]:
    """Yield the fields at every depth with their paths. ``element`` enters an array, and ``value`` a map."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    if isinstance(data_type, StructType):
        for field in data_type.fields:
            yield (*path, field.name), field
            yield from walk_fields(field.dataType, (*path, field.name))
    elif isinstance(data_type, ArrayType):
        yield from walk_fields(data_type.elementType, (*path, "element"))
    elif isinstance(data_type, MapType):
        yield from walk_fields(data_type.valueType, (*path, "value"))


def find_comments(text: str | None, *, what: str) -> dict[str, str]:
    """Return the comments in a key or value type. ``what`` is ``key`` or ``value``. Needs an active session."""
    if not isinstance(text, str) or "comment" not in text.lower():
        return {}
    declared = parse_ddl(f"`{what}` {text}")
    if declared is None or len(declared) != 1:
        columns: DataType | None = parse_ddl(text)
    else:
        columns = declared[0].dataType if declared[0].dataType.typeName() == "struct" else declared
    if columns is None:
        return {}
    return {
        ".".join(path): field.metadata["comment"] for path, field in walk_fields(columns) if "comment" in field.metadata
    }
