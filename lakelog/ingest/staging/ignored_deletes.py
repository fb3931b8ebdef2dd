"""Mark the rows that say they are deleted, in a source that has no delete condition."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.ingest.columns import is_struct
from lakelog.model.delete_signs import NO_TIME, is_deleted_name, is_deletion_time, list_delete_words, quote_column
from lakelog.model.hints import locate_source_option, name_option
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType


def list_marker_columns(value: DataType) -> dict[str, str]:
    """Return the names and types of a value's columns that are named like a mark for deletes."""
    if not is_struct(value):
        return {}
    types = {field.name: field.dataType.simpleString() for field in value if "<" not in field.dataType.simpleString()}
    return {name: types[name] for name in types if list_delete_words(name) and types[name] != "binary"}


def describe_ignored_deletes(value: DataType) -> Column | None:
    """Build the sentence for a live row of a request that has the mark of a delete. None if no column can have one."""
    sentences = []
    for name, type_name in list_marker_columns(value).items():
        text = F.col(f"value.{quote_identifier(name)}").cast("string")
        if is_deleted_name(name) and is_deletion_time(name, type_name):
            is_marked = ~text.rlike(NO_TIME)
            mark = F.lit("is set")
        else:
            is_marked = F.lower(F.trim(text)).isin(list_delete_words(name))
            mark = F.concat(F.lit("is '"), text, F.lit("'"))
        advice = (
            f" look like deletes, but would stay live. To delete them, set a condition on {quote_column(name)} as"
            f" {locate_source_option('delete_when')} (for a single append, {name_option('delete_when')})."
        )
        sentences.append(F.when(is_marked, F.concat(F.lit(f"Rows whose {name} "), mark, F.lit(advice))))
    return F.coalesce(*sentences) if sentences else None
