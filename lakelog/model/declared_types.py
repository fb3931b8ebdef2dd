"""Write a stored type as lakelog.toml declares it. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.names import quote_identifier
from lakelog.model.records import format_ddl

if TYPE_CHECKING:
    from pyspark.sql.types import DataType


def format_declaration(data_type: DataType) -> str:
    """Format a struct as a list of columns, to which a user can append another."""
    from pyspark.sql.types import StructType

    if not isinstance(data_type, StructType):
        return format_ddl(data_type)
    return ", ".join(f"{quote_identifier(field.name)} {format_ddl(field.dataType)}" for field in data_type)
