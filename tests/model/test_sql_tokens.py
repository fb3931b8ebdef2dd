"""Every reader of SQL agrees on where strings, names and comments end."""

import pytest

from lakelog.cli.statements import split_first_statement
from lakelog.model.mapping import RowMapping, parse_rename
from lakelog.model.queries import classify_statement, strip_trailing_semicolons
from lakelog.model.sql_tokens import UNCLOSED, tokenize
from lakelog.publishing.definition import parse_create_statement
from lakelog.quality.parameters import pin_clock


@pytest.mark.parametrize("opaque", ["/* /* */ ', now(); */ 1", r"r'\' || ', now();'", "`it's, now();`", "'; -- ,'"])
def test_readers_skip_strings_and_comments(opaque):
    assert RowMapping.of(select=f"{opaque} AS a, b").select == (f"{opaque} AS a", "b")
    assert pin_clock(f"{opaque} < now()", []) == f"{opaque} < _now"
    assert split_first_statement(f"SELECT {opaque}; x", {}, "spark") == ("", f"SELECT {opaque};", " x")
    assert strip_trailing_semicolons(f"SELECT {opaque};; -- end", "spark") == f"SELECT {opaque}"


@pytest.mark.parametrize(
    ("engine", "rest"),
    [("spark", r"'a\';"), ("spark", "`a;"), ("spark", "/* /* */;"), ("duckdb", "$x$ $$;"), ("duckdb", r"e'\';")],
)
def test_unclosed_text_is_one_token(engine, rest):
    assert [(token.kind, token.text) for token in tokenize(rest, engine)] == [(UNCLOSED, rest)]


def test_names_are_told_from_numbers():
    paths = [token.path for token in tokenize("1.5e-3 10BD 2024_sales . /* x */ `a``.b`")]
    assert paths == [(), (), ("2024_sales", "a`.b")]
    assert parse_rename("1st AS first -- renamed") == ("1st", "first")


def test_statement_starts_after_a_nested_comment():
    assert classify_statement("/* a /* b */ c */ SELECT 1") == ("SELECT 1", "SELECT")


def test_apostrophe_in_a_column_name_starts_no_string():
    statement = "CREATE TABLE t (\n  `it's` INT,\n  b INT GENERATED ALWAYS AS (a + 1),\n  c INT COMMENT 'x')"
    assert parse_create_statement(statement)["b"].expression == "(a + 1)"
