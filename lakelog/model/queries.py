"""Classify SQL statements by their first keyword, and reject those that cannot be queries."""

from __future__ import annotations

import re

from lakelog.arguments import check_text
from lakelog.errors import InvalidRequest
from lakelog.model.config import did_you_mean

COMMENT = r"--[^\n]*(?:\n|\Z)|/\*.*?\*/"
BEFORE = re.compile(rf"(?:\s|{COMMENT})*", re.DOTALL)
BEHIND = re.compile(rf";(?:\s|;|{COMMENT})*\Z", re.DOTALL)
QUERIES = ("SELECT", "WITH", "VALUES", "FROM", "TABLE", "(")
# Keywords of statements that only return metadata.
TELLING = ("SHOW", "DESCRIBE", "DESC")
BEGINNINGS = (*QUERIES, *TELLING, "EXPLAIN")
KINDS = "SELECT, WITH … SELECT, VALUES, SHOW, DESCRIBE or EXPLAIN"


def without_comments_before(text: str) -> str:
    """Strip leading whitespace and comments."""
    return text[BEFORE.match(text).end() :]  # type: ignore[union-attr]


def begun(text: str) -> tuple[str, str]:
    """Return a statement without its leading comments, and its first keyword in upper case.

    Raises:
        InvalidRequest: The keyword cannot start a query, or the text is not valid UTF-8.
    """
    check_text("query", text)
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise refusal(
            f"The SQL text is not valid UTF-8 ({text[error.start : error.end]!a} after {text[: error.start]!r})"
        ) from error
    text = without_comments_before(text)
    keyword = first_word(text)
    if keyword == "EXPLAIN":
        begun(explained(text)[1])
    elif keyword not in BEGINNINGS:
        hint = "" if keyword in ("DELETE", "SET") else did_you_mean(keyword, BEGINNINGS)
        raise refusal(
            f"A query cannot start with {keyword or repr(text[0])}" if text else "The SQL text is empty", hint
        )
    return text, keyword


def first_word(text: str) -> str:
    """Return the leading word in upper case or the leading parenthesis, or "" if there is neither."""
    match = re.match(r"\w+|\(", text)
    return match[0].upper() if match else ""


def explained(text: str) -> tuple[str, str]:
    """Split an EXPLAIN statement into its mode and the statement to explain."""
    inner = without_comments_before(text[len("EXPLAIN") :])
    mode = re.match(r"(EXTENDED|FORMATTED|CODEGEN|COST)\b", inner, re.IGNORECASE)
    return (mode[0], inner[mode.end() :]) if mode else ("", inner)


def refusal(problem: str, hint: str = "") -> InvalidRequest:
    """Build the NOT_A_QUERY error. ``problem`` is a sentence without its final period."""
    return InvalidRequest(f"{problem}.{hint} Nothing was run. Use a single {KINDS} statement.", name="NOT_A_QUERY")
