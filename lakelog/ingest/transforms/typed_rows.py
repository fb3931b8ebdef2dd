"""Read the input of a transform in its ``input_types``, and set apart the rows that must not reach the function."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.ingest.columns import fold_name, match_aliases, match_names
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.inputs.mapping import apply_mapping
from lakelog.ingest.inputs.opening import FileOptions, list_paths, open_input
from lakelog.ingest.inputs.tabular import (
    ABSENT,
    BLOCK,
    CORRUPT,
    EXTRA,
    LINE,
    NO_VALUE,
    PROBLEM,
    RAW,
    REST,
    SRC,
    TabularInput,
    get_column,
)
from lakelog.ingest.request import DOUBTFUL_TEXT, Request
from lakelog.ingest.staging.groups import count_warnings
from lakelog.ingest.staging.invalid_records import read_line_numbers
from lakelog.ingest.transforms.delete_markers import may_have_markers
from lakelog.ingest.values import leading_zeros
from lakelog.ingest.values.conversion import convert_column
from lakelog.ingest.values.texts import is_parsed, parse_text
from lakelog.ingest.values.times import EPOCH_SCALES
from lakelog.model import derived
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import AMBIGUOUS_TEXT, ZERO_PADDED
from lakelog.model.mapping import RowMapping
from lakelog.model.names import quote_identifier
from lakelog.model.problems import MISMATCH_PREFIX
from lakelog.model.records import FLAT_FIELDS, HEADERS, Types
from lakelog.model.spark_functions import F
from lakelog.model.time_zones import SESSION_TIME_ZONE
from lakelog.model.transform import INPUT_TYPES, UNTRANSFORMED, Deliveries
from lakelog.model.widening import build_struct
from lakelog.storage import frames, session_conf
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row, SparkSession
    from pyspark.sql.types import DataType

ALL_COLUMNS = RowMapping(select=("*",))


@dataclass(frozen=True)
class TypedRows:
    """The input of a transform.

    Attributes:
        table: All rows, with their internal columns.
        valid: The rows that the function gets.
        columns: The columns that it gets.
        sizes: The number of those rows in each ``src`` that has any, in order. It is 0 if they were not counted.
        invalid: The place and the problem of each row that could not be parsed, if there are any.
        tombstones: The tombstones of Kafka messages, if there are any.
    """

    table: TabularInput
    valid: DataFrame
    columns: Sequence[str]
    sizes: Mapping[str, int]
    invalid: DataFrame | None = None
    tombstones: DataFrame | None = None


def read_typed_rows(
    spark: SparkSession, deliveries: Deliveries, options: FileOptions, key: Mapping[str, DataType], limit: int
) -> TypedRows:
    """Open, decode and convert the input. ``key`` has the columns that the key of a message fills.

    Cost: one Spark job, whose rows are kept, and another for JSON and messages. None for one version of a table.
    """
    from pyspark.sql.types import StringType

    types = {
        name: frames.parse_type(spark, text, what=f"{INPUT_TYPES}.{name}")
        for name, text in deliveries.transform.input_types.items()
    }
    local_times = _find_local_times(spark, deliveries, options, types)
    decoded = types | dict.fromkeys(local_times, StringType())
    sides = Types(
        build_struct({name: types.get(name, key[name]) for name in key}),
        build_struct({name: decoded[name] for name in types if name not in key}),
    )
    opened = deliveries.records
    if hasattr(opened, "sparkSession"):
        opened = TabularInput(Request(opened), flat=True)
        opened = opened.rename(match_aliases(opened.columns, options.aliases))
        if deliveries.name is not None and not types:
            # Counting the deletes would otherwise plan and scan the version a second time.
            is_read_twice = may_have_markers(opened.rows, options.mapping.delete_when)
            valid = frames.checkpoint_lazily(opened.rows) if is_read_twice else opened.rows
            return TypedRows(opened, valid, list(opened.columns), {deliveries.name: 0})
    elif not isinstance(opened, TabularInput):
        opened = open_input(spark, opened, replace(options, mapping=RowMapping()), sides, limit)
    is_decoded = not isinstance(opened, TabularInput)
    if is_decoded:
        table = apply_mapping(opened, ALL_COLUMNS, sides, raw=True, ignore_unknown=False)
        table = _convert_columns(table, local_times, local_times)
    else:
        table = _convert_columns(opened, types, local_times)
    rows = table.rows
    if is_decoded and deliveries.as_tombstones and key:
        rows = rows.withColumn(NO_VALUE, F.lit(True))
    elif is_decoded and not table.origin.offsets:
        rows = rows.withColumn("_tombstone", F.expr(f"(_tombstone OR {NO_VALUE}) IS TRUE")).drop(NO_VALUE)
    if deliveries.max_rows is not None:
        rows = rows.limit(deliveries.max_rows)
    return _divide_rows(table.with_rows(frames.checkpoint_lazily(rows)), types, is_decoded=is_decoded)


def _find_local_times(
    spark: SparkSession, deliveries: Deliveries, options: FileOptions, types: Mapping[str, DataType]
) -> dict[str, DataType]:
    """Return the columns of files in which a time without a zone is in the session's zone, as for Spark's readers.

    If it were taken for UTC, the function's ``to_date`` and ``hour`` would differ from the text.
    """
    instants = {name: kind for name, kind in types.items() if kind.simpleString() == "timestamp"}
    has_epochs = not EPOCH_SCALES.keys().isdisjoint(options.formats.list_patterns("timestamp_format"))
    if not instants or has_epochs or not list_paths(deliveries.records):
        return {}
    return {} if session_conf.read(spark, SESSION_TIME_ZONE) in ("UTC", "Etc/UTC") else instants


def _convert_columns(table: TabularInput, types: Mapping[str, DataType], local_times: Collection[str]) -> TabularInput:
    """Give the columns their stored spelling and types. A column that a file lacks stays absent."""
    table = table.rename(match_names(table.columns, types))
    columns = table.columns
    converted = {}
    problems = [get_column(table.rows, CORRUPT, "string")]
    for name in filter(columns.__contains__, types):
        column = F.col(quote_identifier(name))
        is_text = name in table.text
        if is_text and is_parsed(types[name].simpleString()):
            column = F.when(column != "", column)
        converted[name], problem = convert_column(
            column, columns[name], types[name], name, text=is_text, formats=table.origin.formats
        )
        if name in local_times and columns[name].typeName() == "string":
            local = parse_text(column, "timestamp_ntz", table.origin.formats)
            converted[name] = F.coalesce(local.cast(types[name]), converted[name])
        problems += [] if problem is None else [problem]
    if not converted:
        return table
    original = F.coalesce(get_column(table.rows, RAW, "string"), F.to_json(F.struct(*map(quote_identifier, columns))))
    rows = table.rows.withColumn(CORRUPT, F.coalesce(*problems))
    is_invalid = F.coalesce(get_column(rows, PROBLEM, "string"), F.col(CORRUPT)).isNotNull()
    rows = rows.withColumns({RAW: F.when(is_invalid, original), **converted})
    return table.with_rows(rows, text=table.text - converted.keys())


def _divide_rows(table: TabularInput, types: Mapping[str, DataType], *, is_decoded: bool) -> TypedRows:
    """Count the rows of each kind, and collect the warnings that single rows carry."""
    rows = table.rows
    is_invalid = F.coalesce(get_column(rows, PROBLEM, "string"), get_column(rows, CORRUPT, "string")).isNotNull()
    is_tombstone = ~is_invalid & get_column(rows, NO_VALUE, "boolean").eqNullSafe(True)
    is_valid = ~is_invalid & ~is_tombstone
    # Decoding adds all metadata columns. The function gets only those that the records themselves have.
    added = FLAT_FIELDS if is_decoded else ()
    uses = {name: F.col(name).isNotNull() & F.lit(not table.origin.offsets) for name in added}
    if is_decoded:
        uses["_tombstone"] = F.col("_tombstone")
    notes = [F.col(name).alias(name.removeprefix(EXTRA)) for name in rows.columns if name.startswith(f"{EXTRA}warning")]
    # Producers of messages omit optional fields, and a batch may be a single message.
    expected = list(types) if is_decoded and not table.origin.offsets and ABSENT in rows.columns else []
    is_upsert = is_valid & ~get_column(rows, "_tombstone", "boolean")
    absences = [F.bool_and(F.when(is_upsert, F.array_contains(ABSENT, name))) for name in expected]
    summary = rows.groupBy(F.col(SRC).alias("src"), *notes).agg(
        F.count("*").alias("all"),
        F.count_if(is_valid).alias("valid"),
        F.count_if(is_invalid).alias("invalid"),
        F.count_if(is_tombstone).alias("tombstones"),
        F.array(*absences).cast("array<boolean>").alias("absences"),
        *[F.count_if(is_valid & is_used).alias(name) for name, is_used in uses.items()],
    )
    with plan_once(rows.sparkSession):
        groups = summary.collect()
    frames.seal_checkpoint(rows)
    table.origin.require_unchanged()

    def occurs(name: str) -> bool:
        return any(group[name] for group in groups)

    sizes = Counter[str]()
    for group in groups:
        sizes[group["src"]] += group["valid"]
    columns = [name for name in table.columns if name not in added or occurs(name)]
    valid = rows.filter(is_valid)
    if is_decoded or not occurs("valid"):
        # JSON has no order of columns, and an empty file may have no columns at all.
        missing = {name: F.lit(None).cast(types[name]) for name in types if name not in columns}
        valid = frames.set_columns(valid, missing)
        columns = list(dict.fromkeys([*types, *columns]))
    warnings = {**table.origin.warnings, **count_warnings(summary, groups), **_list_absences(expected, groups)}
    doubts = _list_doubtful_texts(groups)
    warnings = {sentence: count for sentence, count in warnings.items() if sentence not in doubts}
    hazards = (*table.origin.hazards, *_list_lost_zeros(types, warnings), *doubts)
    return TypedRows(
        replace(table, origin=replace(table.origin, warnings=warnings, hazards=hazards)),
        valid,
        columns,
        sizes={source: size for source, size in sorted(sizes.items()) if size},
        invalid=_select_problems(rows.filter(is_invalid), table.origin, list(sizes)) if occurs("invalid") else None,
        tombstones=rows.filter(is_tombstone) if occurs("tombstones") else None,
    )


def _list_absences(expected: Sequence[str], groups: Sequence[Row]) -> dict[str, int]:
    """Warn of the first JSON file that lacks each field. The sender may have renamed it."""
    first_files: dict[str, list[str]] = {}
    for index, name in enumerate(expected):
        lacking = {group["src"] for group in groups if group["absences"][index]}
        lacking -= {group["src"] for group in groups if group["absences"][index] is False}
        if lacking:
            first_files.setdefault(format_file_path(min(lacking)), []).append(name)
    return {
        f"{file} has no field {', '.join(names)}, so the transform got NULL.": 0 for file, names in first_files.items()
    }


def _list_doubtful_texts(groups: Sequence[Row]) -> list[Hazard]:
    """Make a hazard of each text that an option would read otherwise. What the function makes of it is unknown."""
    files: dict[str, str] = {}
    for group in sorted(groups, key=lambda group: group["src"] or ""):
        if group["valid"] and (sentence := group.asDict().get(DOUBTFUL_TEXT)):
            files.setdefault(sentence, format_file_path(group["src"]))
    return [Hazard(sentence, kind=AMBIGUOUS_TEXT, file=file) for sentence, file in files.items()]


def _list_lost_zeros(types: Mapping[str, DataType], warnings: Mapping[str, int]) -> list[Hazard]:
    """Make a hazard of leading zeros in a number, which the function can no longer tell from the number itself."""
    return [
        Hazard(sentence, fix=f"Give {name} that type in the source's {INPUT_TYPES}.", kind=ZERO_PADDED)
        for name in types
        for sentence in warnings
        if fold_name(sentence) == fold_name(leading_zeros.describe(name, types[name]))
    ]


def _select_problems(rows: DataFrame, origin: Request, sources: Sequence[str]) -> DataFrame:
    """Leave out all values of invalid rows, because the function may be there to hide them."""

    def explain(name: str) -> Column:
        problem = get_column(rows, name, "string")
        advice = F.when(problem.contains(MISMATCH_PREFIX), f" (to accept it, change the source's {INPUT_TYPES})")
        return F.concat(problem, advice.otherwise("")).alias(name)

    return rows.select(
        SRC,
        _select_line(origin, sources).cast("bigint").alias(LINE),
        explain(PROBLEM),
        explain(CORRUPT),
        get_column(rows, REST, "boolean").alias(REST),
        get_column(rows, RAW, "string").alias(RAW),
        derived.add_header(F.lit(None).cast(HEADERS), UNTRANSFORMED, F.lit("true")).alias("_headers"),
    )


def _select_line(origin: Request, sources: Sequence[str]) -> Column:
    """Select a row's offset or its line in the file, or 0 if it has neither."""
    if origin.numbered or origin.offsets:
        return F.col(LINE)
    if origin.lines is None:
        return F.lit(0)
    names = {format_file_path(source): source for source in sources}
    shifts = {
        f"{names.get(file)} {block}": before - lowest + 1
        for (file, block), (before, lowest) in read_line_numbers(origin.lines).items()
    }
    by_block = F.from_json(F.lit(json.dumps(shifts)), "map<string,bigint>")
    return F.col(LINE) + F.element_at(by_block, F.concat_ws(" ", SRC, BLOCK))
