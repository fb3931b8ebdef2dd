"""DuckDB queries: statements that write are never run, however they are wrapped."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import duckdb
import pytest

from lakelog import InvalidRequest, NotFound
from lakelog.api.queries.duckdb_query import query_topics
from lakelog.api.queries.sql_time_travel import PinnedQuery
from lakelog.storage.deltars.rows import Rows

COPY = "COPY (SELECT 1 AS a) TO '{file}'"
PIVOT = "PIVOT (SELECT 1 AS a, 2 AS b) ON a USING sum(b)"
# Before DuckDB 2, a nested COPY is a syntax error.
WITHIN = [f"WITH x AS ({COPY}) SELECT 1", f"EXPLAIN (ANALYZE) WITH x AS ({COPY}) SELECT 1"]
WRITES = [
    COPY,
    f"EXPLAIN {COPY}",
    f"EXPLAIN (ANALYZE) {COPY}",
    f"explain /* ( */ ( format json , analyze ) {COPY}",
    f"EXPLAIN (ANALYZE true, FORMAT JSON) {COPY}",
    "EXPLAIN (ANALYZE) CREATE TABLE t AS SELECT 1",
    "EXPLAIN (ANALYZE) ATTACH '{file}'",
    "EXPLAIN (ANALYZE) WITH x AS (SELECT 1 AS a) INSERT INTO t SELECT * FROM x",
    *WITHIN,
    f"EXPLAIN ANALYZE {COPY}",
    f"{PIVOT}; {COPY}",
    f"EXPLAIN (ANALYZE) COPY ({PIVOT}) TO '{{file}}'",
    f"WITH x AS ({PIVOT}) INSERT INTO t FROM x",
    f"SELECT 1; {COPY}",
    f"EXPLAIN SELECT 1; {COPY}",
]
# These may be rejected as invalid instead of as writes.
UNREADABLE = [
    f"EXPLAIN (/* so */ ANALYZE) {COPY}",
    f"EXPLAIN (FORMAT 'json', ANALYZE) {COPY}",
    f"WITH x AS ({COPY}) {PIVOT}",
    f"SELECT * FROM query('{COPY.replace(chr(39), chr(39) * 2)}')",
]
QUERIES = [
    "EXPLAIN SELECT 1",
    "EXPLAIN (SELECT 1)",
    "EXPLAIN (FORMAT JSON) SELECT 1;",
    "EXPLAIN (ANALYZE) (SELECT 1) UNION ALL SELECT 2 -- done",
    "EXPLAIN DESCRIBE SELECT 1",
    "/* first */ SELECT 1;",
    "WITH x AS (SELECT 'COPY' AS copy) FROM x",
    "VALUES (1)",
    "SUMMARIZE SELECT 1",
    "EXPLAIN ANALYZE SELECT 1",
    f"{PIVOT}; -- done",
    f"WITH x AS ({PIVOT}) SELECT ';' FROM x",
    "UNPIVOT (SELECT 1 AS a) ON a",
    "FROM range(3)",
    "SHOW TABLES",
    "DESCRIBE SELECT 1 AS a",
    "SELECT 1 AS a, 2 AS a",
]


def run_query(topics, opened, query, at) -> Rows:
    return query_topics(topics, opened, PinnedQuery(query, {}, query), at)


def execute_query(query: str) -> Rows:
    def opened(name: str) -> Any:
        raise AssertionError(name)

    return run_query([], opened, query, None)


@pytest.mark.parametrize("text", [*WRITES, *UNREADABLE])
def test_writes_are_rejected(text: str, tmp_path: Path) -> None:
    file = tmp_path / "written.csv"
    with pytest.raises(InvalidRequest) as refused:
        execute_query(text.format(file=file))
    not_understood = text in UNREADABLE or (text in WITHIN and duckdb.__version__.startswith("1."))
    assert refused.value.name == "NOT_A_QUERY" or not_understood
    assert refused.value.exit_code == 2
    assert not file.exists()


def test_nested_comment_cannot_hide_write(tmp_path: Path) -> None:
    """DuckDB nests comments, so it would parse this text as EXPLAIN (ANALYZE) COPY."""
    file = tmp_path / "written.csv"
    with pytest.raises(InvalidRequest, match="not a query"):
        execute_query(f"EXPLAIN /* /* */ SELECT 1 -- */ (ANALYZE) {COPY.format(file=file)}")
    assert not file.exists()


# Internal views that DuckDB uses for SHOW and DESCRIBE.
OF_DUCKDB = ("duckdb_columns", "duckdb_databases", "duckdb_tables", "duckdb_views", "sqlite_master", "pg_tables")


@pytest.mark.long
@pytest.mark.parametrize("query", ["SHOW TABLES", "SHOW ALL TABLES", "DESCRIBE", "SHOW DATABASES"])
def test_topics_may_share_duckdb_view_names(query: str) -> None:
    def opened(name: str) -> Any:
        return SimpleNamespace(
            read_views=lambda names, at: {view: execute_query(f"SELECT 1 AS of_{name}") for view in names}
        )

    listed = sorted(
        name + suffix for name in (*OF_DUCKDB, "orders") for suffix in ("", "_deleted", "_log", "_fresh", "_history")
    )
    actual = run_query((*OF_DUCKDB, "orders"), opened, query, None).collect()
    if "TABLES" in query or query == "DESCRIBE":
        assert sorted(row["name"] for row in actual) == listed
    for name in (*OF_DUCKDB, "orders"):
        assert (
            run_query((*OF_DUCKDB, "orders"), opened, f"DESCRIBE {name}", None).collect()[0]["column_name"]
            == f"of_{name}"
        )
        assert run_query((*OF_DUCKDB, "orders"), opened, f"SELECT * FROM {name}", None).columns == [f"of_{name}"]


def test_show_lists_topic_named_in_statement() -> None:
    def opened(name: str) -> Any:
        return SimpleNamespace(read_views=lambda names, at: {view: execute_query("SELECT 1 AS n") for view in names})

    for query in ("SHOW TABLES", "SHOW ALL TABLES", "SHOW TABLES -- orders", "/* tables_log */ SHOW TABLES"):
        actual = run_query(("orders", "tables"), opened, query, None).collect()
        assert sorted(row["name"] for row in actual) == [
            f"{name}{kind}" for name in ("orders", "tables") for kind in ("", "_deleted", "_fresh", "_history", "_log")
        ], query


def test_computed_view_names_resolve() -> None:
    topic = SimpleNamespace(
        read_views=lambda names, at: {view: execute_query(f"SELECT '{view}' AS name") for view in names}
    )
    for table in (
        "query_table('orders' || '_log')",
        "query_table('ord' || 'ers_log')",
        "query('FROM orders' || '_log')",
    ):
        frame = run_query(
            ("orders",),
            lambda _: topic,
            f"SELECT o.name, p.name AS other FROM {table} o, query_table('Or' || 'ders') p",
            None,
        )
        assert [row.asDict() for row in frame.collect()] == [{"name": "orders_log", "other": "orders"}], table
    with pytest.raises(NotFound, match="Did you mean orders_log"):
        run_query(("orders",), lambda _: topic, "SELECT * FROM query_table('orders' || '_lok')", None)


@pytest.mark.parametrize("text", QUERIES)
def test_read_only_statements_run(text: str) -> None:
    assert execute_query(text).columns
