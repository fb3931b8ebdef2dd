"""Split shell input into statements. A command is one line; SQL ends at a semicolon outside quotes and comments."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from lakelog.model.queries import ALLOWED_KEYWORDS, QUERY_KEYWORDS, get_first_keyword, strip_leading_comments
from lakelog.model.sql_tokens import (
    scan,
)

EXIT_COMMANDS = ("exit", "quit", r"\q")
SHELL_COMMANDS = (*EXIT_COMMANDS, "help", "?", "engine")
# The EXPLAIN modes of Spark and DuckDB.
EXPLAIN_MODES = ("EXTENDED", "FORMATTED", "CODEGEN", "COST", "ANALYZE")
# A line that starts with common CLI options, followed by a word.
LEADING_OPTIONS = re.compile(
    r"\s*(?=(?P<option>--\w+))(?:(?:--(?:json|yes|debug)|--(?:root|config)(?:=|[ \t]+)\S+)[ \t]+)+"
    r"(?P<verb>[\w-]+)(?![\w-])[^\n]*(?:\n|\Z)"
)

Commands = Mapping[str, Sequence[str]]


def find_unknown_word(text: str, verbs: Commands) -> str | None:
    """Return the first word unless it starts a command or a query. Return None if there are only comments so far."""
    rest = strip_leading_comments(text).lstrip("; \t\n")
    if not rest or rest.startswith("/*"):
        return None
    word = rest.split()[0].rstrip(";")
    return None if word.lower() in (*verbs, *SHELL_COMMANDS) or get_first_keyword(rest) in ALLOWED_KEYWORDS else word


def is_command(text: str, verbs: Commands) -> bool:
    """Return whether a line is a CLI command. EXPLAIN followed by a query is SQL."""
    words = text.split()
    if words[0].lower() != "explain":
        return words[0].lower() in verbs
    return (
        words[0] != "EXPLAIN"
        and get_first_keyword(" ".join(words[1:])) not in (*QUERY_KEYWORDS, *EXPLAIN_MODES)
        and "explain" in verbs
    )


def match_leading_options(text: str, verbs: Commands) -> re.Match[str] | None:
    """Match a first line that has CLI options before a command, which SQL would silently treat as a comment.

    The match has the groups ``option`` (the first option) and ``verb`` (the command).
    """
    match = LEADING_OPTIONS.match(text)
    return match if match is not None and match["verb"].lower() in verbs else None


def split_first_statement(text: str, verbs: Commands, engine: str) -> tuple[str, str, str] | None:
    """Split text into leading whitespace and comments, the first statement, and the rest.

    Return None if the statement is incomplete. Text without a statement is returned entirely in the first part.
    """
    option_line = re.match(r"\s*(--help|-h)[ \t;]*\n", text) or match_leading_options(text, verbs)
    if option_line:
        return "", option_line[0], text[option_line.end() :]
    body = text
    while (shorter := strip_leading_comments(body).lstrip("; \t\r\n")) != body:
        body = shorter
    before = text[: len(text) - len(body)]
    if not body:
        return text, "", ""
    if body.startswith("/*"):
        return None
    line = body.split("\n", 1)[0]
    words = line.rstrip(";").split()
    if words[0].lower() in SHELL_COMMANDS or is_command(line, verbs) or find_unknown_word(body, verbs) is not None:
        return before, line, body[len(line) :]
    end = next((token.end for token in scan(body, engine) if token.text == ";"), None)
    return None if end is None else (before, body[:end], body[end:])


def split_statements(lines: Iterable[str], verbs: Commands, engine: Callable[[], str]) -> Iterator[tuple[int, str]]:
    """Yield each statement of a script with the number of its first line. The last one needs no semicolon.

    Args:
        verbs: The CLI commands.
        engine: Returns the current SQL engine. It is called before each statement, because a script can change it.
    """
    text = ""
    number = 1
    for index, line in enumerate(lines):
        # Windows editors write a byte order mark.
        line = line.removeprefix("\ufeff") if index == 0 else line
        text += line if line.endswith("\n") else f"{line}\n"
        while text and (parts := split_first_statement(text, verbs, engine())) is not None:
            before, statement, text = parts
            number += before.count("\n")
            if statement:
                yield number, statement
            number += statement.count("\n")
    rest = strip_leading_comments(text)
    if rest:
        yield number + text[: len(text) - len(rest)].count("\n"), rest
