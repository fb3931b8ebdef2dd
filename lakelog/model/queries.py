"""Classify SQL statements by their first keyword, and reject those that cannot be queries."""

from __future__ import annotations

import re

from lakelog.errors import InvalidRequest
from lakelog.model.arguments import validate_text
from lakelog.model.config import did_you_mean
from lakelog.model.hints import command_hint
from lakelog.model.sql_tokens import COMMENT, scan, tokenize

DUCKDB_KEYWORDS = ("SUMMARIZE", "PIVOT", "UNPIVOT")
QUERY_KEYWORDS = ("SELECT", "WITH", "VALUES", "FROM", "TABLE", "(", *DUCKDB_KEYWORDS)
# Keywords of statements that only return metadata.
METADATA_KEYWORDS = ("SHOW", "DESCRIBE", "DESC")
ALLOWED_KEYWORDS = (*QUERY_KEYWORDS, *METADATA_KEYWORDS, "EXPLAIN")
ALLOWED_STATEMENTS = "SELECT, WITH … SELECT, VALUES, SHOW, DESCRIBE or EXPLAIN"


def strip_leading_comments(text: str) -> str:
    """Strip leading whitespace and comments."""
    # The text may also be a command of the shell, so a backslash does not continue a comment as it does in Spark.
    return next((text[token.start :] for token in scan(text, "duckdb") if token.kind != COMMENT), "")


def strip_trailing_semicolons(text: str, engine: str) -> str:
    """Strip the semicolons that end a statement, and the comments after them."""
    tokens = tokenize(text, engine)
    while tokens and tokens[-1].text == ";":
        text = text[: tokens.pop().start]
    return text


def classify_statement(text: str) -> tuple[str, str]:
    """Return a statement without its leading comments, and its first keyword in upper case.

    Raises:
        InvalidRequest: The keyword cannot start a query, or the text is not valid UTF-8.
    """
    validate_text("query", text)
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise build_not_a_query_error(
            f"The SQL text is not valid UTF-8 ({text[error.start : error.end]!a} after {text[: error.start]!r})"
        ) from error
    text = strip_leading_comments(text)
    keyword = get_first_keyword(text)
    if keyword == "EXPLAIN":
        classify_statement(split_explain(text)[1])
    elif keyword not in ALLOWED_KEYWORDS:
        hint = "" if keyword in ("DELETE", "SET") else did_you_mean(keyword, ALLOWED_KEYWORDS)
        if keyword == "RESTORE":
            hint = f" To restore a topic, use {command_hint('Topic.restore()', 'restore', 'TOPIC', to='VERSION')}."
        raise build_not_a_query_error(
            f"A query cannot start with {keyword or repr(text[0])}" if text else "The SQL text is empty", hint
        )
    return text, keyword


def get_first_keyword(text: str) -> str:
    """Return the leading word in upper case or the leading parenthesis, or "" if there is neither."""
    match = re.match(r"\w+|\(", text)
    return match[0].upper() if match else ""


def split_explain(text: str) -> tuple[str, str]:
    """Split an EXPLAIN statement into its mode and the statement to explain."""
    inner = strip_leading_comments(text[len("EXPLAIN") :])
    mode = re.match(r"(EXTENDED|FORMATTED|CODEGEN|COST|ANALYZE)\b", inner, re.IGNORECASE)
    return (mode[0], inner[mode.end() :]) if mode else ("", inner)


def build_not_a_query_error(problem: str, hint: str = "") -> InvalidRequest:
    """Build the NOT_A_QUERY error. ``problem`` is a sentence without its final period."""
    return InvalidRequest(
        f"{problem}.{hint}",
        effect="Nothing was run.",
        fix=f"Use a single {ALLOWED_STATEMENTS} statement.",
        name="NOT_A_QUERY",
    )
