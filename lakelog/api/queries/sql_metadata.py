"""Spark's statements that look a name up in the catalog, where the views of a query do not exist."""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from itertools import takewhile
from typing import TYPE_CHECKING

from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.queries.sql_time_travel import PUBLISHED, VIEW, NameResolver
from lakelog.errors import InvalidRequest
from lakelog.latest import views
from lakelog.model.hints import command_hint
from lakelog.model.names import TableRef, quote_literal
from lakelog.model.queries import strip_trailing_semicolons
from lakelog.model.sql_tokens import STRING, Edit, Token, apply_edits, tokenize
from lakelog.model.warning import warn

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# These match the words of a statement, in upper case and separated by spaces.
LISTING = re.compile(r"""SHOW (?P<kind>TABLES|VIEWS)(?: (?:LIKE )?['"](?P<pattern>[^'"]*)['"])?""")
SHOW_COLUMNS = re.compile(r"SHOW COLUMNS (?:IN|FROM) `?(\w+)`?")
# The first two words of a statement about the table that its third word names.
ABOUT_TABLE = re.compile(r"DESC(?:RIBE)? (?:DETAIL|HISTORY)|SHOW TBLPROPERTIES")


def _join_words(query: str) -> str:
    return " ".join(token.word for token in tokenize(strip_trailing_semicolons(query, "spark")))


def list_tables(context: LakeContext, query: str) -> DataFrame | None:
    """Answer SHOW TABLES or SHOW VIEWS with the names of the session and of the lake. None for other statements."""
    match = LISTING.fullmatch(_join_words(query))
    if match is None:
        return None
    listing = context.spark.sql(query)
    rows = {row[1]: tuple(row) for row in listing.collect()}
    patterns = ("*" if match["pattern"] is None else match["pattern"]).lower().split("|")
    for name in NameResolver(context, "spark").list_names():
        is_listed = name.kind == VIEW or match["kind"] == "TABLES"
        if is_listed and any(fnmatchcase(name.view, pattern.strip()) for pattern in patterns):
            # The namespace, the name and isTemporary. Databricks has further flags, such as isMaterialized.
            rows.setdefault(name.view, ("", name.view, True, *[False] * (len(listing.columns) - 3)))
    return context.spark.createDataFrame(sorted(rows.values()), listing.schema)


def parse_columns_request(context: LakeContext, query: str) -> str | None:
    """Return the view or published table whose columns a SHOW COLUMNS statement asks for, if it is a topic's."""
    match = SHOW_COLUMNS.fullmatch(_join_words(query))
    name = NameResolver(context, "spark").resolve([match[1]]) if match else None
    return name.view if name and name.view else None


def name_stored_tables(context: LakeContext, query: str) -> str:
    """Replace a topic's name with that of a Delta table wherever Spark accepts only a table."""
    resolver = NameResolver(context, "spark")
    tokens = tokenize(query)
    edits = []
    ranges: dict[str, list[str]] = {}
    for index, (first, second, name) in enumerate(zip(tokens, tokens[1:], tokens[2:], strict=False)):
        start = f"{first.word} {second.word}"
        if index == 0 and ABOUT_TABLE.fullmatch(start) and name.path:
            if table := _find_table(context, resolver, name, only_published=first.word == "SHOW"):
                edits.append(Edit(name.start, name.end, table.sql()))
        elif start == "TABLE_CHANGES (" and name.kind == STRING and (table := _find_feed(resolver, name)):
            bounds = list(takewhile(lambda text: text != ")", (token.text for token in tokens[index + 3 :])))
            if ranges.setdefault(table.sql(), bounds) != bounds:
                raise InvalidRequest(
                    f"Invalid query: it reads two ranges of table_changes({name.text}), and Spark would return the"
                    " first for both.",
                    fix="Read one range that covers both, and filter it by _commit_version.",
                    name="INVALID_QUERY",
                )
            edits.append(Edit(name.start, name.end, quote_literal(table.sql())))
    return apply_edits(query, edits)


def _find_table(context: LakeContext, resolver: NameResolver, token: Token, *, only_published: bool) -> TableRef | None:
    """Return the table that holds the rows of a name. With ``only_published``, a view stands for itself."""
    name = resolver.resolve(token.path)
    if name is None or not name.view:
        return None
    if name.kind == PUBLISHED:
        return resolver.find_published_table(name.topic)
    if only_published:
        return None
    log_views = (views.list_view_names(name.topic)[2], views.list_derived_view_names(name.topic)[1])
    return TableRef.of(context.root, name.topic, "bronze" if name.view in log_views else "silver")


def _find_feed(resolver: NameResolver, argument: Token) -> TableRef | None:
    """Return the published table if the argument of ``table_changes`` names it or its topic."""
    parts = tokenize(argument.text[1:-1])
    name = resolver.resolve(parts[0].path) if len(parts) == 1 and parts[0].path else None
    if name is None or not name.view:
        return None
    table = resolver.find_published_table(name.topic)
    if table is None or (name.kind == VIEW and name.view != name.topic):
        raise InvalidRequest(
            f"Invalid query: table_changes needs a published table, and {name.view} has none.",
            fix=f"Use {command_hint('changes()', 'changes', name.topic, since='VERSION')}, or query {name.topic}_log.",
            name="INVALID_QUERY",
        )
    if name.kind == VIEW:
        warn(
            f"table_changes reads {name.topic}_published, which counts its own versions. They are in the column"
            f" published_version of DESCRIBE HISTORY {name.topic}."
        )
    return table
