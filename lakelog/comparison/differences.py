"""Find the keys in which a topic differs from a table that another job maintains from the same input.

`pairing` joins the two sides. This module learns from all pairs how far the job has read, and how it fills its columns.
`facts` then describes each differing key.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.comparison.applied import Applied, Sighting, find_applied, is_passed
from lakelog.comparison.facts import FactFinder
from lakelog.comparison.flagged import split_rows
from lakelog.comparison.gained_columns import Gained
from lakelog.comparison.merge_history.commits import JobHistory
from lakelog.comparison.merge_history.review import Review
from lakelog.comparison.own_columns import OwnColumns, find_own_columns, list_declared_run_ids
from lakelog.comparison.pairing import CHANGES, INSERT, UPDATE, Pairing
from lakelog.comparison.scope import RUN_ID, Columns, Scope, choose_columns
from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import build_names_sql
from lakelog.latest.fresh import read_topic_state
from lakelog.log.loads import Appends
from lakelog.model.names import TableRef
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.conversion import Conversion
from lakelog.publishing.definition import Definition
from lakelog.storage import frames
from lakelog.storage.error_conditions import has_condition
from lakelog.storage.errors import summarize_error

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

# A message may reach its Kafka partition this long after its timestamp, and so after newer ones have reached theirs.
TRANSIT_MS = 1000


@dataclass(frozen=True)
class Differences:
    """The keys in which a topic and a table differ.

    Attributes:
        rows: One row for each such key, with these columns of `Pairing.pair`: ``key``, ``difference``, ``change``,
            ``copies``, ``columns``, ``unmatched``, ``ours``, ``theirs``, ``their_version`` and ``shown``. It also has
            the key's ``facts``. `verdict.judge` adds their ``cause``, and ``is_pending``.
        table_rows: The number of rows in the table.
        columns: The columns that were compared, and those that were not.
        appends: The loads of the compared version of the log.
        kept_stamps: The stamps of ``columns`` that the other job left as they were where the topic renewed them,
            each with whether it does so even in rows that it updates.
        applied: The records that the other job has passed.
        equal_changes: The number of keys whose compared columns do not differ, by their ``change``.
        own_columns: The compared columns that the other job seems to fill in its own way.
        remains: With soft deletes, the result of `Pairing.pair_flagged`. Everywhere else, a flagged row is absent.
    """

    table: TableRef
    rows: DataFrame
    table_rows: int
    columns: Columns
    appends: Appends
    kept_stamps: Mapping[str, bool]
    applied: Applied
    equal_changes: Mapping[str, int]
    own_columns: OwnColumns
    remains: DataFrame | None = None


def find_differences(
    log: TopicLog,
    definition: Definition,
    rows: DataFrame,
    *,
    history: JobHistory,
    review: Review | None,
    scope: Scope,
    gained: Gained,
    is_loaded: bool,
) -> Differences:
    """Compare the topic, including its unmerged records, with rows that have a table's columns. Nothing is written.

    See `FactFinder` for ``review`` and ``is_loaded``.

    Raises:
        InvalidRequest: The table lacks a key column, or has values that do not fit the topic's types.

    Cost: joins the table with the latest table and with the log. Reads the sources again if an insert-only or
    change-only value is not in the log, or if a column differs in every new row.
    """
    table = definition.table
    conversion = Conversion(log.types, definition.schema, definition.partitioned_by)
    if absent := [field.name for field in conversion.keys if conversion.find(field) is None]:
        raise InvalidRequest(
            f"{table} has no column {', '.join(absent)}, which is in the key of {log.name}.",
            fix=f"Name a table with the topic's columns. This one has {', '.join(definition.schema.names)}.",
        )
    columns = choose_columns(log, conversion, definition.schema, {**gained.ignored, **scope.ignored}, gained.fields)
    state = read_topic_state(log)
    appends = Appends(log, state.end.version)
    starts = find_applied(appends, log.partitions, ()).starts
    skips_unchanged = review is not None and review.skips_unchanged
    pairing = Pairing(log, state, conversion, columns, starts=starts, gained=gained, skips_unchanged=skips_unchanged)
    read_input = functools.cache(scope.read_input)
    live, flagged = split_rows(log, table, definition.schema, rows)
    with _translate_cast_errors(log, table):
        pairs = frames.checkpoint_lazily(pairing.pair(live), ordered=False)
        totals = _count_pairs(pairs, columns)
        differing = pairs.filter("difference IS NOT NULL")
        if any(row["has_replaced_values"] for row in totals):
            records = read_input(tuple(field.name for field in columns.settled))
            differing = frames.checkpoint_lazily(pairing.match_input(differing, records), ordered=False)
        changes = {change: sum(row["keys"] for row in totals if row["change"] == change) for change in CHANGES}
        own_columns = OwnColumns()
        if any(row["has_unmatched"] for row in totals):
            own_columns = find_own_columns(log, columns, differing, changes, read_input)
        declared = list_declared_run_ids(pairing, differing, own_columns)
    if declared:
        scope = replace(scope, ignored={**scope.ignored, **dict.fromkeys(declared, RUN_ID)})
        return find_differences(
            log, definition, rows, history=history, review=review, scope=scope, gained=gained, is_loaded=is_loaded
        )

    sightings = sorted(Sighting(*row["sighting"]) for row in totals if row["sighting"] is not None)
    last_sightings = list({sighting.partition: sighting for sighting in sightings}.values())
    applied = _allow_for_transit(differing, find_applied(appends, log.partitions, last_sightings))
    equal_changes = {change: sum(row["equal"] for row in totals if row["change"] == change) for change in CHANGES}
    renewals = pairs.filter(F.col("renewal").isNotNull() & is_passed("renewal", applied))
    kept_stamps = _find_kept_stamps(renewals, totals) if columns.stamps else {}
    if review is not None and (inserted := [name for name, in_updates in kept_stamps.items() if in_updates]):
        differing = differing.unionByName(_select_kept_stamps(renewals, inserted))
    finder = FactFinder(
        pairing,
        appends,
        applied,
        history,
        review,
        is_loaded=is_loaded,
        has_agreed=bool(equal_changes[INSERT] or equal_changes[UPDATE]),
        skips_records=scope.skips_records,
    )
    return Differences(
        table,
        rows=finder.add_facts(differing),
        table_rows=sum(row["copies"] for row in totals),
        columns=columns,
        appends=appends,
        kept_stamps=kept_stamps,
        applied=applied,
        equal_changes=equal_changes,
        own_columns=own_columns,
        remains=None if flagged is None else pairing.pair_flagged(live, flagged),
    )


def _count_pairs(pairs: DataFrame, columns: Columns) -> list[Row]:
    """Summarize the keys of each ``change`` and each partition of their ``sighting``."""
    settled = build_names_sql(field.name for field in columns.settled)
    totals = pairs.groupBy("sighting.partition", "change").agg(
        F.expr("max(sighting) AS sighting"),
        F.expr("sum(copies) AS copies"),
        F.expr("count(*) AS keys"),
        F.expr("count_if(difference IS NULL) AS equal"),
        F.expr("any(size(unmatched) > 0) AS has_unmatched"),
        F.expr(f"any(arrays_overlap(unmatched, {settled})) AS has_replaced_values"),
        F.expr("flatten(collect_set(if(difference IS NULL, rewritten, NULL))) AS rewritten"),
    )
    return totals.collect()


def _allow_for_transit(differing: DataFrame, applied: Applied) -> Applied:
    """Move the other job's position back by `TRANSIT_MS`, if it stopped reading while messages kept arriving."""
    if not any(applied.partial_ends):
        return applied
    delay = F.unix_millis("ours.timestamp") - applied.before_ms
    counts = differing.agg(F.count_if(delay.between(1, TRANSIT_MS)), F.count_if(delay > TRANSIT_MS)).collect()[0]
    return applied._replace(before_ms=applied.before_ms - TRANSIT_MS) if all(counts) else applied


def _find_kept_stamps(renewals: DataFrame, totals: Sequence[Row]) -> dict[str, bool]:
    """Compute `Differences.kept_stamps`.

    A stamp that the job has replaced in any update is not from the insert. It can still repeat, as today's date does.
    """
    rewritten = {name for row in totals if row["change"] == UPDATE for name in row["rewritten"]}
    kept = renewals.selectExpr("inline(renewal.kept_stamps)").distinct().collect()
    return {name: in_update for name, in_update in sorted(kept) if not (in_update and name in rewritten)}


def _select_kept_stamps(renewals: DataFrame, names: Sequence[str]) -> DataFrame:
    """Turn the pairs into differences whose rows were updated without one of these stamps."""
    kept = f"array_intersect(filter(renewal.kept_stamps, stamp -> stamp.is_changed).name, {build_names_sql(names)})"
    return renewals.withColumns({"difference": F.lit("different"), "columns": F.expr(kept)}).filter("size(columns) > 0")


@contextlib.contextmanager
def _translate_cast_errors(log: TopicLog, table: TableRef) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if not has_condition(
            error, "CAST_INVALID_INPUT", "CAST_OVERFLOW", "NUMERIC_VALUE_OUT_OF_RANGE", "DATATYPE_MISMATCH"
        ):
            raise
        raise InvalidRequest(
            f"{table} does not fit the types of {log.name}: {summarize_error(error)}",
            fix="Name a table with the topic's columns and types.",
        ) from error
