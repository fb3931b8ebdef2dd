"""Mark the rows that say they are deleted, in a source that has no delete condition."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.columns import is_struct
from lakelog.model.delete_signs import (
    NO_TIME,
    describes_row,
    is_deleted_name,
    is_deletion_time,
    list_delete_words,
    quote_column,
)
from lakelog.model.hints import locate_source_option, name_option
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType


def list_marker_columns(row: DataType) -> dict[tuple[str, ...], str]:
    """Return the path and the type of each column that is named like a mark for deletes.

    A field counts only in a struct that `describes_row`: ``customer.is_deleted`` does not delete an order.
    """
    markers: dict[tuple[str, ...], str] = {}
    for field in row.fields if is_struct(row) else ():
        name = field.name
        type_name = field.dataType.simpleString()
        if describes_row(name):
            fields = list_marker_columns(field.dataType)
            markers |= {(name, *path): field_type for path, field_type in fields.items()}
        elif list_delete_words(name) and "<" not in type_name and type_name != "binary":
            markers[(name,)] = type_name
    return markers


def describe_ignored_deletes(row: DataType, parent: Sequence[str] = ()) -> Column | None:
    """Build the sentence for a row that has the mark of a delete. None if none of its columns can have one.

    Args:
        parent: The path of the struct that has the columns.
    """
    sentences = []
    for path, type_name in list_marker_columns(row).items():
        name = path[-1]
        text = F.col(".".join(map(quote_identifier, [*parent, *path]))).cast("string")
        if is_deleted_name(name) and is_deletion_time(name, type_name):
            is_marked = ~text.rlike(NO_TIME)
            mark = F.lit("is set")
        else:
            is_marked = F.lower(F.trim(text)).isin(list_delete_words(name))
            mark = F.concat(F.lit("is '"), text, F.lit("'"))
        advice = (
            " look like deletes, but would stay live. To delete them, set a condition on"
            f" {'.'.join(map(quote_column, path))} as {locate_source_option('delete_when')} (for a single append,"
            f" {name_option('delete_when')})."
        )
        sentences.append(F.when(is_marked, F.concat(F.lit(f"Rows whose {'.'.join(path)} "), mark, F.lit(advice))))
    return F.coalesce(*sentences) if sentences else None
