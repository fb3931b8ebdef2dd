"""Define a view in a catalog, and keep what its users have attached to it.

CREATE OR REPLACE VIEW makes a new object, without the grants and properties of the old one. An existing view is
therefore altered.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.model.names import format_properties, quote_identifier, quote_literal
from lakelog.model.records import format_ddl
from lakelog.model.table_comments import is_user_comment
from lakelog.storage.errors import is_unsupported

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The property that marks a view as lakelog's. Its value is the view's kind, as in `build_mark`.
MARK = "lakelog.view"


def build_mark(topic: str, view: str) -> str:
    """Return a view's kind: ``live``, or its suffix."""
    return view.removeprefix(topic).removeprefix("_") or "live"


def read_mark(spark: SparkSession, name: str) -> str | None:
    """Return the `MARK` of a view, or None if it has none or does not exist."""
    return _read_properties(spark, name).get(MARK) if spark.catalog.tableExists(name) else None


def read_query(spark: SparkSession, name: str) -> str:
    """Return the text of a view's query, or an empty string for a table."""
    rows = spark.sql(f"DESCRIBE TABLE EXTENDED {name}").collect()
    return next((row["data_type"] for row in rows if row["col_name"] == "View Text"), "")


def define(
    spark: SparkSession, name: str, query: str, *, mark: str, comment: str, column_comments: Mapping[str, str]
) -> None:
    """Create or alter the view with this quoted name.

    A user's comment on the view stays, and so does one on a column that ``column_comments`` does not have.
    """
    stored = _read_properties(spark, name) if spark.catalog.tableExists(name) else None
    # The live view of a topic orders_history must not inherit the grants on the history of the topic orders.
    if stored is None or stored.get(MARK, mark) != mark:
        _create(spark, name, _comment_columns(spark, query, column_comments), comment, {MARK: mark})
        return
    old_comment = spark.catalog.getTable(name).description
    if old_comment and is_user_comment(old_comment):
        comment = old_comment
    described = spark.sql(f"DESCRIBE TABLE {name}").collect()
    old_comments = {row["col_name"]: row["comment"] for row in described if row["comment"]}
    query = _comment_columns(spark, query, {**old_comments, **column_comments})
    try:
        spark.sql(f"ALTER VIEW {name} AS {query}")
    except Exception as error:
        if not is_unsupported(error):
            raise
        _create(spark, name, query, comment, {**stored, MARK: mark})
        return
    # Databricks promises to keep only the grants.
    kept = _read_properties(spark, name)
    missing = {key: text for key, text in {**stored, MARK: mark}.items() if key not in kept}
    if missing:
        spark.sql(f"ALTER VIEW {name} SET {format_properties(missing)}")
    if spark.catalog.getTable(name).description != comment:
        set_comment(spark, name, comment)


def _create(spark: SparkSession, name: str, query: str, comment: str, properties: Mapping[str, str]) -> None:
    clauses = f"COMMENT {quote_literal(comment)} {format_properties(properties)}"
    spark.sql(f"CREATE OR REPLACE VIEW {name} {clauses} AS {query}")


def set_comment(spark: SparkSession, name: str, comment: str) -> None:
    """Set the comment of the view with this quoted name."""
    from pyspark.errors import AnalysisException

    try:
        spark.sql(f"COMMENT ON TABLE {name} IS {quote_literal(comment)}")
    except AnalysisException:
        # Open-source Spark allows that statement only on tables.
        spark.sql(f"ALTER VIEW {name} SET {format_properties({'comment': comment})}")


def _read_properties(spark: SparkSession, name: str) -> dict[str, str]:
    """Read the properties, except those in which Spark stores the view's definition."""
    rows = spark.sql(f"SHOW TBLPROPERTIES {name}").collect()
    return {key: text for key, text in rows if not key.startswith("view.")}


def _comment_columns(spark: SparkSession, query: str, comments: Mapping[str, str]) -> str:
    """Return an equal query whose columns have comments.

    ALTER VIEW takes no column list, but a union has the comments of its first branch. That branch is empty, so the
    optimizer removes it.
    """
    if not comments:
        return query
    clauses = {name: f" COMMENT {quote_literal(text)}" for name, text in comments.items()}
    fields = ", ".join(
        f"{quote_identifier(field.name)}: {format_ddl(field.dataType)}{clauses.get(field.name, '')}"
        for field in spark.sql(query).schema
    )
    empty = f"SELECT commented.* FROM (SELECT CAST(NULL AS STRUCT<{fields}>) AS commented) WHERE false"  # noqa: S608
    return f"{empty} UNION ALL ({query})"
