"""Check that a Spark SQL statement is read-only, without running it.

Spark's parser makes the decision. Its grammar allows only a query inside a common table expression, and EXPLAIN
executes nothing. So if ``EXPLAIN WITH q AS (text) SELECT 1`` parses, ``text`` alone is a query or a syntax error.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest
from lakelog.model.queries import (
    DUCKDB_KEYWORDS,
    METADATA_KEYWORDS,
    build_not_a_query_error,
    classify_statement,
    split_explain,
    strip_trailing_semicolons,
)
from lakelog.model.sql_tokens import scan
from lakelog.model.text import choose_hint

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def validate_query(spark: SparkSession, text: str) -> str:
    """Check that ``text`` is a single read-only statement, and return the text to execute.

    Raises:
        InvalidRequest: It is not a single query (NOT_A_QUERY), or has a syntax error (INVALID_QUERY).
    """
    # Strip leading comments from the result, so that a statement cannot hide in one that Spark parses differently.
    text, keyword = classify_statement(text)
    if keyword in METADATA_KEYWORDS:
        return text
    if keyword in DUCKDB_KEYWORDS:
        raise _build_dialect_error(keyword)
    if keyword == "EXPLAIN":
        mode, inner = split_explain(text)
        if mode.upper() == "ANALYZE":
            raise _build_dialect_error("EXPLAIN ANALYZE")
        return f"EXPLAIN {mode} {validate_query(spark, inner)}"
    trimmed = strip_trailing_semicolons(text, "spark")
    for candidate in dict.fromkeys((text, trimmed)):
        if _is_query(spark, candidate):
            return candidate
    error = _find_syntax_error(spark, f"EXPLAIN {trimmed}")
    if error is None:
        raise build_not_a_query_error(f"This {keyword} statement is not read-only")
    if any(_is_query(spark, text[: token.start]) for token in scan(text) if token.text == ";"):
        raise build_not_a_query_error("The SQL text contains more than one statement")
    raise InvalidRequest(f"Invalid query: {error}", name="INVALID_QUERY")


def _build_dialect_error(start: str) -> InvalidRequest:
    option = choose_hint("engine='duckdb'", "--engine duckdb")
    return build_not_a_query_error(f"A query cannot start with {start} in Spark", f" It can with {option}.")


def _is_query(spark: SparkSession, text: str) -> bool:
    return _find_syntax_error(spark, f"EXPLAIN WITH lakelog_query AS ({text}\n) SELECT 1") is None


def _find_syntax_error(spark: SparkSession, statement: str) -> str | None:
    """Return the syntax error in an EXPLAIN statement, or None. Omit the position, which is not the user's."""
    from pyspark.errors import ParseException

    try:
        spark.sql(statement)
    except ParseException as error:
        first_line = next((line for line in str(error).splitlines() if line.strip()), "")
        return re.sub(r"\s*\(line \d+, pos \d+\)", "", first_line).strip()
    return None
