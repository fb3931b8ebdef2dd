"""Detect the rows that a change of the source's columns leaves wrong, because the source sends no message for them.

A dropped column keeps its values in the rows that have not changed since. A column with a default is NULL in the rows
from before it was added, and in an insert that omits it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks.known_keys import UNREADABLE
from lakelog.checks.outcome import IS_PUBLISHED, rank_all
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.renames import pair_names
from lakelog.ingest.messages.stated import FieldPath
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.hazards import advise_on_rename
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.log.origins import combines_tables, read_header_sql
from lakelog.model.changes import INSERTED, PARTIAL_INSERT, POSITION_HEADER, SNAPSHOT, SNAPSHOT_HEADER
from lakelog.model.column_settings import CARRYING_SETTINGS, select_columns
from lakelog.model.comments import walk_fields
from lakelog.model.hazards import Hazard, is_reported
from lakelog.model.hints import backfill_hint
from lakelog.model.input_settings import DROPPED_COLUMN, MISSING_DEFAULT, RENAMED_COLUMN
from lakelog.model.mapping import RowMapping
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import UNUSED_FIELD
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

SNAPSHOT_ADVICE = "Run a Debezium incremental snapshot, which updates those rows. It can follow this load."
# Orders the records of different keys as their source made them.
AGE_SQL = (
    f"struct(greatest({read_header_sql(POSITION_HEADER)}, {read_header_sql(SNAPSHOT_HEADER)}, 0L) AS position,"
    " timestamp, is_new, place)"
)


def flag_outdated_rows(stored: TopicLog, log: TopicLog, request: Request, mapping: RowMapping) -> Request:
    """Add the hazards of a request of messages. ``log`` has the columns that it adds to the ``stored`` topic.

    Cost: nothing, unless the messages add a column with a default, or lack one. Then the topic's rows are scanned.
    """
    if not hasattr(log.types.value, "names") or request.partial:
        return request
    # The topic fills these in itself.
    own = {UNUSED_FIELD, *select_columns(log, *CARRYING_SETTINGS)}
    traced = mapping.trace_columns({name: name for name in log.types.value.names if name not in own})
    columns = {fold_name(source): name for source, name in traced.items()}
    hazards = []
    with contextlib.suppress(*UNREADABLE), tables.translate_errors(log.name), tables.translate_input_errors():
        hazards += _check_new_columns(stored, log, request, columns)
        if request.changes is not None and not combines_tables(request.changes):
            hazards += _check_lacking_schemas(stored, log, request, columns)
            hazards += _check_renames(log, request, columns)
            hazards += _check_inserts(stored, log, request, columns, is_mapped=bool(mapping.transforms))
    return replace(request, hazards=(*request.hazards, *hazards)) if hazards else request


def _check_new_columns(stored: TopicLog, log: TopicLog, request: Request, columns: Mapping[str, str]) -> list[Hazard]:
    """Find the rows without a value for a field with a default that the topic is about to get."""
    if stored.types == log.types or not is_reported(log.config, MISSING_DEFAULT):
        return []
    known = dict(walk_fields(stored.types.value))
    new = [path for path, _ in walk_fields(log.types.value) if path not in known]
    defaults = [(columns.get(fold_name(path[0])), *path[1:]) for path in request.list_defaults()]
    conditions = {".".join(path): _build_unset_sql(path) for path in new if path in defaults}
    if not conditions:
        return []
    return _describe_defaults(log, request, _rank(stored, log, request), conditions)


def _build_unset_sql(path: FieldPath) -> str:
    """Return the condition that a record precedes a new field. A nested field needs a parent to have its default."""
    if len(path) > 1:
        return f"NOT is_new AND {_build_cell_sql(path[0])} IS NOT NULL"
    return f"(NOT is_new OR {_build_lacks_sql(path[0])})"


def _check_lacking_schemas(
    stored: TopicLog, log: TopicLog, request: Request, columns: Mapping[str, str]
) -> list[Hazard]:
    """Judge the columns that the schema of some change events lacks. The newest records show which were dropped."""
    assert request.changes is not None
    schemas = [set(map(fold_name, schema)) for schema in request.changes.schemas]
    known = getattr(stored.types.value, "names", ())
    lacked = {source: name for source, name in columns.items() if any(source not in names for names in schemas)}
    lacked = {source: name for source, name in lacked.items() if name in known}
    if not lacked:
        return []
    defaults = {fold_name(path[0]) for path in request.list_defaults()}
    added = [name for source, name in lacked.items() if source in defaults and is_reported(log.config, MISSING_DEFAULT)]
    dropped = list(lacked.values()) if is_reported(log.config, DROPPED_COLUMN) else []
    # Once a drop has been dealt with, every load comes here.
    if not any(names & lacked.keys() for names in schemas) and not _has_values(stored, dropped):
        return []
    names = list(dict.fromkeys([*added, *dropped]))
    if not names:
        return []
    ages = []
    for index, name in enumerate(names):
        lacks = _build_lacks_sql(name)
        has = f"NOT tombstone AND NOT {lacks} AND (is_new OR {_build_cell_sql(name)} IS NOT NULL)"
        ages += [
            f"max(if({has}, age, NULL)) AS had_{index}",
            f"max(if({lacks}, age, NULL)) AS lacked_{index}",
            # A snapshot is about to replace the rows that it has not reached.
            f"max(if({lacks} AND event != '{SNAPSHOT}', age, NULL)) AS dropped_{index}",
        ]
    records = _add_totals(_rank(stored, log, request, "event"), ages)
    kept = {}
    unset = {}
    for index, name in enumerate(names):
        cell = _build_cell_sql(name)
        if name in dropped:
            kept[name] = f"dropped_{index} > had_{index} AND {cell} IS NOT NULL"
        if name in added:
            unset[name] = f"had_{index} > lacked_{index} AND age <= lacked_{index} AND {cell} IS NULL"
    problem = "The source no longer has the column {names}, but its value stays in {rows} that no message has changed."
    hazards = _describe(records, kept, DROPPED_COLUMN, problem, SNAPSHOT_ADVICE)
    return hazards + _describe_defaults(log, request, records, unset)


def _check_renames(log: TopicLog, request: Request, columns: Mapping[str, str]) -> list[Hazard]:
    """Find a column that a new one replaces within a batch without schemas. Cost: one job, if a column is new."""
    assert request.changes is not None
    is_whole = not request.omits_nulls and "absent" in request.rows.columns
    if not (request.new_columns and is_whole) or request.changes.schemas or not is_reported(log.config, RENAMED_COLUMN):
        return []
    rows = request.rows.filter("problem IS NULL AND NOT tombstone AND value IS NOT NULL")
    layouts = [set(absent or ()) for (absent,) in rows.select("absent").distinct().collect()]
    with_new = [absent for absent in layouts if not absent.issuperset(request.new_columns)]
    # Staging reports a column that the whole batch lacks.
    replaced = set.intersection(*with_new) - set.intersection(*layouts) if with_new else set()
    old = [name for name in columns.values() if name in replaced]
    return [
        Hazard(
            f"The messages change from the column {before} to {after}, so its values would be split between both.",
            kind=RENAMED_COLUMN,
            fix=advise_on_rename(before, after),
        )
        for after, before in pair_names(old, request.new_columns).items()
    ]


def _check_inserts(
    stored: TopicLog, log: TopicLog, request: Request, columns: Mapping[str, str], *, is_mapped: bool
) -> list[Hazard]:
    """Find the inserts that omit a column which an older row has. Any other may precede the column."""
    assert request.changes is not None
    # Under a mapping, the decoder does not know the topic's columns.
    may_omit = PARTIAL_INSERT in request.changes.marks or (is_mapped and INSERTED in request.changes.marks)
    is_declared = request.changes.settings.get("absent.columns") == "null"
    if not may_omit or is_declared or not is_reported(log.config, MISSING_DEFAULT):
        return []
    is_insert = f"array_contains(marks, '{INSERTED}')"
    absent = request.rows.filter(f"problem IS NULL AND {is_insert}").selectExpr("explode(absent)").distinct()
    names = sorted(name for (name,) in absent.collect() if name in columns.values())
    if not names:
        return []
    ages = []
    conditions = {}
    for index, name in enumerate(names):
        lacks = _build_lacks_sql(name)
        ages.append(f"min(if({_build_cell_sql(name)} IS NULL, NULL, age)) AS first_{index}")
        omits = f"{is_insert} AND {lacks} AND age > first_{index}"
        conditions[name] = f"{lacks} AND bool_or({omits}) OVER (PARTITION BY `partition`, key)"
    return _describe(
        _add_totals(_rank(stored, log, request, "marks"), ages),
        conditions,
        MISSING_DEFAULT,
        "The insert of {rows} lacks the column {names}, which becomes NULL. Under binlog_row_image=MINIMAL, MySQL omits"
        " the columns that took their default.",
        "Set it to FULL, and bootstrap the table again. If such columns are NULL or no longer exist, set the decode"
        " option absent.columns=null.",
    )


def _has_values(log: TopicLog, names: Collection[str]) -> bool:
    if not names:
        return False
    has_value = " OR ".join(f"{_build_cell_sql(name)} IS NOT NULL" for name in names)
    return not read_fresh_rows(log, read_topic_state(log)).filter(f"NOT tombstone AND ({has_value})").isEmpty()


def _rank(stored: TopicLog, log: TopicLog, request: Request, *columns: str) -> DataFrame:
    rows = request.rows
    if "absent" not in rows.columns:
        rows = rows.withColumn("absent", F.lit(None).cast("array<string>"))
    return rank_all(stored, log, rows, "absent", *columns).withColumn("age", F.expr(AGE_SQL))


def _add_totals(records: DataFrame, totals: Collection[str]) -> DataFrame:
    return records.crossJoin(F.broadcast(frames.checkpoint_lazily(records.selectExpr(*totals))))


def _build_cell_sql(name: str) -> str:
    return f"value.{quote_identifier(name)}"


def _build_lacks_sql(name: str) -> str:
    return f"(NOT tombstone AND coalesce(array_contains(absent, {quote_literal(name)}), false))"


def _describe_defaults(
    log: TopicLog, request: Request, records: DataFrame, conditions: Mapping[str, str]
) -> list[Hazard]:
    problem = "The source has added {names} with a default, but it is NULL in {rows} that no message has changed since."
    fix = SNAPSHOT_ADVICE
    if request.changes is None:
        fix = f"If Kafka still has their messages, read those again with {backfill_hint(log.name)}."
    return _describe(records, conditions, MISSING_DEFAULT, problem, fix)


def _describe(records: DataFrame, conditions: Mapping[str, str], kind: str, problem: str, fix: str) -> list[Hazard]:
    """Return a hazard if a published row meets the condition of a column. ``problem`` gets ``names`` and ``rows``."""
    if not conditions:
        return []
    met = ", ".join(f"if({condition}, {quote_literal(name)}, NULL)" for name, condition in conditions.items())
    judged = records.withColumn("names", F.expr(f"array_compact(array({met}))")).filter(IS_PUBLISHED)
    wrong = frames.checkpoint_lazily(judged.selectExpr("key", "explode(names) AS name"))
    affected = find_affected(wrong.select("key"))
    if not affected.count:
        return []
    names = sorted(name for (name,) in wrong.select("name").distinct().collect())
    text = problem.format(names=", ".join(names), rows=format_count(affected.count, "row"))
    return [Hazard(text, kind=kind, fix=fix, examples=affected.examples)]
