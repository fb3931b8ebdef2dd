"""The last version of an erased key, as text that survives a change of the ordering columns' types."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.latest.erasure.erased import HASH_JSON_OPTIONS
from lakelog.model.records import list_nested_types
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType


def _list_types(log: TopicLog) -> list[DataType]:
    version: Any = log.rule.version_type(log.types.value)
    return [field.dataType for field in version.fields] if len(log.rule.columns) > 1 else [version]


def format_version(log: TopicLog, version: Column) -> Column:
    """Convert a version to an array with the text of each ordering column. NULL stays NULL."""
    types = _list_types(log)
    cells = [version] if len(types) == 1 else [version[f"v{index}"] for index in range(len(types))]
    return F.when(version.isNotNull(), F.array(*map(_format_cell, cells, types)))


def parse_version(log: TopicLog, texts: Column) -> Column:
    """Convert the result of `format_version` to a version of the topic."""
    cells = [_parse_cell(F.get(texts, index), data_type) for index, data_type in enumerate(_list_types(log))]
    return cells[0] if len(cells) == 1 else F.struct(*[cell.alias(f"v{index}") for index, cell in enumerate(cells)])


def _format_cell(cell: Column, data_type: DataType) -> Column:
    if len(list_nested_types(data_type)) > 1:
        return F.to_json(cell, HASH_JSON_OPTIONS)
    if data_type.typeName() == "timestamp":
        return F.date_format(cell, "yyyy-MM-dd'T'HH:mm:ss.SSSSSSXXXXX")
    return F.hex(cell) if data_type.typeName() == "binary" else cell.cast("string")


def _parse_cell(text: Column, data_type: Any) -> Column:
    if len(list_nested_types(data_type)) > 1:
        return F.from_json(text, data_type, HASH_JSON_OPTIONS)
    return F.unhex(text) if data_type.typeName() == "binary" else text.try_cast(data_type)
