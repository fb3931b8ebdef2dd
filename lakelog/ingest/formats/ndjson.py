"""Parse NDJSON lines and Python records into request rows. Nothing is rounded, truncated or guessed."""

from __future__ import annotations

import itertools
import uuid
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.ingest.formats import values
from lakelog.ingest.formats.texts import escape_invalid_utf8, is_session_utc
from lakelog.ingest.formats.variant import convert_headers, convert_variant
from lakelog.model.records import RECORD_FIELDS, Types, coalesce_problems, find_timestamp_problem, from_ms
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession

# Advice for a record whose fields are at the top level.
NESTING_HINT = (
    'Nest the fields as {"key": {…}, "value": {…}}, or map them with select. DataFrames, CSV and Parquet may have'
    " flat columns."
)
# The number of Python records sent to Spark at a time.
BATCH_RECORDS = 100_000
# The second field of the object wrapped around a line. It is random, so no input contains it.
END_MARKER = uuid.uuid4().hex


def serialize_records(spark: SparkSession, records: Iterable[Mapping[str, Any]], types: Types) -> DataFrame:
    """Serialize Python records as a DataFrame of NDJSON lines, consuming them in batches."""
    from pyspark.sql import functions as F

    lines, parts = values.serialize_records(records, {"key": types.key, "value": types.value}), []
    while batch := [(line,) for line in itertools.islice(lines, BATCH_RECORDS)]:
        parts.append(frames.create_local_frame(spark, "text STRING", batch).coalesce(1))
    # Build a balanced tree. A chain of unions would nest too deeply.
    while len(parts) > 1:
        parts = [left.unionAll(right) for left, right in zip(parts[::2], parts[1::2])] + parts[len(parts) // 2 * 2 :]  # noqa: B905
    frame = parts[0] if parts else frames.create_local_frame(spark, "text STRING", [])
    return frame.select(F.lit(None).cast("string").alias("src"), F.lit(0).cast("bigint").alias("block"), "text")


def parse_lines(
    lines: DataFrame, types: Types, *, raw: bool = False, ignore_unknown: bool = False, allow_flat: bool = False
) -> DataFrame:
    """Parse lines (``src``, ``block``, ``text``) into request rows, skipping blank lines.

    With ``raw``, keep the text of invalid lines. With ``ignore_unknown``, skip unknown value fields. With
    ``allow_flat``, an object without a ``key`` field is the value of a record whose key is NULL.
    """
    from pyspark.sql import functions as F

    numbered = lines.withColumn("line", F.monotonically_increasing_id()).filter(F.trim("text") != "")
    # Spark's parser stops after the first value. Wrapping the line in an object exposes any trailing text.
    framed = F.try_parse_json(F.concat(F.lit('{"":'), "text", F.lit(f',"{END_MARKER}":0}}')))
    parsed = numbered.select(
        "src", "block", "line", F.monotonically_increasing_id().alias("row_order"), "text", framed.alias("framed")
    )
    halves = F.try_variant_get(F.col("framed"), "$", "map<string,variant>")
    parsed = parsed.withColumn("halves", halves).withColumn(
        "json", F.when(is_single_value(halves), F.try_element_at("halves", F.lit("")))
    )
    fields = F.try_variant_get(F.col("json"), "$", "map<string,variant>")
    if allow_flat:
        nested = F.create_map(F.lit("key"), F.lit(None).cast("variant"), F.lit("value"), F.col("json"))
        fields = F.when(~F.map_contains_key(fields, "key"), nested).otherwise(fields)
    parsed = parsed.withColumn("fields", fields).withColumn("names", F.map_keys("fields"))

    def field(name: str) -> Column:
        return F.try_element_at(F.col("fields"), F.lit(name))

    zoned = not is_session_utc(lines.sparkSession)
    key, key_problem = convert_variant(field("key"), types.key, "key", zoned=zoned)
    value, value_problem = convert_variant(
        field("value"), types.value, "value", zoned=zoned, ignore_unknown=ignore_unknown
    )
    headers, headers_problem = convert_headers(field("headers"))
    stamp, stamp_problem = _parse_scalar(
        field("timestamp"), "bigint", "BIGINT", "timestamp should be milliseconds since 1970, as an integer"
    )
    flag, flag_problem = _parse_scalar(field("tombstone"), "boolean", "BOOLEAN", "tombstone should be true or false")
    part, part_problem = _parse_scalar(field("partition"), "int", "BIGINT", "partition should be an integer")
    expected, expected_problem = _parse_scalar(
        field("expected_offset"), "bigint", "BIGINT", "expected_offset should be an integer"
    )
    unknown = F.array_except(F.col("names"), F.array(*[F.lit(name) for name in RECORD_FIELDS]))
    problem = F.when(~F.is_valid_utf8("text"), "is not UTF-8 text: convert the file to UTF-8")
    problem = problem.when(
        F.col("json").isNull() & F.try_parse_json("text").isNotNull(),
        "has text after its object: NDJSON has one record per line",
    )
    problem = problem.when(F.col("json").isNull(), describe_invalid_json(F.col("text"))).when(
        F.col("fields").isNull(), "is not a JSON object"
    )
    problem = problem.when(
        has_lone_surrogate(F.col("text")),
        "has half of a surrogate pair (\\ud800 to \\udfff), which is not valid Unicode",
    )
    problem = problem.when(
        F.size(unknown) > 0,
        F.concat(
            F.lit("has an unknown field "),
            F.element_at(unknown, 1),
            F.lit(f"; a record has {', '.join(RECORD_FIELDS)}. {NESTING_HINT}"),
        ),
    )
    problem = problem.when(~F.array_contains("names", "key"), "has no key")
    problem = coalesce_problems(
        [problem, key_problem, value_problem, headers_problem, flag_problem, part_problem, expected_problem]
    )
    named_problem = F.coalesce(
        F.concat(F.lit("INVALID_RECORD\t"), problem), find_timestamp_problem(stamp_problem, stamp)
    )
    return parsed.select(
        "src",
        "block",
        "line",
        "row_order",
        part.alias("partition"),
        key.alias("key"),
        value.alias("value"),
        headers.alias("headers"),
        from_ms(stamp).alias("timestamp"),
        F.coalesce(flag, F.lit(False)).alias("tombstone"),
        expected.alias("expected_offset"),
        named_problem.alias("problem"),
        (
            F.when(named_problem.isNotNull(), escape_invalid_utf8(F.col("text"))) if raw else F.lit(None).cast("string")
        ).alias("raw"),
    )


def is_single_value(halves: Column) -> Column:
    """Test whether the wrapped text is exactly one JSON value."""
    from pyspark.sql import functions as F

    return (F.size(halves) == 2) & F.map_contains_key(halves, END_MARKER)


def describe_invalid_json(text: Column) -> Column:
    """Explain why a line is not valid JSON, recognizing byte order marks and duplicate field names."""
    from pyspark.sql import functions as F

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
    return reason.otherwise("is not a line of JSON")


def _find_duplicate(names: Column) -> Column:
    """Return the first duplicate in an array of names."""
    from pyspark.sql import functions as F

    def again(every: Column) -> Column:
        return F.try_element_at(F.filter(every, lambda name, at: F.array_position(every, name) <= at), F.lit(1))

    # Binding the names to a lambda variable evaluates them once instead of once per name.
    return F.get(F.transform(F.array(names), again), 0)


def has_lone_surrogate(text: Column) -> Column:
    """Test for an escaped unpaired surrogate, which Spark's parser would turn into a question mark."""
    from pyspark.sql import functions as F

    # Replace escaped backslashes instead of removing them, or the escapes on both sides would look like a pair.
    escapes = F.regexp_replace(text, r"\\\\", "_")
    alone = F.regexp_replace(escapes, r"(?i)\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}", "").rlike(
        r"(?i)\\ud[89a-f][0-9a-f]{2}"
    )
    return F.lower(text).contains("\\ud") & alone


def _parse_scalar(json: Column, sql_type: str, tag: str, message: str) -> tuple[Column, Column]:
    from pyspark.sql import functions as F

    value, actual_tag = F.try_variant_get(json, "$", sql_type), F.schema_of_variant(json)
    invalid = json.isNotNull() & (actual_tag != "VOID") & ((actual_tag != tag) | value.isNull())
    return value, F.when(invalid, F.lit(message))
