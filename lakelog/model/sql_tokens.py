"""Split the SQL of Spark or DuckDB into tokens, so that no caller mistakes a string or a comment for code.

Jobs read a source's ``select`` and ``where`` on every run, and may be deployed as a zip file without dependencies. This
module therefore uses no SQL library. It never rejects text: the engine reports syntax errors.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

COMMENT = "comment"
STRING = "string"
NUMBER = "number"
# A keyword or an identifier.
NAME = "name"
# One character of an operator or of punctuation.
SYMBOL = "symbol"
# The rest of the text, after a quotation mark or a comment that is never closed.
UNCLOSED = "unclosed"

_SYNTAX = {
    "spark": {
        COMMENT: r"--(?:\\\n|[^\r\n])*|/\*",
        STRING: r"""r'[^']*'|r"[^"]*"|'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\"""",
        NUMBER: r"\d+(?:\.\d*)?(?:e[+-]?\d+)?(?:bd|[lsydf])?(?!\w)",
        NAME: r"\w+|`(?:[^`]|``)*`",
        UNCLOSED: r"""['"`].*""",
        SYMBOL: r"\S",
    },
    "duckdb": {
        COMMENT: r"--[^\r\n]*|/\*",
        STRING: r"e'(?:[^'\\]|\\.|'')*'|'[^']*'|\$(?P<tag>(?!\d)\w*)\$.*?\$(?P=tag)\$",
        UNCLOSED: r"""(?:e?'|\$(?!\d)\w*\$).*|"[^"]*\Z""",
        NUMBER: r"\d+(?:\.\d*)?(?:e[+-]?\d+)?(?!\w)",
        NAME: r'\w[\w$]*|"(?:[^"]|"")*"',
        SYMBOL: r"\S",
    },
}
_TOKENS = {
    engine: re.compile("|".join(f"(?P<{kind}>{pattern})" for kind, pattern in kinds.items()), re.IGNORECASE | re.DOTALL)
    for engine, kinds in _SYNTAX.items()
}
# Both engines nest comments. In Spark, /*+ starts a hint instead.
_COMMENT_MARKS = {"spark": re.compile(r"/\*(?!\+)|\*/"), "duckdb": re.compile(r"/\*|\*/")}


class Token(NamedTuple):
    """A piece of SQL, at ``sql[start:end]``. The ``parts`` of a name are as written, with their quotes."""

    kind: str
    text: str
    start: int
    end: int
    parts: tuple[str, ...] = ()

    @property
    def word(self) -> str:
        """The text in upper case, for comparison with a keyword."""
        return self.text.upper()

    @property
    def path(self) -> tuple[str, ...]:
        """The unquoted parts of a name. Other tokens have none."""
        return tuple(part[1:-1].replace(part[0] * 2, part[0]) if part[0] in '`"' else part for part in self.parts)


class Edit(NamedTuple):
    """The replacement of ``sql[start:end]``."""

    start: int
    end: int
    text: str


def scan(sql: str, engine: str = "spark") -> Iterator[Token]:
    """Yield everything but white space. Each part of a qualified name is a token of its own."""
    position = 0
    while match := _TOKENS[engine].search(sql, position):
        kind = str(match.lastgroup)
        position = match.end()
        if match[0] == "/*":
            end = _find_comment_end(sql, position, engine)
            kind = COMMENT if end else UNCLOSED
            position = end or len(sql)
        text = sql[match.start() : position]
        yield Token(kind, text, match.start(), position, (text,) if kind == NAME else ())


def _find_comment_end(sql: str, position: int, engine: str) -> int | None:
    depth = 1
    for mark in _COMMENT_MARKS[engine].finditer(sql, position):
        depth += 1 if mark[0] == "/*" else -1
        if not depth:
            return mark.end()
    return None


def tokenize(sql: str, engine: str = "spark") -> list[Token]:
    """List the tokens without comments. A qualified name, such as ``shop.orders``, is one token."""
    tokens: list[Token] = []
    for token in scan(sql, engine):
        if token.kind == NAME and len(tokens) > 1 and tokens[-1].text == "." and tokens[-2].kind == NAME:
            start = tokens[-2].start
            tokens[-2:] = [Token(NAME, sql[start : token.end], start, token.end, tokens[-2].parts + token.parts)]
        elif token.kind != COMMENT:
            tokens.append(token)
    return tokens


def apply_edits(sql: str, edits: Iterable[Edit]) -> str:
    """Apply edits that do not overlap, and keep the rest of the text as it was written."""
    for edit in sorted(edits, reverse=True):
        sql = sql[: edit.start] + edit.text + sql[edit.end :]
    return sql


def blank_comments(sql: str, engine: str = "spark") -> str:
    """Replace comments with spaces, so that everything else keeps its position."""
    comments = (token for token in scan(sql, engine) if token.kind == COMMENT)
    return apply_edits(sql, (Edit(token.start, token.end, " " * len(token.text)) for token in comments))


def escape_variables(sql: str) -> str:
    """Keep ``${name}`` in the string literals of Spark SQL, which Spark would replace by a setting or by nothing."""
    if "${" not in sql:
        return sql
    edits = []
    for token in scan(sql):
        if token.kind != STRING or "${" not in token.text:
            continue
        if token.text[0] in "rR":
            # A raw string has no escapes, but Spark joins adjacent literals.
            quote = token.text[1]
            text = token.text.replace("${", f"${quote} r{quote}{{")
        else:
            text = re.sub(r"\\?\$(?=\{)|(\\.)", lambda match: match[1] or r"\u0024", token.text, flags=re.DOTALL)
        edits.append(Edit(token.start, token.end, text))
    return apply_edits(sql, edits)


def empty_strings(sql: str) -> str:
    """Replace each string literal of Spark SQL with an empty string literal."""
    return apply_edits(sql, (Edit(token.start, token.end, "''") for token in scan(sql) if token.kind == STRING))
