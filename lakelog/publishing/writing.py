"""Commit columns, rows and the cursor to a published table."""

from __future__ import annotations

import functools
import json
import uuid
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import Conflict, Refused
from lakelog.latest import layout, plans
from lakelog.latest.plans import Plan, Written
from lakelog.model import limits
from lakelog.model.hints import command_hint
from lakelog.model.names import quote_identifier
from lakelog.model.results import Published
from lakelog.model.retry import retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.publishing import alteration, columns, copies, ownership, rewrite, rows, vectors
from lakelog.publishing.alteration import Alteration
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.changes import MAX_BITMAP_CHANGES, Changes
from lakelog.publishing.conversion import Conversion, fold_name
from lakelog.publishing.definition import Definition
from lakelog.publishing.layout import ONE_TASK_CONF
from lakelog.publishing.ownership import Predecessor
from lakelog.publishing.rows import DELETED
from lakelog.publishing.selection import read_changes
from lakelog.publishing.state import TableState, read_state
from lakelog.storage import joins, table_properties, tables
from lakelog.storage.commits import create_commit_tag
from lakelog.storage.session_conf import override_conf
from lakelog.storage.statement import can_narrow, lock_for_commit, small_statement
from lakelog.storage.workarounds.long_conditions import PRINTING_CONF

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Up to this many rows, one task can join the few percent that pass the filter on key hashes.
MAX_FILTERED_ROWS = 20_000_000
# Up to this many times a small table, adaptive execution would take several jobs to arrive at one task too.
ONE_TASK_FACTOR = 4


def commit(attempt: Attempt, predecessor: Predecessor | None, *, force: bool) -> tuple[TableState, Published]:
    """Commit the changes with the cursor. With ``force``, a column of another type gets the topic's."""
    log = attempt.log
    cursor = attempt.cursor
    definition = attempt.definition
    predecessor = ownership.add_period_columns(log, attempt.table, attempt.state, predecessor)
    if attempt.state.cursor is None or attempt.state.cursor.uuid != log.uuid:
        alteration.require_writable(log, definition, predecessor)
    if attempt.last_time_column is not None and attempt.is_untimed:
        alteration.require_own_time_column(log, definition)
    plan = alteration.plan(log, definition, predecessor, force=force)
    if plan.renamed and definition.has_column_mapping:
        alteration.rename_columns(definition, plan.renamed)
        renamed = replace(attempt.state, version=tables.read_latest_version(log.spark, attempt.table))
        return commit(replace(attempt, state=renamed), predecessor, force=force)
    copies.warn_of_other_host(log, attempt.table, attempt.state.cursor, attempt.pending)
    has_moved = attempt.state.cursor is None or not copies.is_same_origin(attempt.state.cursor.origin, cursor.origin)
    if attempt.pending.since is None or has_moved or cursor.time_column != attempt.last_time_column:
        ownership.record(log, definition.detail["id"], cursor)
    _set_properties(attempt)
    estimate = None
    if attempt.is_small:
        estimate = limits.estimate_rows(attempt.records, table_rows=attempt.table_rows, table_bytes=attempt.table_bytes)
    with small_statement(log.spark, estimate):
        method = _write(attempt, plan)
    after = read_state(log, attempt.table)
    if after is None or after.commit is None or after.commit["version"] <= attempt.state.version:
        _commit_cursor(attempt)
        after = read_state(log, attempt.table)
    if after is None or after.commit is None:
        raise Conflict(f"{attempt.table} was replaced during the publish. Try again.")
    metrics = {name: int(text) for name, text in (after.commit["operationMetrics"] or {}).items() if text.isdigit()}
    return after, Published(
        log.name,
        str(attempt.table),
        int(after.commit["version"]),
        cursor.version,
        metrics.get("numTargetRowsInserted", metrics.get("numOutputRows", 0)),
        metrics.get("numTargetRowsUpdated", 0),
        metrics.get("numTargetRowsDeleted", 0),
        method,
    )


def claim(attempt: Attempt) -> None:
    """Commit the cursor, after checking that the rows need no change."""
    log = attempt.log
    table = attempt.table
    with tables.translate_errors(table):
        differences = rows.compare(attempt.conversion, attempt.live, attempt.stored).count()
    if differences:
        delete = command_hint(f"delete_topic({log.name!r})", "topic delete", log.name)
        raise Refused(
            f"{table} differs from the topic {log.name} in {format_count(differences, 'key')}, so it was not"
            " adopted and is unchanged. One of them was written to after the rows were loaded, or a quality rule"
            f" held rows back. Stop the job that writes to the table, remove the topic with {delete}, and adopt the"
            " table again.",
            name="SOURCE_CHANGED",
        )
    _set_properties(attempt)
    claim_unchecked(attempt)


def claim_unchecked(attempt: Attempt) -> None:
    """Commit the cursor without rows, and record the table as the topic's."""
    ownership.record(attempt.log, attempt.definition.detail["id"], attempt.cursor)
    retry_on_conflict(attempt.table, lambda: _commit_cursor(attempt))


def _write(attempt: Attempt, plan: Alteration) -> str:
    """Write the columns and the rows, and return the method that was used."""
    log = attempt.log
    has_duplicates = functools.cache(lambda: not (attempt.previewed or _find_duplicates(attempt).isEmpty()))
    if plan.rewrite or (_rewrites_duplicates(attempt, plan) and has_duplicates()):
        rewrite.rewrite(log, attempt.definition, plan, attempt.live, attempt.metadata)
        return "rewrite"
    if (changes := plans.run_with_fallback(log, lambda: read_changes(attempt))) is not None:
        _merge(attempt, changes, _alter(attempt, plan))
        return "incremental"
    live = attempt.live
    if attempt.is_empty:
        _fill(attempt, live, _alter(attempt, plan))
        return "rewrite"
    plans.record(Plan.COMPARE_ALL)
    stored = _delete_duplicates(attempt) if has_duplicates() else attempt.stored
    changes = Changes.compute(log, rows.compare(attempt.conversion, live, stored, every_row=attempt.is_untimed))
    _merge(attempt, changes, _alter(attempt, plan))
    return "compare"


def _rewrites_duplicates(attempt: Attempt, plan: Alteration) -> bool:
    """Return whether the rows are a predecessor's, which are rewritten if they repeat this topic's key.

    A MERGE would have to delete those in a commit of their own, and readers would miss them until the next.
    """
    is_taken_over = attempt.state.cursor is not None and attempt.state.cursor.uuid != attempt.log.uuid
    return is_taken_over and alteration.can_rewrite(attempt.log, attempt.definition, plan)


def _find_duplicates(attempt: Attempt) -> DataFrame:
    """Return the keys that several rows of the table have."""
    keys = columns.list_row_key(attempt.log)
    return rows.find_duplicate_keys(attempt.conversion.read(attempt.stored), keys).select("key.*")


def _alter(attempt: Attempt, plan: Alteration) -> Conversion:
    """Change the table's columns and comments in place, and return the conversion for the new columns."""
    definition = attempt.definition
    cursor = attempt.state.cursor
    if plan.changes or plan.dropped:
        alteration.alter(definition, plan)
        definition = Definition.read(attempt.log.spark, attempt.table)
    if plan.changes or cursor is None or not cursor.has_columns_of(attempt.log):
        alteration.return_widening(definition)
        alteration.set_comments(attempt.log, definition)
    return replace(attempt.conversion, schema=definition.schema)


def _fill(attempt: Attempt, live: DataFrame, conversion: Conversion) -> None:
    """Write the rows of an empty table. The latest table's files are in key order, so each is copied in a task."""
    plans.record(Plan.PUBLISH_FILL)
    conf = attempt.layout.build_file_conf(attempt.table_rows)
    if attempt.layout.is_by_key:
        live = live.coalesce(1) if attempt.is_small else live
        live = live.sortWithinPartitions(*columns.list_row_key(attempt.log))
        conf |= layout.build_rewrite_conf()
    values = conversion.build_assignments() | columns.build_time_assignment(attempt.log)
    tables.replace(
        live.selectExpr(*[f"{value} AS {name}" for name, value in values.items()]),
        attempt.table,
        # Delta drops the clustering in an overwrite without replaceWhere.
        "true" if attempt.layout.is_clustered else F.lit(True),
        user_metadata=attempt.metadata,
        # Delta drops a write without rows unless it has a transaction id.
        options={"txnAppId": f"lakelog-{uuid.uuid4().hex}", "txnVersion": "0"},
        conf=conf,
    )


def _delete_duplicates(attempt: Attempt) -> DataFrame:
    """Delete the keys that another writer repeated, and return the other rows. Those keep their own columns."""
    conversion = attempt.conversion
    repeated = _find_duplicates(attempt)
    same_key = rows.build_same_key_sql(conversion)
    tables.merge(
        joins.hint_shuffle(repeated),
        attempt.table,
        on=same_key,
        clauses="WHEN MATCHED THEN DELETE",
        user_metadata=json.dumps({"lakelog": "deduplicate"}),
        conf=conversion.merge_conf | attempt.merge_conf,
    )
    return attempt.stored.alias("t").join(repeated.alias("s"), F.expr(same_key), "left_anti")


def _merge(attempt: Attempt, changes: Changes, conversion: Conversion) -> None:
    if changes.count:
        written = Written(attempt.table, attempt.state.version)
        plans.run_with_fallback(attempt.log, lambda: _run_merge(attempt, changes, conversion), writes=written)


def _run_merge(attempt: Attempt, changes: Changes, conversion: Conversion) -> None:
    values = conversion.build_assignments("s.") | columns.build_time_assignment(attempt.log)
    assignments = ", ".join(f"{name} = {value}" for name, value in list(values.items())[len(changes.keys) :])
    updates_all = attempt.is_untimed or changes.all_differ
    differs = "" if updates_all else f" AND NOT ({rows.build_same_value_sql(conversion)})"
    update = f" WHEN MATCHED{differs} THEN UPDATE SET {assignments}"
    key_sql = conversion.list_key_sql("t.")
    conditions = [rows.build_same_key_sql(conversion, has_null=changes.has_null)]
    is_few = changes.can_broadcast and changes.count <= limits.SINGLE_TASK_MAX_RECORDS
    in_one_task = is_few and attempt.table_bytes <= ONE_TASK_FACTOR * limits.SMALL_TABLE_BYTES
    conf = conversion.merge_conf | attempt.merge_conf | attempt.layout.build_merge_conf(attempt.table_rows)
    # Literals make Spark compile new code, which costs more than reading the keys of a small table.
    if not attempt.is_small:
        conditions.append(changes.build_range_filter(key_sql))
        can_filter = attempt.writes_vectors and changes.count <= MAX_BITMAP_CHANGES
        is_cheaper = changes.is_worth_filtering(attempt.table_rows)
        if can_filter and plans.choose(attempt.log, Plan.PUBLISH_FILTERED, if_cheaper=is_cheaper):
            # Delta then shuffles only the rows that pass this filter, and not their whole files.
            conditions.append(changes.build_hash_filter(key_sql))
            conf |= PRINTING_CONF
            in_one_task = is_few and attempt.table_rows <= MAX_FILTERED_ROWS
        else:
            plans.record(Plan.PUBLISH_MERGE)
            conf |= joins.HINTED_BROADCASTS_CONF if attempt.writes_vectors else {}
    narrow_conf = ONE_TASK_CONF if in_one_task and can_narrow(attempt.log.spark) else {}
    with override_conf(attempt.log.spark, narrow_conf, is_narrow=True):
        tables.merge(
            changes.source,
            attempt.table,
            on=" AND ".join(conditions),
            clauses=f"WHEN MATCHED AND s.{DELETED} THEN DELETE{update if assignments else ''}"
            f" WHEN NOT MATCHED AND NOT s.{DELETED}"
            f" THEN INSERT ({', '.join(values)}) VALUES ({', '.join(values.values())})",
            adaptive=True,
            user_metadata=attempt.metadata,
            conf=conf,
        )


def _commit_cursor(attempt: Attempt) -> None:
    """Commit the cursor without rows. Delta drops an empty write unless it has a transaction id."""
    spark = attempt.log.spark
    table = attempt.table
    options = {"txnAppId": f"lakelog-{attempt.log.uuid}", "txnVersion": str(attempt.state.version + 1)}
    # Delta rejects a write to an identity column, even without rows.
    needed = set(map(fold_name, [*columns.build_table_schema(attempt.log).names, *attempt.conversion.partitioned_by]))
    with lock_for_commit(spark, table), tables.translate_errors(table), small_statement(spark):
        stored = tables.read(spark, table)
        empty = stored.select(*[quote_identifier(name) for name in stored.columns if fold_name(name) in needed])
        writer = empty.limit(0).writeTo(table.sql())
        writer.options(**options, userMetadata=create_commit_tag(attempt.metadata)).append()


def _set_properties(attempt: Attempt) -> None:
    if changed := vectors.plan_properties(attempt.log, attempt.stored_layout):
        table_properties.change(attempt.log.spark, attempt.table, changed)
