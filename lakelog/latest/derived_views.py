"""The views ``orders_fresh`` and ``orders_history`` in a catalog or session.

Unlike `Lake.sql`, a stored view cannot read metadata first. It looks up the merge progress and checks the topic's state
inside each query. A table or view that already has one of these names is left alone.
"""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import Damaged
from lakelog.latest import fresh, history, history_columns, views
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.metadata.progress import read_progress
from lakelog.model.config import HISTORY_COLUMNS, RULE_SETTINGS
from lakelog.model.log_state import TRUNCATE
from lakelog.model.names import quote_identifier, quote_literal, quote_schema
from lakelog.model.table_comments import DERIVED_MARKER, describe_history_limits, is_derived_comment
from lakelog.model.topic_log import TopicLog
from lakelog.model.tracked_columns import list_tracked_columns
from lakelog.storage import catalog_views, own_session, tables
from lakelog.storage.catalog import skip_if_restricted

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The settings that the definitions depend on.
SETTINGS = frozenset({*RULE_SETTINGS, "quality.suites", "history.keep", HISTORY_COLUMNS, *history_columns.SETTINGS})
# Every release has had this in both queries, so it identifies a view from before `catalog_views.MARK`.
OFFSETS_BY_PARTITION = "map_from_entries(collect_list(struct(`partition`, `offset`)))"


def create(log: TopicLog, *, temporary: bool = False) -> None:
    """Create or update the views, in the session or in the lake's catalog schema if it has one.

    They raise an error while the latest table needs a rebuild, because its versions cannot be compared with the log's.
    """
    if not temporary and ("/" in log.root or log.owner is not None):
        return
    needs_rebuild = _needs_rebuild(log)
    if needs_rebuild and temporary:
        return
    queries = _build_failing_queries(log) if needs_rebuild else _build_queries(log)
    for view, query in zip(views.list_derived_view_names(log.name), queries, strict=True):
        name = quote_identifier(view) if temporary else _qualify(log.root, view)
        with skip_if_restricted([]), tables.translate_errors(log.name):
            if is_taken(log.spark, name):
                continue
            if temporary:
                rows = own_session.hand_over(log.spark.sql(query))
                rows.withMetadata("_offset", {"comment": DERIVED_MARKER}).createOrReplaceTempView(view)
            else:
                views.define(log, view, query, _describe_limits(log, view))


def _describe_limits(log: TopicLog, view: str) -> list[str]:
    if view != f"{log.name}_history":
        return []
    return describe_history_limits(list_tracked_columns(log) or (), is_kept=log.config.flag("history.keep"))


def drop(spark: SparkSession, topic: str, schema: str) -> None:
    """Remove the views from a catalog."""
    for view in views.list_derived_view_names(topic):
        with skip_if_restricted([]), tables.translate_errors(f"{schema}.{view}"):
            if not is_taken(spark, _qualify(schema, view)):
                spark.sql(f"DROP VIEW IF EXISTS {_qualify(schema, view)}")


def is_taken(spark: SparkSession, name: str) -> bool:
    """Return whether a table or view has this name and is not a derived view."""
    if not spark.catalog.tableExists(name):
        return False
    table = spark.catalog.getTable(name)
    if table.isTemporary:
        # Spark does not report the comment of a temporary view, so one of its columns carries it.
        return all(column.description != DERIVED_MARKER for column in spark.catalog.listColumns(name))
    topic, _, kind = table.name.lower().rpartition("_")
    if table.tableType != "VIEW" or kind not in ("fresh", "history"):
        return True
    if mark := catalog_views.read_mark(spark, name):
        return mark != kind
    if is_derived_comment(table.name, table.description or ""):
        return False
    query = catalog_views.read_query(spark, name)
    return OFFSETS_BY_PARTITION not in query or f"`{topic}_silver`" not in query


def _qualify(schema: str, view: str) -> str:
    return f"{quote_schema(schema)}.{quote_identifier(view)}"


def _needs_rebuild(log: TopicLog) -> bool:
    try:
        return read_progress(log).rule != log.rule
    except Damaged:
        return True


def _build_queries(log: TopicLog) -> tuple[str, str]:
    """Build the queries of the fresh view and the history view."""
    progress = f"{log.silver.sql()} WHERE bucket = {CONTROL_BUCKET}"
    by_partition = f"SELECT {OFFSETS_BY_PARTITION} FROM {progress}"
    merged = f"try_element_at(({by_partition}), `partition`)"
    records = fresh.build_records_sql(log, None)
    stored = fresh.build_stored_sql(log, None)
    tail = f"{records} AND `offset` > (SELECT min(`offset`) FROM {progress}) AND `offset` > {merged}"
    problems = {
        "a restore or another operation is unfinished. Retry, or complete it with a merge.": f"""
            SELECT 1 FROM {log.table.sql()} WHERE segment = -1 GROUP BY `partition`
            HAVING get_json_object(min_by(control, `offset`), '$.intent.operation') <> '{TRUNCATE}'""",
        "the latest table is damaged, or its ordering rule changed after this view was created.": f"""
            SELECT 1 FROM {progress} HAVING {log.partitions} <>
                count_if(hex(get_json_object(control, '$.rule')) = '{log.rule.to_json().encode().hex().upper()}')""",
    }
    intervals = history.build_flat_intervals_sql(log, f"{records} AND `offset` <= {merged} UNION ALL {stored}")
    history_query = f"{intervals} WHERE {_build_guard(log, problems)}"
    if log.config.text("quality.suites").strip():
        # SQL cannot see which suites the directory contains.
        problems["unmerged records may have yet to pass a merge suite. Merge first, or query with lakelog."] = tail
    live = views.build_live_sql(fresh.build_overlay_sql(log.rule, stored, tail, broadcast=None), log.types)
    return f"{live} AND {_build_guard(log, problems)}", history_query


def _build_failing_queries(log: TopicLog) -> tuple[str, str]:
    """Build queries with the columns of both views that only raise an error. A dropped view would lose its grants."""
    records = fresh.build_records_sql(log, None)
    guard = _build_guard(log, {"the latest table needs a rebuild before this view can be read.": "SELECT 1"})
    live = views.build_live_sql(records, log.types)
    return f"{live} AND {guard}", f"{history.build_flat_intervals_sql(log, records)} WHERE {guard}"


def _build_guard(log: TopicLog, problems: dict[str, str]) -> str:
    """Build a condition that fails with a problem's message if its query returns any row."""
    messages = " UNION ALL ".join(
        f"SELECT {quote_literal(f'{log.name}: {message}')} AS message FROM ({query})"
        for message, query in problems.items()
    )
    return f"(SELECT if(count(*) = 0, true, raise_error(min(message))) FROM ({messages}))"
