"""Parse NDJSON lines and Python records into request rows. Nothing is rounded, truncated or guessed."""

from __future__ import annotations

import itertools
import uuid
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.ingest.columns import INDEX, build_names_sql, is_struct, list_known_names, list_names
from lakelog.ingest.files.canonical_json import CANONICAL
from lakelog.ingest.files.json_layout import HAS_KEY, UNKNOWN_FIELDS, build_absent_sql, split_objects
from lakelog.ingest.limits import TOO_DEEP, drop_if_too_deep, is_too_deep
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.request import LEADING_ZEROS, PADDED_NUMBERS
from lakelog.ingest.values import leading_zeros
from lakelog.ingest.values import serialization as values
from lakelog.ingest.values.texts import NO_FORMATS, escape_invalid_utf8, parse_text
from lakelog.ingest.values.variant import COLLISION, convert_headers, convert_variant
from lakelog.model.problems import WRONG_FIELDS_PREFIX
from lakelog.model.records import RECORD_FIELDS, Types, coalesce_problems, find_timestamp_problem, from_ms
from lakelog.model.spark_functions import F
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession

ORIENT_HINT = "has whole columns instead of one row: in pandas, write it with to_json(orient='records')"
SYNTAX_HINTS = {
    r'(":|[,\[])\s*(NaN|-?Infinity)\s*[,}\]]': "NaN and Infinity need quotes, and a missing value is null",
    r",\s*[}\]]+\s*\z|\A\s*(//|#)": "trailing commas and comments are not allowed",
}
# The number of Python records sent to Spark at a time.
BATCH_RECORDS = 100_000
# The second field of the object wrapped around a line. It is random, so no input contains it.
END_MARKER = uuid.uuid4().hex


def serialize_records(spark: SparkSession, records: Iterable[Mapping[str, Any]], types: Types) -> DataFrame:
    """Serialize Python records as a DataFrame of NDJSON lines, consuming them in batches."""
    lines = values.serialize_records(records, {"key": types.key, "value": types.value})
    parts = []
    while batch := [(line,) for line in itertools.islice(lines, BATCH_RECORDS)]:
        parts.append(frames.create_local_frame(spark, "text STRING", batch).coalesce(1))
    # Build a balanced tree. A chain of unions would nest too deeply.
    while len(parts) > 1:
        parts = [left.unionAll(right) for left, right in zip(parts[::2], parts[1::2])] + parts[len(parts) // 2 * 2 :]  # noqa: B905
    frame = parts[0] if parts else frames.create_local_frame(spark, "text STRING", [])
    return frame.select(F.lit(None).cast("string").alias("src"), F.lit(0).cast("bigint").alias("block"), "text")


def parse_lines(
    lines: DataFrame,
    types: Types,
    *,
    raw: bool = False,
    ignore_unknown: bool = False,
    mapped: bool = False,
    formats: ValueFormats = NO_FORMATS,
    partial: bool = False,
    keep_text: bool = False,
) -> DataFrame:
    """Parse lines (``src``, ``block``, ``text``) into request rows, skipping blank lines.

    With ``raw``, keep the text of invalid lines. With ``ignore_unknown``, skip unknown value fields. ``mapped``
    and ``partial`` are as in `split_objects`. With ``keep_text``, the rows keep their line as ``text``. Lines that were
    filtered bring their original number as ``line``. Lines that `canonical_json` has converted have no text.
    """
    numbered = lines if "line" in lines.columns else lines.withColumn("line", F.monotonically_increasing_id())
    converted = [CANONICAL] if CANONICAL in lines.columns else []
    is_converted = F.col(CANONICAL).isNotNull() if converted else F.lit(False)
    numbered = numbered.filter(is_converted | (F.trim("text") != ""))
    parsed = numbered.select(
        "src",
        "block",
        "line",
        F.monotonically_increasing_id().alias("row_order"),
        "text",
        parse_framed("text").alias("framed"),
        *converted,
    )
    halves = F.try_variant_get(F.col("framed"), "$", "map<string,variant>")
    parsed = parsed.withColumn("halves", halves).withColumn(
        "json", F.when(is_single_value(halves), F.try_element_at("halves", F.lit("")))
    )
    parsed = split_objects(parsed, types, mapped=mapped, partial=partial)

    def field(name: str) -> Column:
        return F.expr(f"fields[if(flat, {'string(NULL)' if mapped else repr(f'_{name}')}, '{name}')]")

    def convert(side: str, *, lenient: bool) -> tuple[Column, Column]:
        data_type = getattr(types, side)
        return convert_variant(
            F.col(f"{side}_json"),
            data_type,
            side,
            document=F.col("text"),
            fields=F.col(f"{side}_fields") if is_struct(data_type) else None,
            formats=formats,
            ignore_unknown=lenient,
        )

    key, key_problem = convert("key", lenient=False)
    value, value_problem = convert("value", lenient=ignore_unknown)
    headers, headers_problem = convert_headers(field("headers"))
    stamp, stamp_problem = _parse_scalar(
        field("timestamp"), "bigint", "BIGINT", "timestamp should be milliseconds since 1970, as an integer"
    )
    flag, flag_problem = _parse_scalar(field("tombstone"), "boolean", "BOOLEAN", "tombstone should be true or false")
    part, part_problem = _parse_scalar(field("partition"), "int", "BIGINT", "partition should be an integer")
    expected, expected_problem = _parse_scalar(
        field("expected_offset"), "bigint", "BIGINT", "expected_offset should be an integer"
    )
    timestamp = from_ms(stamp)
    if not mapped:
        # Spark and DuckDB write a _timestamp column as text.
        written = parse_text(F.expr("try_variant_get(fields['_timestamp'], '$', 'string')"), "timestamp", formats)
        parsed = parsed.withColumn("written", F.when(stamp_problem.isNotNull(), written))
        timestamp = F.coalesce("written", timestamp)
        stamp_problem = F.when(F.isnull("written"), stamp_problem)
    if not mapped and is_struct(types.value):
        # A delete whose value columns are all null has no value.
        is_empty = F.expr("forall(map_values(value_fields), item -> is_variant_null(item))")
        value = F.when(F.col("flat") & flag.eqNullSafe(True) & is_empty, None).otherwise(value)
    problem = F.when(~F.is_valid_utf8("text"), "is not UTF-8 text: convert the file to UTF-8")
    problem = problem.when(
        has_lone_surrogate(F.col("text")),
        "has half of a surrogate pair (\\ud800 to \\udfff), which is not valid Unicode",
    )
    problem = problem.when(F.col("json").isNull() & is_too_deep("text"), TOO_DEEP)
    problem = problem.when(
        F.col("json").isNull() & F.try_parse_json("text").isNotNull(),
        "has text after its object: NDJSON has one record per line",
    )
    problem = problem.when(F.col("json").isNull(), describe_invalid_json(F.col("text"))).when(
        F.col("object").isNull(), "is not a JSON object"
    )
    problem = problem.otherwise(_find_layout_problem(types, mapped=mapped, ignore_unknown=ignore_unknown))
    problem = coalesce_problems(
        [problem, key_problem, value_problem, headers_problem, flag_problem, part_problem, expected_problem]
    )
    named_problem = F.coalesce(
        F.concat(F.lit("INVALID_RECORD\t"), problem), find_timestamp_problem(stamp_problem, stamp)
    )
    original = F.when(named_problem.isNotNull(), escape_invalid_utf8(F.col("text"))) if raw else None
    columns = {
        "partition": part,
        "key": key,
        "value": value,
        "headers": headers,
        "timestamp": timestamp,
        "tombstone": F.coalesce(flag, F.lit(False)),
        "expected_offset": expected,
        "problem": named_problem,
        "raw": F.lit(None).cast("string") if original is None else original,
        "absent": F.expr(build_absent_sql(types)),
    }
    if converted:
        known = _read_converted()
        columns = {name: F.when(is_converted, known.get(name)).otherwise(column) for name, column in columns.items()}
    records = parsed.select(
        "src",
        "block",
        "line",
        "row_order",
        *[column.alias(name) for name, column in columns.items()],
        leading_zeros.mark_json(F.col("text"), types).alias(LEADING_ZEROS),
        leading_zeros.list_in_json(F.col("text"), types).alias(PADDED_NUMBERS),
        *(["text"] if keep_text else []),
    )
    return frames.hide_lineage(records, "key", "value")


def _read_converted() -> dict[str, Column]:
    """Return the request's columns for a line that `canonical_json` has converted. The others are NULL."""
    record = F.col(CANONICAL)
    return {
        **{name: record[name] for name in ("partition", "key", "value")},
        "timestamp": F.timestamp_millis(record["timestamp"]),
        "tombstone": F.coalesce(record["tombstone"], F.lit(False)),
        "absent": F.coalesce(F.split(record["absent"], ","), F.expr(build_names_sql(()))),
    }


def _find_layout_problem(types: Types, *, mapped: bool, ignore_unknown: bool) -> Column:
    """Report an object that is neither a key/value record nor a row of the topic's flat columns."""

    def report_first(names: str, advice: str) -> Column:
        return F.concat(F.lit(f"{WRONG_FIELDS_PREFIX}has an unknown field "), F.expr(f"get({names}, 0)"), F.lit(advice))

    key_names = list_names("key", types.key)
    advice = f"; a record has {', '.join(RECORD_FIELDS)}"
    if is_struct(types.key) and not mapped:
        advice += f", or else flat columns that include {', '.join(key_names)}"
    no_key = F.expr(f"if({HAS_KEY}, NULL, '{WRONG_FIELDS_PREFIX}has no key')")
    problem = F.when(F.col("fields").isNull(), COLLISION)
    problem = problem.when(~F.col("flat"), F.coalesce(report_first(UNKNOWN_FIELDS, advice), no_key))
    if mapped:
        return problem
    if is_struct(types.key):
        first_row = F.try_variant_get(F.col("fields")[key_names[0]], "$.0", "variant")
        problem = problem.when(first_row.isNotNull(), ORIENT_HINT)
    else:
        problem = problem.when(~F.expr(HAS_KEY), f"{WRONG_FIELDS_PREFIX}has no key")
    if len(key_names) > 1:
        # Reading a misspelled key column as NULL would merge distinct rows.
        missing = F.expr(f"get(array_except({build_names_sql(key_names)}, map_keys(fields)), 0)")
        message = F.concat(
            F.lit(f"{WRONG_FIELDS_PREFIX}has no field "), missing, F.lit(", which the key requires, even if it is null")
        )
        problem = problem.when(missing.isNotNull(), message)
    if is_struct(types.value):
        return problem
    known = list_known_names(types, flat=True)
    unknown = f"filter(array_except(map_keys(fields), {build_names_sql(known)}), name -> name NOT RLIKE r'{INDEX}')"
    # Ignoring a misspelled value would turn the row into a delete.
    is_checked = F.col("value_json").isNull() if ignore_unknown else F.lit(True)
    return problem.when(is_checked, report_first(unknown, f"; the columns are {', '.join(known)}"))


def parse_framed(name: str) -> Column:
    """Parse a column of JSON inside an object. That exposes trailing text, as Spark stops after the first value."""
    return F.try_parse_json(F.concat(F.lit('{"":'), drop_if_too_deep(name), F.lit(f',"{END_MARKER}":0}}')))


def is_single_value(halves: Column) -> Column:
    """Test whether the wrapped text is exactly one JSON value."""
    return (F.size(halves) == 2) & F.map_contains_key(halves, END_MARKER)


def describe_invalid_json(text: Column) -> Column:
    """Explain why a line is not valid JSON, recognizing byte order marks and duplicate field names."""
    reason = F.when(
        text.startswith("\ufeff"),
        "begins with a byte order mark: save the file as UTF-8 without it",
    )
    for where, json in (
        ("", text),
        (" in its key", F.get_json_object(text, "$.key")),
        (" in its value", F.get_json_object(text, "$.value")),
    ):
        duplicate = _find_duplicate(F.json_object_keys(json))
        reason = reason.when(duplicate.isNotNull(), F.concat(F.lit("names "), duplicate, F.lit(f" twice{where}")))
    for pattern, cause in SYNTAX_HINTS.items():
        reason = reason.when(text.rlike(pattern), f"is not a line of JSON: {cause}")
    return reason.otherwise("is not a line of JSON")


def _find_duplicate(names: Column) -> Column:
    def again(every: Column) -> Column:
        return F.try_element_at(F.filter(every, lambda name, at: F.array_position(every, name) <= at), F.lit(1))

    # Binding the names to a lambda variable evaluates them once instead of once per name.
    return F.get(F.transform(F.array(names), again), 0)


def has_lone_surrogate(text: Column) -> Column:
    """Test for an escaped unpaired surrogate, which Spark turns into a question mark, or from 4.3 on rejects."""
    # Replace escaped backslashes instead of removing them, or the escapes on both sides would look like a pair.
    escapes = F.regexp_replace(text, r"\\\\", "_")
    alone = F.regexp_replace(escapes, r"(?i)\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}", "").rlike(
        r"(?i)\\ud[89a-f][0-9a-f]{2}"
    )
    return F.lower(text).contains("\\ud") & alone


def _parse_scalar(json: Column, sql_type: str, tag: str, message: str) -> tuple[Column, Column]:
    value = F.try_variant_get(json, "$", sql_type)
    actual_tag = F.schema_of_variant(json)
    invalid = json.isNotNull() & (actual_tag != "VOID") & ((actual_tag != tag) | value.isNull())
    return value, F.when(invalid, F.lit(message))
