"""Present any input as flat columns, the form that mapping expressions read."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.ingest.columns import fold_name, is_flat, is_struct
from lakelog.ingest.inputs import nested
from lakelog.ingest.inputs.drift import drop_untyped, respell_fields
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.tabular import (
    EXTRA,
    INTERNAL,
    NO_VALUE,
    TabularInput,
    flatten_type,
    flatten_types,
    get_column,
)
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.request import RecordSource
from lakelog.ingest.values.conversion import build_unknown_column_error
from lakelog.model.mapping import RowMapping, find_references, parse_lift
from lakelog.model.names import quote_identifier
from lakelog.model.records import FLAT_FIELDS, KAFKA_FIELDS, RECORD_FIELDS, Types
from lakelog.model.spark_functions import F
from lakelog.model.widening import add_fields, build_struct
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType


def infer_input(source: RecordSource, mapping: RowMapping, types: Types) -> Types:
    """Infer the types of the JSON or messages that a mapping reads, in one Spark job."""
    key_types = mapping.trace_columns(flatten_type("key", types.key))
    value_types = mapping.trace_columns(flatten_type("value", types.value))
    return _mark_mapped(source, mapping).infer_types(Types(build_struct(key_types), build_struct(value_types)))


def _mark_mapped(source: RecordSource, mapping: RowMapping) -> RecordSource:
    if isinstance(source, KafkaRecords):
        return replace(source, mapped=True, referenced=find_references(*mapping.expressions))
    if not isinstance(source, JsonLines):
        return source
    # The fields of ``data.*`` that the topic does not have yet need types that later batches fit too.
    named = [item for item in mapping.computed if (parse_lift(item) or ((), ""))[1] is not None]
    return replace(source, mapped=True, exact={path[-1].lower() for path in find_references(*named)})


def decode_records(
    source: RecordSource, mapping: RowMapping, types: Types, seen: Types, *, raw: bool, ignore_unknown: bool
) -> TabularInput:
    """Parse JSON or messages with their own fields, which `infer_input` found, instead of the topic's.

    A field that reaches the topic unchanged is parsed as the topic's type. Fields that are not needed are skipped.
    """
    from pyspark.sql.types import NullType, StringType, StructType, VariantType

    source = _mark_mapped(source, mapping)
    declared = mapping.trace_columns(flatten_type("value", types.value))
    declared |= mapping.trace_columns(flatten_type("key", types.key))
    lifted = nested.trace_paths(mapping, flatten_types(types))
    referenced = {path[0].lower() for path in find_references(*mapping.expressions)}
    excluded = mapping.excluded - set(FLAT_FIELDS)

    spellings = {fold_name(name): name for name in declared}

    def is_needed(name: str) -> bool:
        if name in FLAT_FIELDS or name.lower() in referenced:
            return name.lower() not in excluded
        return mapping.keeps_all_columns and (fold_name(name) in spellings or not ignore_unknown)

    def choose_field_type(name: str, seen: DataType) -> DataType:
        if fold_name(name) in spellings:
            return add_fields(declared[spellings[fold_name(name)]], seen)
        # An object without fields gets a stand-in, which must not pass through * to the topic.
        is_passed = mapping.keeps_all_columns and not getattr(seen, "fields", None)
        return seen if is_passed else nested.fit_type(seen, (fold_name(name),), lifted)

    def choose_type(side: str, seen: DataType) -> DataType:
        if side in declared and not isinstance(getattr(types, side), StructType):
            return drop_untyped(add_fields(declared[side], seen)) or declared[side]
        if not isinstance(seen, StructType):
            return drop_untyped(seen) or StringType()
        if isinstance(source, JsonLines):
            # Expressions ignore case, but not spaces, so a name with spaces has to stay.
            lower_names = {name.lower() for name in seen.names}
            seen = respell_fields(seen, [name for name in declared if name.lower() in lower_names])
        fields = {
            name: choose_field_type(name, data_type)
            for name, data_type in flatten_type(side, seen).items()
            if side == "key" or is_needed(name)
        }
        # A struct needs a field even if none is read.
        return drop_untyped(build_struct(fields)) or build_struct({f"{INTERNAL}unused": StringType()})

    parsed = Types(choose_type("key", seen.key), choose_type("value", seen.value))
    paths = nested.list_read_paths(mapping)
    objects = {}
    if mapping.partial and _is_plain_json(source) and isinstance(parsed.value, StructType):
        # Only a VARIANT tells a nested field that is absent from one that is null.
        fields = flatten_type("value", parsed.value)
        roots = {path[0] for path in paths}
        objects = {name: fields[name] for name in fields if name.lower() in roots and is_struct(fields[name])}
        parsed = Types(parsed.key, build_struct(fields | dict.fromkeys(objects, VariantType())))
    request = source.request(parsed, raw=raw, ignore_unknown=True)
    if not isinstance(source, JsonLines):
        # A change event has every column of its table, so one that it lacks was renamed or dropped.
        keeps_all = mapping.keeps_all_columns and excluded.isdisjoint(map(str.lower, declared))
        request = replace(request, all_columns_expected=request.changes is not None and keeps_all)
    names = {name: INTERNAL + name for name in ("src", "block", "line", "row_order", "problem", "raw")}
    names |= {name: name if name in ("key", "value") else f"_{name}" for name in RECORD_FIELDS}
    rows = request.rows.toDF(*[names.get(name, EXTRA + name) for name in request.rows.columns])
    rows = rows.withColumn(NO_VALUE, rows["value"].isNull())
    if isinstance(seen.value, StructType) and isinstance(parsed.value, StructType):
        # EXCEPT has to resolve the fields that it drops, although they were not parsed.
        for name in seen.value.names:
            if name.lower() in excluded:
                rows = rows.withColumn("value", F.col("value").withField(quote_identifier(name), F.lit(None)))
    absent = [side for side in ("key", "value") if isinstance(getattr(seen, side), NullType) and side not in declared]
    table = TabularInput(replace(request, rows=rows.drop(*absent)), flat=False)
    return nested.track_absence(table, objects, paths) if objects else table


def _is_plain_json(source: RecordSource) -> bool:
    return isinstance(source, JsonLines) or (
        isinstance(source, KafkaRecords) and source.decoding.forms.get("value") == "json"
    )


def has_flat_columns(rows: DataFrame, types: Types, *, mapped: bool) -> bool:
    """Return whether an append reads a DataFrame as flat columns, whose metadata starts with an underscore."""
    structs = [field.name for field in rows.schema if is_struct(field.dataType)]
    flat = is_flat(rows.columns, structs, types)
    if not mapped:
        return flat
    # A mapping reads other columns beside record fields, so only a declared field makes key an ordinary column.
    declares_key = is_struct(types.key) and "key" in flatten_types(types)
    return "key" not in rows.columns or (flat and declares_key and "value" not in structs)


def flatten_records(table: TabularInput, mapping: RowMapping, types: Types) -> tuple[TabularInput, set[str]]:
    """Turn ``key`` and ``value`` structs into columns, and give record metadata its flat names (``_timestamp``).

    Returns:
        The table, and the columns that expressions may read but that are not data, such as Kafka's ``offset``.
    """
    if table.flat:
        return table, set()
    columns = table.columns
    targets = flatten_types(types)
    if "key" in columns and has_flat_columns(table.rows, types, mapped=True):
        return replace(table, flat=True), set()
    if not mapping.select and "key" in columns and is_struct(key := columns["key"]):
        known = list(flatten_type("key", types.key))
        spellings = set(map(fold_name, known))
        if unknown := [
            name for name in key.names if fold_name(name) not in spellings and not name.startswith(INTERNAL)
        ]:
            raise build_unknown_column_error(unknown, known, "key.")
    has_fields = "value" in columns and is_struct(columns["value"])
    metadata = {name for name in columns if f"_{name}" in FLAT_FIELDS and (has_fields or name not in targets)}
    copies = {f"_{name}": F.col(name) for name in metadata}
    if {"topic", "offset", "value"} <= set(columns):
        copies[NO_VALUE] = F.col("value").isNull()
    auxiliary = metadata | (set(KAFKA_FIELDS) & set(columns))
    rows = frames.set_columns(table.rows, copies).drop(*(auxiliary & set(targets) if has_fields else ()))
    text = table.text | {f"_{name}" for name in metadata & table.text}
    fields = flatten_type("value", columns["value"]) if has_fields else {}
    return expand_structs(table.with_rows(rows, flat=True, text=text), ("key", "value")), auxiliary - set(fields)


def expand_structs(table: TabularInput, sides: tuple[str, ...]) -> TabularInput:
    """Replace the named struct columns with their fields. A key field wins over a value field of the same name."""
    structs = {name: kind for name, kind in table.columns.items() if name in sides and is_struct(kind)}
    if not structs:
        return table
    columns = {name: F.col(quote_identifier(name)) for name in table.rows.columns if name not in structs}
    if "value" in structs:
        columns[NO_VALUE] = F.col("value").isNull() | get_column(table.rows, NO_VALUE, "boolean")
        columns |= {name: F.col("value")[name] for name in structs["value"].names}
    if "key" in structs:
        for name in structs["key"].names:
            field = F.col("key")[name]
            columns[name] = F.coalesce(field, columns[name]) if name in columns else field
    return table.with_rows(table.rows.select(*[column.alias(name) for name, column in columns.items()]))
