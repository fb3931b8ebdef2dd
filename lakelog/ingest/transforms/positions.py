"""Carry the order, metadata and key of Kafka messages through a transform, in the column `POSITION`."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.tabular import BLOCK, LINE, NO_VALUE, SRC, flatten_type
from lakelog.ingest.inputs.unordered import PLACE
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.options import KEY_IDENTIFIES_ROW
from lakelog.ingest.transforms.failures import reject_result
from lakelog.model.mapping import RowMapping, find_references, parse_output_name
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.transform import POSITION, Deliveries, Transform

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType

# The fields of `POSITION` besides the key, by the columns that they preserve.
FIELDS = {SRC: "topic_partition", LINE: "offset", "_timestamp": "timestamp", "_headers": "headers"}


def find_message_key(deliveries: Deliveries, mapping: RowMapping, types: Types) -> dict[str, DataType]:
    """Return the input columns from which a tombstone gets the topic's key. There are none if it deletes no row."""
    records = deliveries.records
    if not isinstance(records, KafkaRecords) or records.decoding.settings.get(KEY_IDENTIFIES_ROW) == "false":
        return {}
    fields = flatten_type("key", types.key)
    known = {fold_name(name): name for name in deliveries.transform.input_types}
    key = mapping.trace_columns(fields)
    for expression in mapping.computed:
        if (name := parse_output_name(expression)) in fields:
            key |= {path[0]: fields[name] for path in find_references(expression) if fold_name(path[0]) in known}
    return {known.get(fold_name(name), name): data_type for name, data_type in key.items()}


def build_position(key: Collection[str]) -> Column:
    """Build the column for decoded messages."""
    fields = [F.col(column).alias(name) for column, name in FIELDS.items()]
    if key:
        fields.append(F.struct(*map(quote_identifier, key)).alias("key"))
    return F.struct(*fields).alias(POSITION)


def build_checks(result: DataFrame, key: Collection[str]) -> dict[str, Column]:
    """Return the columns whose sums `require_intact` takes."""
    if not set(FIELDS.values()) <= set(getattr(result.schema[POSITION].dataType, "names", ())):
        return {"unplaced": F.lit(1), "rekeyed": F.lit(0)}
    is_same = F.lit(True)
    for name, original in _convert_key(result, key, F.col(POSITION)["key"]).items():
        is_same &= F.col(quote_identifier(name)).eqNullSafe(original)
    return {"unplaced": F.col(POSITION)["offset"].isNull().cast("int"), "rekeyed": (~is_same).cast("int")}


def require_intact(transform: Transform, key: Collection[str], counts: Mapping[str, int]) -> None:
    """Raise `InvalidRequest` for rows that have no place among the messages, or that their tombstone would miss."""
    if counts["unplaced"]:
        raise reject_result(
            transform,
            f"returned {format_count(counts['unplaced'], 'row')} without the {POSITION} of a message.",
            f"Leave {POSITION} unchanged, and return only rows that come from messages.",
        )
    if counts["rekeyed"]:
        raise reject_result(
            transform,
            f"changed the key {', '.join(key)} of {format_count(counts['rekeyed'], 'row')}. Tombstones bypass the"
            " function, so they would not delete such rows.",
            "Change the key in select, which also applies to tombstones. If the Kafka topic has none, set the decode"
            f" option {KEY_IDENTIFIES_ROW}=false instead.",
        )


def restore_messages(result: DataFrame, tombstones: DataFrame | None, key: Collection[str]) -> DataFrame:
    """Give the rows the metadata that the function has not set itself, and add the tombstones."""
    restored = {column: F.col(POSITION)[name] for column, name in FIELDS.items() if column not in result.columns}
    rows = result.withColumns({**restored, NO_VALUE: F.lit(False)}).drop(POSITION)
    if tombstones is None:
        return rows
    keys = _convert_key(result, key, F.struct(*map(quote_identifier, key)))
    deletes = tombstones.select(*FIELDS, NO_VALUE, "_tombstone", *[keys[name].alias(name) for name in keys])
    return rows.unionByName(deletes, allowMissingColumns=True)


def sort_messages(rows: DataFrame) -> DataFrame:
    """Put each partition's rows in the order of their offsets. The rows of one message keep their own order."""
    numbered = rows.withColumns({PLACE: F.monotonically_increasing_id(), BLOCK: F.lit(0).cast("bigint")})
    return numbered.repartition(SRC).sortWithinPartitions(SRC, LINE, PLACE).drop(PLACE)


def _convert_key(result: DataFrame, key: Collection[str], original: Column) -> dict[str, Column]:
    """Give the fields of a message's key the spelling and the types that they have in the result."""
    fields = {fold_name(field.name): field for field in result.schema}
    found = {name: fields[fold_name(name)] for name in key if fold_name(name) in fields}
    return {field.name: original[name].try_cast(field.dataType) for name, field in found.items()}
