"""A topic's SQL views.

``orders`` has the live rows and ``orders_deleted`` the tombstones with their payloads, both with struct keys and values
flattened into columns. ``orders_log`` has the log's records, without control rows.

Two *derived* views combine both tables: ``orders_fresh`` and ``orders_history``. They give way to any topic or table of
the same name.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence, Set
from typing import TYPE_CHECKING

from lakelog.errors import NotFound
from lakelog.metadata import published_table
from lakelog.metadata.log_rows import RECORD_COLUMNS
from lakelog.model.config import did_you_mean
from lakelog.model.hints import cli_hint
from lakelog.model.names import TableRef, quote_identifier, quote_schema
from lakelog.model.queries import strip_trailing_semicolons
from lakelog.model.records import Types, list_flat_columns
from lakelog.model.spark_functions import F
from lakelog.model.sql_tokens import blank_comments
from lakelog.model.table_comments import describe_view
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import LOGGER, log_warning
from lakelog.model.widening import build_widening_sql
from lakelog.storage import catalog_views, tables
from lakelog.storage.catalog import skip_if_restricted

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType


DESCRIBE_TABLE = re.compile(
    r"\s*DESC(?:RIBE)?(?:\s+TABLE)?(?:\s+EXTENDED|\s+FORMATTED)?\s+(`?\w+`?)\s*;?\s*", re.IGNORECASE
)
SPACE = r"(?:\s|--[^\n]*\n|/\*.*?\*/)*"
QUERY = re.compile(
    rf"(?P<head>{SPACE}(?:(?:EXPLAIN(?:\s+(?:EXTENDED|CODEGEN|COST|FORMATTED))?|DESC(?:RIBE)?\s+QUERY)(?=\W))?)"
    rf"{SPACE}(?P<first>\(|(?:SELECT|WITH|FROM|VALUES|TABLE|MAP|REDUCE)\b)",
    re.IGNORECASE | re.DOTALL,
)


def build_select_list(types: Types) -> list[str]:
    """Build the SELECT list of the flattened views."""
    flattened = [
        f"{side}.{quote_identifier(field)} AS {quote_identifier(name)}" if field else quote_identifier(side)
        for name, side, field in list_flat_columns(types.key, types.value)
    ]
    return [
        *flattened,
        "partition AS _partition",
        "offset AS _offset",
        "timestamp AS _timestamp",
        "version AS _version",
    ]


def select_live(rows: DataFrame, types: Types) -> DataFrame:
    """Select the live rows with flattened columns, one per (partition, key)."""
    return rows.filter(~F.col("tombstone")).selectExpr(*build_select_list(types))


def select_deleted(rows: DataFrame, types: Types) -> DataFrame:
    """Select the tombstones with flattened columns, including their payloads."""
    return rows.filter(F.col("tombstone")).selectExpr(*build_select_list(types))


def build_live_sql(query: str, types: Types) -> str:
    """Return `select_live` as SQL over the result of a query. It ends in a WHERE clause."""
    return f"SELECT {', '.join(build_select_list(types))} FROM ({query}) WHERE NOT tombstone"  # noqa: S608


def build_view_queries(
    topic: str,
    silver: TableRef,
    bronze: TableRef,
    types: Types,
    version: int | None = None,
    have: DataType | None = None,
) -> dict[str, str]:
    """Build each view's SELECT statement, keyed by view name, optionally at a version of the latest table.

    Pass the stored value type as ``have`` if it may be outdated. Values are then cast to the topic's current type.
    """
    columns = ", ".join(build_select_list(types))
    log = ", ".join(quote_identifier(name) for name in RECORD_COLUMNS)
    table = f"{silver.sql()}{'' if version is None else f' VERSION AS OF {version}'}"
    if have is not None:
        table = f"(SELECT * EXCEPT (value), {build_widening_sql('value', have, types.value)} AS value FROM {table})"  # noqa: S608
    from_latest = f"FROM {table} WHERE bucket > -1"
    records = f"FROM {bronze.sql()} WHERE segment > -1 AND partition > -1 AND control IS NULL"
    live_view, deleted_view, log_view = list_view_names(topic)
    return {  # all identifiers are quoted
        live_view: f"SELECT {columns} {from_latest} AND NOT tombstone",
        deleted_view: f"SELECT {columns} {from_latest} AND tombstone AND control IS NULL",
        log_view: f"SELECT {log} {records}",
    }


def find_referenced_views(topic: str, topics: Collection[str], query: str, also: Set[str] = frozenset()) -> list[str]:
    """List a topic's views whose names appear as words in a query, except derived views that it defines itself.

    ``also`` adds views that the query needs nevertheless, as when it computes their names with ``IDENTIFIER`` or
    ``query_table`` (see `retry_with_computed_views`).
    """

    def is_referenced(view: str) -> bool:
        if view in list_derived_view_names(topic) and re.search(rf"(?i)\bAS\s+{view}\b|\b{view}\s+AS\s*\(", query):
            return False
        return re.search(rf"(?i)(?<!\w){view}(?!\w)", query) is not None

    return [view for view in list_available_views(topic, topics) if view in also or is_referenced(view)]


def prepend_views(definitions: Mapping[str, str], query: str) -> str:
    """Prepend view definitions to a query as common table expressions, leaving the session's views untouched.

    Args:
        definitions: The SELECT statement of each view.
        query: A query, optionally under ``EXPLAIN`` or ``DESCRIBE QUERY``. Other statements, such as SHOW, are returned
            unchanged.
    """
    described = DESCRIBE_TABLE.fullmatch(blank_comments(query))
    if described and described[1].strip("`").lower() in definitions:
        query = f"DESCRIBE QUERY SELECT * FROM {described[1]}"  # noqa: S608 - the name is one of our views
    match = QUERY.match(query)
    if match is None or not definitions:
        return query
    head = query[: match.end("head")]
    rest = query[match.end("head") :]
    views = ", ".join(f"{quote_identifier(name)} AS ({select})" for name, select in definitions.items())
    # Nest a query that has its own WITH clause, so that its definitions shadow ours.
    inner = f"(\n{strip_trailing_semicolons(rest, 'spark')}\n)" if match["first"].upper() == "WITH" else rest
    return f"{head} WITH {views} {inner}"


def create(log: TopicLog) -> None:
    """Create or update a topic's views in its catalog schema."""
    if "/" in log.root or log.owner is not None:
        return
    skipped: list[str] = []
    for name, select in build_view_queries(log.name, log.silver, log.table, log.types).items():
        with skip_if_restricted(skipped), tables.translate_errors(log.name):
            if name != log.name or not is_table(log.spark, log.root, name):
                define(log, name, select)
    if skipped:
        log_warning("%s Query the topic with %s or Lake.sql().", skipped[0], cli_hint("sql"))


def define(log: TopicLog, view: str, query: str, limits: Sequence[str] = ()) -> None:
    """Create or update one view in the catalog. ``limits`` are sentences for its comment about what it lacks."""
    is_flat = view != list_view_names(log.name)[2]
    catalog_views.define(
        log.spark,
        f"{quote_schema(log.root)}.{quote_identifier(view)}",
        query,
        mark=catalog_views.build_mark(log.name, view),
        comment=describe_view(log.name, view, published_table.locate(log), limits),
        column_comments=log.comments if is_flat else {},
    )


def is_marked(spark: SparkSession, schema: str, topic: str, view: str) -> bool:
    """Return whether the catalog has a view that is marked as this topic's."""
    qualified = f"{quote_schema(schema)}.{quote_identifier(view)}"
    return catalog_views.read_mark(spark, qualified) == catalog_views.build_mark(topic, view)


def find_reader_view(log: TopicLog) -> str | None:
    """Return the name of the catalog view that readers query if the topic has no published table. Runs no Spark job.

    The catalog is asked, because it may not allow views, or a formerly published table may have the name. The result
    only goes into reports, so a failure is not raised.
    """
    if "/" in log.root or published_table.locate(log) is not None:
        return None
    view = TableRef(name=(*log.root.split("."), log.name))
    try:
        catalog = log.spark.catalog
        is_view = catalog.tableExists(view.sql()) and catalog.getTable(view.sql()).tableType == "VIEW"
    except Exception as error:
        LOGGER.debug("%s: cannot look up the view: %s", log.name, error)
        return None
    return str(view) if is_view else None


def list_view_names(topic: str) -> tuple[str, str, str]:
    """Return the names of a topic's live, deleted and log views."""
    return topic, f"{topic}_deleted", f"{topic}_log"


def list_derived_view_names(topic: str) -> tuple[str, str]:
    """Return the names of a topic's fresh view and history view."""
    return f"{topic}_fresh", f"{topic}_history"


def list_available_views(topic: str, topics: Collection[str]) -> list[str]:
    """List all of a topic's views, except a derived view whose name belongs to one of the lake's ``topics``."""
    return [*list_view_names(topic), *(view for view in list_derived_view_names(topic) if view not in topics)]


def build_unknown_table_error(message: str, existing: Sequence[str]) -> NotFound:
    """Build the error for an unknown table from Spark's or DuckDB's message, listing the available views."""
    match = re.search(r"name (\S+) does not exist|`(?:\w+`\.`)*(\w+)`", message)
    name = (match[1] or match[2]).strip('"') if match else ""
    hint = did_you_mean(name, existing) if name else ""
    topic, _, suffix = name.lower().rpartition("_")
    if name.lower() in existing:
        hint = f" The view {name} exists only inside a query, under that name alone. Use SELECT or DESCRIBE."
    elif suffix == published_table.DEFAULT_NAME and topic in existing:
        hint = f" {topic} has not been published, or only to a catalog that this engine cannot read."
    return NotFound(
        f"{message}{hint} Views: {', '.join(existing) or 'none'}.",
        name="UNKNOWN_TABLE",
        table=name,
        existing=list(existing),
    )


def retry_with_computed_views[Result](run_query: Callable[[Set[str]], Result]) -> Result:
    """Run a query that may compute view names, retrying with each existing view that it reports as missing.

    Args:
        run_query: Runs the query with the given additional views (see `find_referenced_views`).
    """
    also: frozenset[str] = frozenset()
    while True:
        try:
            return run_query(also)
        except NotFound as error:
            name = error.details.get("table", "").lower()
            if name in also or name not in error.details.get("existing", ()):
                raise
            also |= {name}


def drop(spark: SparkSession, topic: str, schema: str) -> None:
    """Remove a topic's views from a catalog."""
    for name in list_view_names(topic):
        drop_view(spark, schema, name)


def drop_view(spark: SparkSession, schema: str, name: str) -> None:
    """Remove one view from a catalog. A table of that name stays."""
    with skip_if_restricted([]), tables.translate_errors(f"{schema}.{name}"):
        if not is_table(spark, schema, name):
            spark.sql(f"DROP VIEW IF EXISTS {quote_schema(schema)}.{quote_identifier(name)}")


def is_table(spark: SparkSession, schema: str, name: str) -> bool:
    """Return whether a table has a view's name, as a published table can."""
    qualified = f"{quote_schema(schema)}.{quote_identifier(name)}"
    return spark.catalog.tableExists(qualified) and spark.catalog.getTable(qualified).tableType != "VIEW"
