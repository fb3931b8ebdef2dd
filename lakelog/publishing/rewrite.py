"""Replace the columns and rows of a published table in one commit. `alteration.plan` decides whether that is safe."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.latest import evolution
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns
from lakelog.publishing.alteration import Alteration, drop_columns, index_comments
from lakelog.publishing.conversion import Conversion, fold_name, index_fields
from lakelog.publishing.definition import Definition
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType


def rewrite(log: TopicLog, definition: Definition, alteration: Alteration, live: DataFrame, user_metadata: str) -> None:
    """Write the ``live`` rows. The table keeps its partitions, properties, comments, defaults and length limits."""
    from pyspark.sql.types import StructField, StructType

    definition = replace(definition, renamed=alteration.renamed) if alteration.renamed else definition
    partitioned_by = definition.partitioned_by
    if definition.has_column_mapping:
        # With a change data feed, Delta does not drop a mapped column and write rows in the same commit.
        drop_columns(definition, alteration.dropped)
    wanted = columns.build_table_schema(log)
    wanted_fields = index_fields(wanted)
    kept = []
    for field in definition.schema.fields:
        if (wanted_field := wanted_fields.get(fold_name(field.name))) is not None:
            if field.name in alteration.retyped:
                comment = {name: text for name, text in field.metadata.items() if name == "comment"}
                field = StructField(field.name, wanted_field.dataType, metadata=comment)
            kept.append(field)
    schema = _combine(wanted, StructType(kept), index_comments(log))
    assert isinstance(schema, StructType)
    conversion = Conversion(columns.select_types(log), schema, partitioned_by)
    values = conversion.build_assignments() | columns.build_time_assignment(log)
    values = {name.lower(): value for name, value in values.items()}
    selected = [
        F.expr(values[quote_identifier(field.name).lower()])
        .cast(_replace_char(field.dataType))
        .alias(field.name, metadata=field.metadata)
        for field in schema.fields
    ]
    evolution.enable_type_features(log.spark, definition.table, alteration.changes)
    tables.overwrite(
        live.select(*selected),
        definition.table,
        partitioned_by=tuple(partitioned_by),
        user_metadata=user_metadata,
    )


def _combine(wanted: DataType, stored: DataType, comments: Mapping[str, str], prefix: str = "") -> DataType:
    """Return the topic's type with the table's names, order, CHAR types and metadata, and the declared comments."""
    from pyspark.sql.types import ArrayType, CharType, MapType, StructField, StructType

    if isinstance(wanted, StructType) and isinstance(stored, StructType):
        new = index_fields(wanted)
        old = index_fields(stored)
        fields = []
        for name, field in (old | {name: field for name, field in new.items() if name not in old}).items():
            data_type = _combine(new[name].dataType, field.dataType, comments, f"{prefix}{name}.")
            comment = {"comment": comments[prefix + name]} if prefix + name in comments else {}
            fields.append(StructField(field.name, data_type, metadata=field.metadata | comment))
        return StructType(fields)
    if isinstance(wanted, ArrayType) and isinstance(stored, ArrayType):
        return ArrayType(_combine(wanted.elementType, stored.elementType, comments, f"{prefix}element."))
    if isinstance(wanted, MapType) and isinstance(stored, MapType):
        return MapType(stored.keyType, _combine(wanted.valueType, stored.valueType, comments, f"{prefix}value."))
    return stored if isinstance(stored, CharType) else wanted


def _replace_char(data_type: DataType) -> DataType:
    """Replace CHAR with STRING, which Spark can cast to. The column's metadata still declares it."""
    from pyspark.sql.types import ArrayType, CharType, MapType, StringType, StructField, StructType

    if isinstance(data_type, StructType):
        return StructType([StructField(one.name, _replace_char(one.dataType), True, one.metadata) for one in data_type])
    if isinstance(data_type, ArrayType):
        return ArrayType(_replace_char(data_type.elementType))
    if isinstance(data_type, MapType):
        return MapType(data_type.keyType, _replace_char(data_type.valueType))
    return StringType() if isinstance(data_type, CharType) else data_type
