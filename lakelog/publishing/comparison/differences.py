"""Compare a topic with a table that another job maintains from the same input, and find the cause of each difference.

A difference is *explained* if the other table shows a state that the log has for the key: the values of a record that
did not win, or no row where the log has a delete or has only just got the key. That is a mistake if the other job has
passed the winning record (see `applied`), and otherwise pending. Anything else, such as a manual edit, is unexplained.
If nothing but their order in the log separates the two records, the difference is a tie, and not a mistake.

An append fills in the kept, insert-only and change-only columns from the key's row, so they do not tell which record
the table shows. Their values are checked one by one: any that no record of the key has makes the row unexplained.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import build_names_sql
from lakelog.latest.erasure import erased_keys
from lakelog.latest.fresh import TopicState, read_topic_state
from lakelog.latest.history import find_removed_ranges
from lakelog.log.loads import Appends
from lakelog.metadata.commit_metadata import preserves_data
from lakelog.model.names import TableRef
from lakelog.model.records import build_lookup
from lakelog.model.results.databases import ERASED, MISTAKE, NOT_LOADED, PENDING, TIE, UNEXPLAINED
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.comparison.applied import Applied, Sighting, find_applied, list_deliveries
from lakelog.publishing.comparison.flagged import split_rows
from lakelog.publishing.comparison.gained_columns import NONE_GAINED, Gained
from lakelog.publishing.comparison.own_columns import OwnColumns, find_own_columns, list_declared_run_ids
from lakelog.publishing.comparison.pairing import CHANGES, INSERT, UPDATE, Pairing
from lakelog.publishing.comparison.pairing import SWITCH_HEADER as SWITCH_HEADER
from lakelog.publishing.comparison.scope import NO_SOURCES, RUN_ID, Columns, Scope, choose_columns
from lakelog.publishing.conversion import Conversion
from lakelog.publishing.definition import Definition
from lakelog.storage import frames, tables
from lakelog.storage.error_conditions import has_condition
from lakelog.storage.errors import summarize_error

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row
    from pyspark.sql.types import StructField

# The start of the token of the load with the records that a switch has copied from the other table.
SWITCH_LOAD_PREFIX = "lakelog-switch-"
# A message may reach its Kafka partition this long after its timestamp, and so after newer ones have reached theirs.
TRANSIT_MS = 1000


@dataclass(frozen=True)
class Differences:
    """The keys in which a topic and a table differ.

    Attributes:
        rows: One row for each such key, computed from a checkpoint, with these columns:

            - ``key``
            - ``difference``: ``missing`` in the topic, ``extra`` in the topic, or ``different``.
            - ``cause``: `MISTAKE`, `TIE`, `PENDING`, `UNEXPLAINED`, `ERASED` or `NOT_LOADED`.
            - ``columns``: the columns that differ, if both sides have a row.
            - ``unmatched``: the columns in which the table's row has a value that no record of the key has.
            - ``change``: the table's ``insert``, ``update`` or ``delete`` since the trial started, or NULL. Only a key
              with input in the trial has one.
            - ``is_pending``: whether the other job has yet to apply the winning record, also to an unexplained row.
            - ``is_tie``: whether the table shows a record of the same rank as the winner, which may be pending.
            - ``ours``: the winning record, or NULL. Its ``compared`` has the same fields as ``theirs``.
            - ``theirs``, ``their_version``: the compared values and the ordering value of the table's row, or NULL.
            - ``copies``: the number of rows that the table has for the key.
            - ``shown``: the newest record whose effect the table shows, or NULL.
        table_rows: The number of rows in the table.
        columns: The columns that were compared, and those that were not.
        appends: The loads of the compared version of the log.
        kept_stamps: The stamps of ``columns`` that the other job left as they were where the topic renewed them,
            each with whether it did so even in a row that changed.
        applied: The records that the other job has passed.
        equal_changes: The number of keys that do not differ, by their ``change``.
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


def classify_differences(
    log: TopicLog,
    table: TableRef,
    *,
    version: int,
    scope: Scope = NO_SOURCES,
    is_loaded: bool = True,
    rows: DataFrame | None = None,
    gained: Gained = NONE_GAINED,
) -> Differences:
    """Compare the topic, including its unmerged records, with a version of a table. Nothing is written.

    Args:
        scope: The columns to leave out, besides those that only one side has, and the input of the sources.
        is_loaded: The topic's sources were loaded after ``version`` was committed, so the topic cannot be behind.
        rows: Rows with the table's columns, to compare in place of that version's own.
        gained: The columns that the table has gained, if the topic is its trial.

    Raises:
        InvalidRequest: The table lacks a key column, or has values that do not fit the topic's types.

    Cost: joins the table with the latest table and with the log. Reads the sources again if an insert-only or
    change-only value is not in the log, or if a column differs in every new row.
    """
    definition = Definition.read(log.spark, table, version)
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
    pairing = Pairing(log, state, conversion, columns, starts=starts, gained=gained)
    read_input = functools.cache(scope.read_input)
    live, flagged = split_rows(log, table, definition.schema, definition.rows if rows is None else rows)
    with tables.translate_errors(log.name), _translate_cast_errors(log, table):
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
        return classify_differences(
            log, table, version=version, scope=scope, is_loaded=is_loaded, rows=rows, gained=gained
        )

    sightings: dict[int, Sighting] = {}
    for sighting in sorted(Sighting(*row["sighting"]) for row in totals if row["sighting"] is not None):
        sightings[sighting.partition] = sighting
    applied = _allow_for_transit(log, differing, find_applied(appends, log.partitions, list(sightings.values())))
    equal_changes = {change: sum(row["equal"] for row in totals if row["change"] == change) for change in CHANGES}
    # If the jobs agree on no new row, the topic's ordering values may be wrong, as after a shift of the time zone.
    has_agreed = equal_changes[INSERT] or equal_changes[UPDATE]
    is_outranked = _select_outranked(state, scope, applied) if has_agreed else F.lit(False)
    differing = _mark_ties(log, differing, appends)
    differing = _add_causes(log, state, table, differing, applied, is_loaded=is_loaded, is_outranked=is_outranked)
    return Differences(
        table,
        rows=_judge_filled_columns(differing, columns),
        table_rows=sum(row["copies"] for row in totals),
        columns=columns,
        appends=appends,
        kept_stamps=_find_kept_stamps(log, pairs, applied) if columns.stamps else {},
        applied=applied,
        equal_changes=equal_changes,
        own_columns=own_columns,
        remains=None if flagged is None else pairing.pair_flagged(live, flagged),
    )


def _count_pairs(pairs: DataFrame, columns: Columns) -> list[Row]:
    """Summarize the keys of each ``change`` and each partition of their ``sighting``."""
    totals = pairs.groupBy("sighting.partition", "change").agg(
        F.expr("max(sighting) AS sighting"),
        F.expr("sum(copies) AS copies"),
        F.expr("count(*) AS keys"),
        F.expr("count_if(difference IS NULL) AS equal"),
        F.expr("any(size(unmatched) > 0) AS has_unmatched"),
        F.expr(f"any({_build_overlap_sql('unmatched', columns.settled)}) AS has_replaced_values"),
    )
    return totals.collect()


def _allow_for_transit(log: TopicLog, differing: DataFrame, applied: Applied) -> Applied:
    """Move the other job's position back by `TRANSIT_MS`, if it stopped reading while messages kept arriving."""
    if not any(applied.partial_ends):
        return applied
    delay = F.unix_millis("ours.timestamp") - applied.before_ms
    with tables.translate_errors(log.name):
        counts = differing.agg(F.count_if(delay.between(1, TRANSIT_MS)), F.count_if(delay > TRANSIT_MS)).collect()[0]
    return applied._replace(before_ms=applied.before_ms - TRANSIT_MS) if all(counts) else applied


def _build_overlap_sql(names: str, fields: Sequence[StructField]) -> str:
    return f"arrays_overlap({names}, {build_names_sql(field.name for field in fields)})"


def _find_kept_stamps(log: TopicLog, pairs: DataFrame, applied: Applied) -> dict[str, bool]:
    kept = pairs.filter(is_passed("renewal", applied)).selectExpr("inline(renewal.kept_stamps)")
    with tables.translate_errors(log.name):
        return dict(sorted(map(tuple, kept.groupBy("name").agg(F.max("is_changed")).collect())))


def _mark_ties(log: TopicLog, rows: DataFrame, appends: Appends) -> DataFrame:
    """Add ``is_tie``. Records tie if they have the same version, or without versions, came in one file or commit.

    A delete or a partial update that repeats the version of its row is meant to replace that row, so it is no tie.
    """
    is_rival = "NOT ours.tombstone AND NOT ours.is_derived AND (shown.is_live OR theirs IS NULL)"
    if log.rule.versioned:
        return rows.withColumn("is_tie", F.expr(f"({is_rival} AND shown.version = ours.version) IS TRUE"))
    deliveries = frames.create_local_frame(log.spark, "home INT, low BIGINT, high BIGINT", list_deliveries(appends))
    has_both = F.expr(f"{is_rival} AND ours.partition = home AND shown.offset >= low AND ours.offset < high")
    paired = rows.join(F.broadcast(deliveries), has_both, "left")
    return paired.withColumn("is_tie", F.col("home").isNotNull()).drop("home", "low", "high")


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


def is_passed(record: str, applied: Applied) -> Column:
    """Test whether the other job has passed the record in a struct column. True if there is no record."""
    partition = F.coalesce(f"{record}.partition", F.lit(0))
    offset = F.coalesce(f"{record}.offset", F.lit(-1))
    is_older = F.coalesce(F.unix_millis(f"{record}.timestamp") < applied.before_ms, F.lit(False))
    is_in_last_load = offset < build_lookup(applied.partial_ends, partition)
    return (offset < build_lookup(applied.ends, partition)) | (is_in_last_load & is_older)


def _may_have_manual_deletes(log: TopicLog, table: TableRef, since_ms: int) -> bool:
    """Return whether anything but an upsert may have removed rows since a time, also in expired history."""
    with tables.translate_errors(table):
        history = log.spark.sql(f"DESCRIBE HISTORY {table.sql()}")
        commits = history.selectExpr("*", "unix_millis(timestamp) AS ms").collect()
    later = [commit for commit in commits if commit["version"] and commit["ms"] >= since_ms]
    return any(map(_may_be_manual_delete, later)) or len(later) == len(commits)


def _may_be_manual_delete(commit: Row) -> bool:
    parameters = commit["operationParameters"] or {}
    if commit["operation"] == "MERGE":
        # A list of deletion requests is often applied with a MERGE that has no insert clause.
        return bool(parameters.get("notMatchedPredicates", "[]") == "[]")
    return not (commit["operation"] == "UPDATE" or parameters.get("mode") == "Append" or preserves_data(commit))


def _select_outranked(state: TopicState, scope: Scope, applied: Applied) -> Column:
    """Select the rows that show a record which the log may have lost, and whose ordering value tells that it is older.

    Compaction removes such records. A source that skips records may have left one out for a change that is pending.
    """
    is_older = F.expr("their_version < ours.version AND has_their_version IS NOT TRUE")
    if find_removed_ranges(state):
        return is_older
    return is_older & ~is_passed("ours", applied) if scope.skips_records else F.lit(False)


def _add_causes(
    log: TopicLog,
    state: TopicState,
    table: TableRef,
    rows: DataFrame,
    applied: Applied,
    *,
    is_loaded: bool,
    is_outranked: Column,
) -> DataFrame:
    is_applied = is_passed("ours", applied) | F.expr("coalesce(sighting.offset >= ours.offset, false)")
    is_new_key = F.col("theirs").isNull() & ~is_passed("oldest", applied)
    is_explained = F.expr("shown IS NOT NULL AND ours IS NOT NULL") | is_new_key | is_outranked
    if applied.started_ms is not None and not _may_have_manual_deletes(log, table, applied.started_ms):
        # Nobody has removed the key, so the job has skipped its insert.
        is_later = F.col("oldest.offset") >= build_lookup(applied.starts, F.coalesce("oldest.partition", F.lit(0)))
        is_explained |= F.col("theirs").isNull() & is_later
    is_erased = erased_keys.select_is_erased(
        log, state.end, dict(tables.read_detail(log.spark, log.table)["properties"])
    )
    cause = F.when(F.lit(False) if is_erased is None else is_erased & F.expr("difference = 'missing'"), ERASED)
    cause = cause.when(F.col("copies") > 1, MISTAKE).when(F.col("is_tie") & is_applied, TIE)
    cause = cause.when(is_explained, F.when(is_applied, MISTAKE).otherwise(PENDING))
    if not is_loaded:
        cause = cause.when(F.expr("coalesce(their_version > ours.version, true)"), NOT_LOADED)
    is_pending = ~is_applied & (is_explained | F.expr("coalesce(their_version < ours.version, true)")).eqNullSafe(True)
    rows = rows.withColumns({"cause": cause.otherwise(UNEXPLAINED), "is_pending": is_pending})
    return rows.drop("sighting", "renewal", "oldest", "has_their_version", "records")


def _judge_filled_columns(rows: DataFrame, columns: Columns) -> DataFrame:
    """Adjust the causes for the kept, insert-only and change-only columns.

    A value that no record has makes a row unexplained, unless it is a mistake anyway. If the values are those of other
    records, and nothing else differs, the jobs have only chosen differently.
    """
    if not (filled := [*columns.kept, *columns.settled]):
        return rows
    is_foreign = _build_overlap_sql("unmatched", filled)
    # A kept column can come from the source too. An earlier record with all of the row's values then explains it.
    is_outdated = f"{_build_overlap_sql('columns', columns.kept)} AND shown.offset != ours.offset"
    is_otherwise_equal = (
        f"difference = 'different' AND copies = 1 AND NOT {_build_overlap_sql('columns', columns.stated)}"
        f" AND ({is_foreign} OR ({is_outdated}) IS NOT TRUE)"
    )
    cause = f"""CASE
        WHEN {is_otherwise_equal} THEN if({is_foreign}, '{UNEXPLAINED}', '{TIE}')
        WHEN {is_foreign} AND cause IN ('{TIE}', '{PENDING}') AND shown IS NOT NULL THEN '{UNEXPLAINED}'
        ELSE cause END"""
    flags = {name: F.expr(f"{name} AND NOT ({is_otherwise_equal})") for name in ("is_pending", "is_tie")}
    return rows.withColumns({"cause": F.expr(cause), **flags})
