"""Find the key, the value and the metadata of JSON objects, which are key/value records or rows of flat columns."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.ingest.columns import (
    INDEX,
    RECORD_METADATA,
    build_match_sql,
    build_names_sql,
    is_struct,
    list_flat_markers,
    list_known_names,
    list_names,
)
from lakelog.ingest.values.variant import OBJECT
from lakelog.model.records import FLAT_FIELDS, RECORD_FIELDS, Types

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

SIDES = ("key", "value")
HAS_KEY = "fields['key'] IS NOT NULL"
UNKNOWN_FIELDS = f"array_except(map_keys(fields), {build_names_sql(RECORD_FIELDS)})"


def classify_objects(rows: DataFrame, types: Types | None) -> DataFrame:
    """Add ``object`` (the ``json`` column as a map), ``fields`` (the same under declared names) and ``flat``.

    ``types`` is None for the input of a mapping, whose columns are not known.
    """
    rows = rows.selectExpr("*", f"{_as_object('json')} AS object")
    known = [*RECORD_FIELDS, *list_known_names(types, flat=True)] if types else None
    rows = rows.selectExpr("*", f"{build_match_sql('object', known) if known else 'object'} AS fields")
    return rows.selectExpr("*", f"fields IS NOT NULL AND ({_build_flat_sql(types)}) AS flat")


def _as_object(json: str) -> str:
    return f"try_variant_get({json}, '$', '{OBJECT}')"


def _build_flat_sql(types: Types | None) -> str:
    """Build the counterpart of `columns.is_flat` for one object."""
    plain_key, plain_value = (_as_object(f"fields['{side}']") + " IS NULL" for side in SIDES)
    has_unknown = f"size({UNKNOWN_FIELDS}) > 0"
    if types is None:
        return f"NOT ({HAS_KEY}) OR {has_unknown} AND {plain_key} AND {plain_value}"
    if is_struct(types.key):
        has_key_column = f"arrays_overlap(map_keys(fields), {build_names_sql(list_names('key', types.key))})"
        return f"{has_key_column} AND {plain_key} AND (NOT is_variant_null(fields['key']) OR {has_unknown})"
    if is_struct(types.value):
        has_column = f"arrays_overlap(map_keys(fields), {build_names_sql(list_flat_markers(types))})"
        is_delete = f"is_variant_null(fields['value']) AND NOT ({has_unknown})"
        return f"{has_column} AND {plain_value} AND NOT ({is_delete})"
    has_flat, has_record = (
        f"arrays_overlap(map_keys(fields), {build_names_sql(names)})" for names in (FLAT_FIELDS, RECORD_METADATA)
    )
    return f"{has_flat} AND NOT {has_record}"


def split_objects(rows: DataFrame, types: Types, *, mapped: bool, partial: bool) -> DataFrame:
    """Classify objects, and add ``key_json`` and ``value_json``, and for structs ``key_fields`` and ``value_fields``.

    With ``mapped``, a flat object is the value of a record without a key. With ``partial``, a record that has no
    value and no tombstone flag gets an empty one.
    """
    key_names = list_names("key", types.key)
    is_value = (
        f"array_contains({build_names_sql(list_names('value', types.value))}, name) OR NOT"
        f" (array_contains({build_names_sql([*key_names, *FLAT_FIELDS])}, name) OR name RLIKE r'{INDEX}')"
    )
    is_key = f"array_contains({build_names_sql(key_names)}, name)"
    columns = []
    matched = []
    for side, belongs in zip(SIDES, (is_key, is_value), strict=True):
        data_type = getattr(types, side)
        nested = f"fields['{side}']"
        if mapped:
            flat_json, flat_fields = ("NULL", "NULL") if side == "key" else ("json", "fields")
        else:
            flat_json = "json" if is_struct(data_type) else nested
            flat_fields = f"map_filter(fields, (name, item) -> {belongs})"
        if partial and side == "value" and is_struct(data_type):
            is_delete = "try_variant_get(fields['tombstone'], '$', 'boolean')"
            nested = f"coalesce({nested}, if({is_delete}, NULL, parse_json('{{}}')))"
        columns.append(f"if(flat, {flat_json}, {nested}) AS {side}_json")
        if is_struct(data_type):
            columns.append(f"if(flat, {flat_fields}, {_as_object(nested)}) AS {side}_object")
            matched.append(f"{build_match_sql(f'{side}_object', data_type.names)} AS {side}_fields")
    rows = classify_objects(rows, None if mapped else types).selectExpr("*", *columns)
    return rows.selectExpr("*", *matched) if matched else rows


def build_absent_sql(types: Types) -> str:
    """Build the ``absent`` column of a request over the result of `split_objects`."""
    names = build_names_sql(list_names("value", types.value))
    rest = f"array_except({names}, map_keys(value_fields))" if is_struct(types.value) else build_names_sql(())
    return f"if(value_json IS NULL, {names}, {rest})"
