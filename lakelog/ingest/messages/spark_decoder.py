"""Run the Python message decoder in Spark, and turn its output into a request."""

from __future__ import annotations

import functools
import json
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.ingest.files.tasks import ship_modules
from lakelog.ingest.messages.decoder import PASSED_COLUMNS, RecordDecoder, decode_batches
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.shapes import Shape, convert_to_shape, merge_shapes
from lakelog.ingest.messages.tables import TableChoice, list_tables, parse_origin
from lakelog.ingest.messages.types import TypeCollector, collect_batches
from lakelog.ingest.request import CHANGED_AT, Request
from lakelog.model import changes
from lakelog.model.changes import CHANGE, DELETE, SKIPPED, SNAPSHOT, SNAPSHOT_END, TOMBSTONE, TRUNCATE, build_header_sql
from lakelog.model.hazards import Hazard, select_tagged
from lakelog.model.input_settings import LOST_DELETE, tag_hazard
from lakelog.model.mirroring import MirroredRanges
from lakelog.model.origins import ChangeSummary, ServerProgress
from lakelog.model.records import HEADERS, Types, build_schema, find_timestamp_problem, from_ms
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.storage import frames, tables
from lakelog.storage.workarounds.arrow_schemas import to_arrow_schema

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

MARKS_SQL = "coalesce(split(notices, '\\n'), array())"
STRAY_TOMBSTONES = "Skipped tombstones that do not name their row or their table. The deletes have their own events."
# The aggregates from which `list_progress` reads the progress of a group of records.
PROGRESS_SQL = (
    "max(position) AS position",
    "max_by(seen_at, position) AS seen_at",
    "max(committed_at) AS committed_at",
    "max_by(position, committed_at) AS committed_position",
    f"max_by(seen_at - committed_at = {changes.COMMIT_MARGIN_MS}, committed_at) AS has_margin",
)


def decode_messages(
    messages: DataFrame,
    types: Types,
    form: type[MessageFormat],
    options: DecodeOptions,
    *,
    lines: bool,
    raw: bool,
    partitioned: bool,
    mirrored: MirroredRanges | None,
) -> Request:
    """Decode messages that have the columns `PASSED_COLUMNS`, ``key``, ``value`` and ``problem``.

    Raises:
        InvalidConfig: A mirror is asked to add deletes.

    Cost: One Spark job reads the messages once. The records are kept on local disk.
    """
    from pyspark.sql.types import ArrayType, StringType

    settings = options.settings
    is_mirror = mirrored is not None
    for name in ("truncate.handling.mode", "snapshot.missing.keys"):
        if is_mirror and settings.get(name) == "delete":
            raise InvalidConfig(
                f"{name}=delete adds records, but a mirror has only the offsets of its source. No records were written."
                " Use another value, or load the source into a topic that is not a mirror.",
                setting=name,
            )
    schema = build_schema(
        **dict(zip(PASSED_COLUMNS, ("string", "long", "long", "integer", HEADERS, "long"), strict=True)),
        event="string",
        key=types.key,
        value=types.value,
        absent=ArrayType(StringType()),
        **dict.fromkeys(("unavailable", "origin"), "string"),
        **dict.fromkeys(("ms", "position", "committed_at", "logged_at", "changed_at"), "long"),
        **dict.fromkeys(("problem", "notices", "raw"), "string"),
    )
    arrow_schema = to_arrow_schema(schema)
    key_type = types.key
    value_type = types.value
    ship_decoder()
    decoded = messages.mapInArrow(
        lambda batches: decode_batches(
            batches,
            RecordDecoder(form, key_type, value_type, options, lines=lines, mirrored=is_mirror),
            arrow_schema,
            raw=raw,
        ),
        schema,
    )
    ms = F.col("kafka_ms") if is_mirror else F.coalesce("ms", "kafka_ms")
    problem = F.coalesce(
        F.concat(F.lit("INVALID_RECORD\t"), "problem"), find_timestamp_problem(F.expr("string(NULL)"), ms)
    )
    read_at = "kafka_ms" if "timestamp.field" in settings else "ms"
    columns = {"timestamp": from_ms(ms), "problem": problem, **_limit_source_times(read_at)}
    rows = decoded.withColumns(columns).selectExpr(
        *("src", "block", "line", "key", "value", "timestamp", "problem", "raw", "event", "notices", "unavailable"),
        *("origin", "position", "committed_at"),
        f"changed_at * 1000 AS {CHANGED_AT}",
        f"{_build_headers_sql(read_at)} AS headers",
        f"if(committed_at IS NULL, NULL, greatest(committed_at, {read_at})) AS seen_at",
        "if(value IS NULL, NULL, coalesce(absent, array())) AS absent",
        "monotonically_increasing_id() AS row_order",
        "partition" if partitioned or is_mirror else "int(NULL) AS partition",
    )
    with tables.translate_errors("the messages"), tables.translate_input_errors():
        rows = frames.checkpoint_lazily(rows)
        groups = _summarize(rows)
    events = _list_events(groups)
    warnings = _count_warnings(groups, TableChoice(settings.get("table", "")))
    hazards = _take_hazards(warnings)
    marks = _take_marks(warnings, groups)
    if stray := marks.get(changes.STRAY_TOMBSTONE):
        if form.may_omit_deletes and (changes.ONLY_TOMBSTONES in marks or changes.DELETE_EVENTS not in marks):
            hazards += (_describe_lost_deletes(stray),)
        else:
            warnings[STRAY_TOMBSTONES] = stray
    if form.has_changes and (marks or hazards):
        rows = rows.withColumn("marks", F.expr(MARKS_SQL))
    if changes.MAY_CHANGE_KEY in marks:
        is_update = F.array_contains("marks", changes.MAY_CHANGE_KEY)
        # `checks.key_updates` reads this column.
        rows = rows.withColumn("is_update", F.when(F.col("event").isin(CHANGE, SNAPSHOT), is_update))
    reached, is_rewound = _find_last_positions(groups, lines=lines)
    if is_rewound:
        events.add(changes.REWOUND)
    if settings.get("truncate.handling.mode") == "delete":
        events.add(changes.TRUNCATING)
    # Like a TRUNCATE, the end of a snapshot stays as a row until `resolve_changes` replaces it with tombstones.
    dropped = {SKIPPED, SNAPSHOT_END} if is_mirror or settings.get("snapshot.missing.keys") == "keep" else {SKIPPED}
    if not events.isdisjoint(dropped):
        rows = rows.filter(~F.col("event").isin(*dropped)).withColumn("row_order", F.monotonically_increasing_id())
        events -= dropped - {SKIPPED}
    rows = rows.withColumns(
        {
            "tombstone": F.col("event").isin(DELETE, TOMBSTONE, TRUNCATE, SNAPSHOT_END),
            "expected_offset": F.expr("bigint(NULL)"),
            "unranked": F.expr(
                f"problem IS NULL AND event != '{SNAPSHOT_END}' AND (position IS NULL OR event = '{SNAPSHOT}')"
            ),
        }
    )
    schemas = [json.loads(mark.removeprefix(changes.SCHEMA)) for mark in marks if mark.startswith(changes.SCHEMA)]
    summary = replace(_summarize_origins(groups, options), marks=frozenset(marks), schemas=schemas, reached=reached)
    return Request(
        rows.drop("notices", "position"),
        repeatable=True,
        warnings=warnings,
        hazards=hazards,
        events=frozenset(events if form.has_changes else ()),
        changes=summary if form.has_changes else None,
        list_defaults=lambda: {(name,) for schema in schemas for name in schema if schema[name]},
    )


def _limit_source_times(read_at: str) -> dict[str, Column]:
    """Date no change after its message, whose time is in the column ``read_at``, or else is Kafka's.

    A streamed change keeps its ``committed_at``, which is only compared with other times of the source's clock.
    """
    sent_at = f"coalesce({read_at}, kafka_ms)"
    is_snapshot = f"event IN ('{SNAPSHOT}', '{SNAPSHOT_END}')"
    return {
        "changed_at": F.expr(f"if({sent_at} BETWEEN 1 AND changed_at, {sent_at}, changed_at)"),
        "committed_at": F.expr(f"if({is_snapshot} AND {sent_at} BETWEEN 1 AND committed_at, {sent_at}, committed_at)"),
    }


def _summarize(rows: DataFrame) -> list[Row]:
    """Count the records of each kind and origin, and find how far their positions reach."""
    flags = ("problem IS NULL AS valid", "position IS NULL AS unpositioned", "unavailable IS NOT NULL AS incomplete")
    groups = rows.groupBy("src", "block", "event", "origin", "notices", *map(F.expr, flags))
    totals = ("count(*) AS records", "max(row_order) AS last_order", "max_by(position, row_order) AS last_position")
    return groups.agg(*map(F.expr, (*totals, *PROGRESS_SQL))).collect()


def _find_last_positions(groups: Sequence[Row], *, lines: bool) -> tuple[int | None, bool]:
    """Return `ChangeSummary.reached`, and whether the files or a Kafka partition end within a redelivery."""
    last: dict[str, int] = {}
    highest: dict[str, int] = {}
    streamed = [group for group in groups if group["event"] in (CHANGE, DELETE) and not group["unpositioned"]]
    for group in sorted(streamed, key=lambda group: (group["src"].encode(), group["block"], group["last_order"])):
        stream = "" if lines else group["src"]
        last[stream] = group["last_position"]
        highest[stream] = max(group["position"], highest.get(stream, 0))
    return min(last.values(), default=None), last != highest


def list_progress(group: Row) -> list[ServerProgress]:
    """Return the progress in a row with ``origin`` and the columns of `PROGRESS_SQL`, if it has a position."""
    numbers = [group[name] for name in ("position", "seen_at", "committed_at", "committed_position", "has_margin")]
    return [] if numbers[0] is None else [ServerProgress(parse_origin(group["origin"])[1], *numbers)]


def _list_events(groups: Sequence[Row]) -> set[str]:
    events = set()
    for group in groups:
        if group["valid"]:
            events.add(group["event"])
            if group["incomplete"]:
                events.add(changes.UNAVAILABLE)
            if group["event"] == TRUNCATE and group["unpositioned"]:
                events.add(changes.UNPOSITIONED_TRUNCATE)
            if group["event"] == SNAPSHOT_END and group["unpositioned"]:
                events.add(changes.UNPOSITIONED_END)
            if group["event"] in (CHANGE, DELETE):
                events.add(changes.UNPOSITIONED if group["unpositioned"] else changes.POSITIONED)
    return events


def _take_hazards(warnings: dict[str, int]) -> tuple[Hazard, ...]:
    """Remove the warnings that `tag_hazard` has marked, and return them as hazards."""
    hazards = select_tagged(warnings)
    for hazard, count in hazards.items():
        del warnings[tag_hazard(hazard.kind, hazard)]
        hazard.fix = f"This concerns {format_count(count, 'message')}."
    return tuple(hazards)


def _take_marks(warnings: dict[str, int], groups: Sequence[Row]) -> dict[str, int]:
    """Remove the marks from the warnings, and return them with those of invalid records."""
    marks = {text: warnings.pop(text) for text in list(warnings) if text.startswith(changes.MARK)}
    for group in groups:
        if not group["valid"] and group["notices"]:
            marks |= {text: 0 for text in group["notices"].split("\n") if text.startswith(changes.STREAM_MARK)}
    return marks


def _describe_lost_deletes(count: int) -> Hazard:
    return Hazard(
        f"The messages have {format_count(count, 'tombstone')} without a key or a table, and no sign of delete events,"
        " so a deleted row would stay.",
        kind=LOST_DELETE,
        fix="Flatten with delete.tombstone.handling.mode=rewrite, or include the message keys and keep each table in"
        " a stream of its own, without the decode option table.",
    )


def _count_warnings(groups: Sequence[Row], choice: TableChoice) -> dict[str, int]:
    warnings: Counter[str] = Counter()
    for group in groups:
        if group["valid"] and group["notices"]:
            warnings.update(dict.fromkeys(group["notices"].split("\n"), group["records"]))
    seen = {table for group in groups if (table := parse_origin(group["origin"])[0])}
    if seen and not any(map(choice.matches, seen)):
        warnings[f"No message is from {choice.text} (the decode option table). Tables: {list_tables(seen)}."] = 0
    return dict(warnings)


def _summarize_origins(groups: Sequence[Row], options: DecodeOptions) -> ChangeSummary:
    origins: dict[str, list[ServerProgress]] = {}
    for group in groups:
        if group["event"] != SKIPPED and group["origin"] is not None:
            origins.setdefault(group["origin"], []).extend(list_progress(group) if group["valid"] else ())
    return ChangeSummary(options.settings, origins, records=sum(group["records"] for group in groups))


def _build_headers_sql(read_at: str) -> str:
    """Return SQL that adds the origin and the log position to a message's own headers."""
    position = build_header_sql(changes.POSITION_HEADER, "position")
    logged = build_header_sql(changes.LOGGED_HEADER, "logged_at")
    # A snapshot row starts with the lowest rank. `resolve_changes` raises it if its key has earlier changes.
    lowest = build_header_sql(changes.POSITION_HEADER, "0L")
    snapshot = build_header_sql(changes.SNAPSHOT_HEADER, "position")
    # A TRUNCATE locks its table, so the place where it was logged separates the changes before it from those after.
    truncate = build_header_sql(changes.TRUNCATE_HEADER, "coalesce(logged_at, position)")
    read = f"coalesce({read_at}, kafka_ms, unix_millis(current_timestamp()))"
    loaded = build_header_sql(changes.LOADED_HEADER, read)
    started = build_header_sql(changes.STARTED_HEADER, read)
    origin = (
        f"if(origin IS NULL, array(), array(named_struct('key', '{changes.ORIGIN_HEADER}', 'value', binary(origin))))"
    )
    return (
        f"if(position IS NULL AND origin IS NULL AND size(headers) = 0 AND event != '{SNAPSHOT}', NULL,"
        f" concat(headers, {origin}, CASE WHEN position IS NULL AND event = '{SNAPSHOT}'"
        f" THEN if(contains(notices, '{changes.SNAPSHOT_START}'), array({loaded}, {started}), array({loaded}))"
        " WHEN position IS NULL THEN array()"
        f" WHEN event IN ('{SNAPSHOT}', '{SNAPSHOT_END}') THEN array({lowest}, {snapshot})"
        f" WHEN event = '{TRUNCATE}' THEN array({truncate})"
        f" WHEN logged_at IS NULL THEN array({position}) ELSE array({position}, {logged}) END))"
    )


def collect_tables(
    messages: DataFrame,
    form: type[MessageFormat],
    options: DecodeOptions,
    declared: dict[str, Shape],
    *,
    lines: bool,
    key_columns: Collection[str] = (),
) -> dict[TableName | None, dict[str, Shape]]:
    """Derive the types of each table's ``key`` and ``value`` from all messages, in one Spark job."""
    from pyspark.sql.types import StructType

    ship_decoder()
    per_task = messages.select("key", "value").mapInArrow(
        lambda batches: collect_batches(
            batches, TypeCollector(form, options, declared, lines=lines, key_columns=key_columns)
        ),
        "origin STRING, types STRING",
    )
    found: dict[TableName | None, list[Shape]] = {}
    with tables.translate_errors("the messages"), tables.translate_input_errors():
        for origin, types in per_task.collect():
            shapes = convert_to_shape(StructType.fromJson(json.loads(types)))
            found.setdefault(parse_origin(origin)[0], []).append(shapes)
    return {table: functools.reduce(merge_shapes, shapes) for table, shapes in found.items()}


def ship_decoder() -> None:
    """Send the decoder's code with the plan, because executors may not have lakelog installed."""
    ship_modules(
        "lakelog.ingest.columns", "lakelog.ingest.messages", "lakelog.ingest.values", "lakelog.model.input_settings"
    )
