"""Find the tables that a query reads, with their time travel clauses, and put other tables in their place."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from lakelog.errors import InvalidRequest
from lakelog.model.point_in_time import EXAMPLE_TIMESTAMP, parse_timestamp
from lakelog.model.queries import COMMENT

FLAGS = re.IGNORECASE | re.DOTALL
STRINGS = {
    "spark": r"""(?<!\w)r(?:'[^']*'|"[^"]*")|'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\"""",
    "duckdb": r"(?<!\w)e'(?:[^'\\]|\\.)*'|'[^']*'|\$(?P<tag>[a-z_]*)\$.*?\$(?P=tag)\$",
}
NAME_PARTS = {"spark": r"\w+|`(?:[^`]|``)*`", "duckdb": r'\w+|"(?:[^"]|"")*"'}
GAP = rf"(?:\s|{COMMENT})"
TRAVEL = re.compile(
    rf"@v(?P<suffix>\d+)|{GAP}*(?:FOR\s+)?(?P<kind>VERSION|SYSTEM_VERSION|TIMESTAMP|SYSTEM_TIME)\s+AS\s+OF\s*"
    r"""(?:(?P<literal>\d+\b|(?:(?:TIMESTAMP|DATE)\s*)?(?:'[^']*'|"[^"]*"))(?!\s*(?:[+|:]|-(?!-))))?""",
    FLAGS,
)
# The keywords that end a FROM clause.
CLAUSES = (
    "SELECT|WHERE|GROUP|HAVING|ORDER|SORT|CLUSTER|DISTRIBUTE|LIMIT|OFFSET|WINDOW|QUALIFY|UNION|EXCEPT|MINUS|INTERSECT"
)
JOINS = "JOIN|INNER|LEFT|RIGHT|FULL|CROSS|NATURAL|SEMI|ANTI|ASOF|POSITIONAL|ON|USING|LATERAL|PIVOT|UNPIVOT"
NO_ALIAS = re.compile(rf"[),;|]|{CLAUSES}|{JOINS}", FLAGS)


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


def _tokenize(query: str, engine: str) -> list[re.Match[str]]:
    part = f"(?:{NAME_PARTS[engine]})"
    pattern = rf"(?P<comment>{COMMENT})|{STRINGS[engine]}|(?P<name>{part}(?:\s*\.\s*{part})*)|\S"
    return [token for token in re.finditer(pattern, query, FLAGS) if not token["comment"]]


def split_name(text: str, engine: str) -> tuple[str, ...]:
    """Split a qualified name into its unquoted parts."""
    parts = re.findall(NAME_PARTS[engine], text)
    return tuple(part[1:-1].replace(part[0] * 2, part[0]) if part[0] in '`"' else part for part in parts)


def find_references(query: str, engine: str) -> list[TableReference]:
    """List the names in the position of a table. They include table functions and the query's own WITH names."""
    tokens = _tokenize(query, engine)
    references = []
    # For each open parenthesis, whether a comma separates tables.
    in_from = [False]
    expects_table = False
    previous = ""
    for index, token in enumerate(tokens):
        word = token[0].upper()
        if word in ("(", "["):
            in_from.append(expects_table)
        elif word in (")", "]"):
            in_from = in_from[:-1] or [False]
            expects_table = False
        elif word in ("JOIN", "TABLE") or (word == "FROM" and previous != "DISTINCT"):
            in_from[-1] = True
            expects_table = True
        elif re.fullmatch(f"{CLAUSES}|WITH|VALUES", word):
            in_from[-1] = False
            expects_table = False
        else:
            if expects_table and token["name"]:
                travel = TRAVEL.match(query, token.end())
                end = (travel or token).end()
                following = next((later[0] for later in tokens[index:] if later.start() >= end), ";")
                alias = None
                if previous != "TABLE" and NO_ALIAS.fullmatch(following):
                    alias = re.findall(NAME_PARTS[engine], token[0])[-1]
                references.append(TableReference(split_name(token[0], engine), token.start(), end, alias, travel))
            expects_table = word == "," and in_from[-1]
        previous = word
    return references


def replace_references(query: str, engine: str, replacements: Mapping[TableReference, str]) -> str:
    """Replace tables and their time travel clauses by other names. ``shop.orders.id`` becomes ``orders.id``."""
    edits = {
        reference.start: (reference.end, f"{name} AS {reference.alias} " if reference.alias else f"{name} ")
        for reference, name in replacements.items()
    }
    tables = {reference.start for reference in find_references(query, engine)}
    qualifiers = {tuple(map(str.lower, reference.name)) for reference in replacements if len(reference.name) > 1}
    for token in _tokenize(query, engine):
        if token["name"] and token.start() not in tables:
            for qualifier in qualifiers:
                if split_name(token[0].lower(), engine)[: len(qualifier)] == qualifier:
                    kept = re.findall(NAME_PARTS[engine], token[0])[len(qualifier) - 1 :]
                    edits[token.start()] = (token.end(), ".".join(kept))
    for start, (end, text) in sorted(edits.items(), reverse=True):
        query = query[:start] + text + query[end:]
    return query
