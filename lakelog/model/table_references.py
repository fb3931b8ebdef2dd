"""Find the tables that a query reads, with their time travel clauses, and put other tables in their place."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from lakelog.errors import InvalidRequest
from lakelog.model.point_in_time import EXAMPLE_TIMESTAMP, parse_timestamp
from lakelog.model.sql_tokens import NAME, Edit, Token, apply_edits, blank_comments, tokenize

TRAVEL = re.compile(
    r"@v(?P<suffix>\d+)|\s*(?:FOR\s+)?(?P<kind>VERSION|SYSTEM_VERSION|TIMESTAMP|SYSTEM_TIME)\s+AS\s+OF\s*"
    r"""(?:(?P<literal>\d+\b|(?:(?:TIMESTAMP|DATE)\s*)?(?:'[^']*'|"[^"]*"))(?!\s*(?:[-+:]|\|(?!>))))?""",
    re.IGNORECASE,
)
# Spark reserves few words, so `cluster` or `offset` can be an alias. The next patterns therefore recognize a clause
# by its first words, as `_read_ahead` returns them.
SET_OPERATOR = "UNION|EXCEPT|MINUS|INTERSECT"
BY_CLAUSE = "(?:GROUP|ORDER|SORT|CLUSTER|DISTRIBUTE) BY"
JOIN = "(?:(?:NATURAL|INNER|CROSS|LEFT|RIGHT|FULL|OUTER|SEMI|ANTI) )*JOIN"
# A clause whose commas do not separate tables.
END_OF_TABLES = re.compile(rf"(?:SELECT(?! [,);])|{BY_CLAUSE}|WINDOW \S+ AS|LATERAL VIEW|{SET_OPERATOR}|\| >) ")
AFTER_ALIAS = rf"[,);|]|{JOIN}|ON|USING|LATERAL|{BY_CLAUSE}|{SET_OPERATOR}"
# What follows a table that has no alias.
NO_ALIAS = re.compile(
    rf"{END_OF_TABLES.pattern}|(?:{AFTER_ALIAS}|(?:UN)?PIVOT (?:\(|INCLUDE|EXCLUDE)|(?:WHERE|HAVING)(?! [,);])"
    rf"|(?:LIMIT|OFFSET|QUALIFY)(?! (?:{AFTER_ALIAS}|WHERE|LIMIT|OFFSET) )) "
)
# What follows a name that WITH defines: optionally its columns, and then its query, with both parentheses emptied.
DEFINITION = re.compile(r"(?:\(\))?AS\(\)")
DUCKDB_JOINS = ("ASOF ", "POSITIONAL ")
# The functions whose arguments can contain the word FROM.
FUNCTIONS_WITH_FROM = ("EXTRACT", "TRIM", "SUBSTRING", "SUBSTR", "OVERLAY")


class _Place(Enum):
    """What the text at one level of parentheses is listing."""

    TABLES = auto()
    ROWS = auto()
    ARGUMENTS = auto()
    OTHER = auto()


class TableReference(NamedTuple):
    """A table in a query.

    Attributes:
        name: The unquoted parts of its name.
        start: Where the name starts.
        end: Where the name and its time travel clause end.
        alias: The alias that a replacement needs so that qualified columns still resolve, if any.
        travel: Its time travel clause, if any.
    """

    name: tuple[str, ...]
    start: int
    end: int
    alias: str | None
    travel: re.Match[str] | None

    def parse_point(self) -> str:
        """Return the time travel clause as a value of ``at``. Raise `InvalidRequest` unless it has a literal."""
        assert self.travel is not None
        if self.travel["suffix"]:
            return self.travel["suffix"]
        clause = f"{self.travel['kind'].upper()} AS OF"
        if not self.travel["literal"]:
            raise InvalidRequest(
                f"Invalid query: {clause} needs a literal after the view {'.'.join(self.name)}.",
                fix=f"Write VERSION AS OF 3 or TIMESTAMP AS OF '{EXAMPLE_TIMESTAMP}Z'.",
                name="INVALID_QUERY",
            )
        point = re.sub(r"""^[^'"]*['"]|['"]$""", "", self.travel["literal"])
        if "TIME" in clause:
            parse_timestamp(point, what=clause)
        return point


def _read_ahead(tokens: Sequence[Token], index: int) -> str:
    """Return the next few words, each followed by a space, and then a semicolon."""
    return "".join(f"{token.word.replace(' ', '_')} " for token in tokens[index : index + 6]) + "; "


def _locate_tables(tokens: Sequence[Token]) -> Iterator[int]:
    """Yield the index of each name that follows FROM, JOIN, TABLE or a comma between tables."""
    places = [_Place.OTHER]
    expects_table = False
    previous = ""
    for index, token in enumerate(tokens):
        word = token.word
        is_table_position = expects_table
        expects_table = False
        if word in ("(", "[", "{") and is_table_position:
            places.append(_Place.TABLES)
            expects_table = True
        elif word in ("(", "[", "{"):
            places.append(_Place.ARGUMENTS if previous in FUNCTIONS_WITH_FROM else _Place.OTHER)
        elif word in (")", "]", "}"):
            places = places[:-1] or [_Place.OTHER]
        elif word == ",":
            expects_table = places[-1] is _Place.TABLES
        elif word in ("FROM", "JOIN", "TABLE"):
            if previous not in ("AS", ".") and (previous, word) != ("DISTINCT", "FROM"):
                expects_table = places[-1] is not _Place.ARGUMENTS and _read_ahead(tokens, index + 1)[0] != ","
            if expects_table:
                places[-1] = _Place.TABLES
        elif END_OF_TABLES.match(_read_ahead(tokens, index)) or (word == "WITH" and is_table_position):
            places[-1] = _Place.OTHER
        elif word == "VALUES" and is_table_position:
            places[-1] = _Place.ROWS
        elif places[-1] is _Place.ROWS and token.kind == NAME and previous in (")", "AS"):
            # The alias of an inline table ends its rows.
            places[-1] = _Place.TABLES
        elif is_table_position and token.kind == NAME:
            yield index
        previous = word


def find_references(query: str, engine: str) -> list[TableReference]:
    """List the names in the position of a table. They include table functions and the query's own WITH names."""
    tokens = tokenize(query, engine)
    code = blank_comments(query, engine)
    references = []
    for index in _locate_tables(tokens):
        name = tokens[index]
        travel = TRAVEL.match(code, name.end)
        end = travel.end() if travel else name.end
        following = _read_ahead(tokens, bisect_left(tokens, end, key=lambda token: token.start))
        lacks_alias = NO_ALIAS.match(following) or (engine == "duckdb" and following.startswith(DUCKDB_JOINS))
        alias = name.parts[-1] if lacks_alias and tokens[index - 1].word != "TABLE" else None
        references.append(TableReference(name.path, name.start, end, alias, travel))
    return references


def is_defined_by_query(query: str, engine: str, reference: TableReference) -> bool:
    """Return whether a WITH clause before the reference has finished defining its name."""
    if len(reference.name) > 1:
        return False
    tokens = tokenize(query[: reference.start], engine)
    # Drop the content of closed parentheses: a name that a subquery defines is unknown outside that subquery.
    visible: list[Token] = []
    starts: list[int] = []
    for token in tokens:
        if token.text == ")" and starts:
            del visible[starts.pop() :]
        visible.append(token)
        if token.text == "(":
            starts.append(len(visible))
    return any(
        [part.lower() for part in token.path] == [reference.name[0].lower()]
        and DEFINITION.match("".join(later.word for later in visible[index + 1 :]))
        for index, token in enumerate(visible)
    )


def replace_references(query: str, engine: str, replacements: Mapping[TableReference, str]) -> str:
    """Replace tables and their time travel clauses by other names. ``shop.orders.id`` becomes ``orders.id``."""
    edits = [
        Edit(reference.start, reference.end, f"{name} AS {reference.alias} " if reference.alias else f"{name} ")
        for reference, name in replacements.items()
    ]
    tokens = tokenize(query, engine)
    tables = set(_locate_tables(tokens))
    qualifiers = {tuple(map(str.lower, reference.name)) for reference in replacements if len(reference.name) > 1}
    for index, token in enumerate(tokens):
        path = tuple(map(str.lower, token.path))
        lengths = [len(qualifier) for qualifier in qualifiers if path[: len(qualifier)] == qualifier]
        if lengths and index not in tables:
            edits.append(Edit(token.start, token.end, ".".join(token.parts[max(lengths) - 1 :])))
    return apply_edits(query, edits)
