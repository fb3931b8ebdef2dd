"""Tables are found in a query, and replaced without changing what the rest of it means."""

import duckdb
import pytest

from lakelog import InvalidRequest
from lakelog.model.table_references import find_references, is_defined_by_query, replace_references


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT shop.t.id, shop.t.* FROM shop.t", "SELECT t.id, t.* FROM past AS t"),
        ("SELECT 1 FROM `shop` . `t` a, shop.t AS b", "SELECT 1 FROM past a, past AS b"),
        ("FROM (t VERSION AS OF 3 JOIN u ON a = b), t@v1 x", "FROM (past AS t JOIN u ON a = b), past x"),
        ("FROM t for timestamp as of '2020-01-01' -- x\nWHERE a", "FROM past AS t -- x WHERE a"),
        ("TABLE shop.t", "TABLE past"),
        ("SELECT 'it\\'s FROM t', a, t /* FROM t */ FROM u ORDER BY a, t", None),
        ("SELECT a IS DISTINCT FROM t FROM (SELECT a, t FROM u) JOIN v USING (a, t)", None),
    ],
)
def test_only_tables_are_replaced(query, expected):
    chosen = {reference: "past" for reference in find_references(query, "spark") if reference.name[-1] == "t"}
    assert replace_references(query, "spark", chosen).split() == (expected or query).split()


KEYWORDS = ["cluster", "sort", "distribute", "offset", "limit", "window", "order", "group", "values", "pivot", "asof"]
SHARED_QUERIES = [
    "SELECT a.id FROM {t} a, {t} cluster, {t} b",
    "SELECT sort.id FROM {t} sort JOIN {t} b ON sort.id = b.id, {t}",
    "SELECT t.id /* a /* b */ it's */ FROM {t} /* c */ NATURAL LEFT OUTER JOIN {t} b LIMIT 1",
    "SELECT id FROM (SELECT 7 AS sort) s JOIN {t} ON sort = t.id, {t} b(other)",
    "SELECT max(t.id) OVER t FROM {t} WINDOW w AS (ORDER BY id), t AS (ORDER BY id)",
    "SELECT extract(DAY FROM t) FROM (SELECT DATE '2020-01-07' AS t) d, {t} b ORDER BY id, t",
    "WITH a AS (FROM {t} SELECT id, id AS t) SELECT t FROM a UNION SELECT t.id FROM {t} WHERE id > 0",
]
SPARK_QUERIES = [
    *(f"SELECT {word}.id FROM {{t}} {word}, {{t}} b" for word in KEYWORDS),
    *(f"SELECT {word}.id FROM {{t}} {word} LEFT JOIN {{t}} b ON true" for word in KEYWORDS),
    "SELECT offset.id FROM {t} offset",
    "SELECT t.id FROM VALUES (1), (2) AS v, {t}",
    "SELECT t FROM {t} x LATERAL VIEW posexplode(array(id)) e AS p, t",
    "FROM {t} |> EXTEND t.id AS t |> SELECT t, t",
    "SELECT t.id, r'\\' /* /*+ */ -- \\\n it's\n FROM {t}",
]


def pin(template, engine):
    """Replace the table t, which does not exist, by a table with the id 7."""
    query = template.format(t="t VERSION AS OF 1")
    references = [reference for reference in find_references(query, engine) if reference.name == ("t",)]
    assert len(references) == template.count("{t}"), template
    return replace_references(query, engine, dict.fromkeys(references, "(SELECT 7 AS id)"))


@pytest.mark.parametrize("template", [*SHARED_QUERIES, "SELECT t.id, $a$ FROM t' $a$ FROM {t} POSITIONAL JOIN {t} b"])
def test_duckdb_runs_the_rewritten_query(template):
    with duckdb.connect() as connection:
        assert connection.sql(pin(template, "duckdb")).fetchall()[0][0] == 7


def test_spark_resolves_the_rewritten_queries(spark):
    for template in [*SHARED_QUERIES, *SPARK_QUERIES]:
        assert spark.sql(pin(template, "spark")).dtypes[0][1] == "int", template


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("/* t AS () */ WITH t AS (SELECT ')' FROM t) SELECT * FROM t", [False, True]),
        ("WITH t (a, b) AS (SELECT abs(a), b FROM t) SELECT * FROM (FROM T)", [False, True]),
        ("FROM (WITH t AS (SELECT 1) FROM t) a JOIN t", [True, False]),
        ("WITH t AS (WITH t AS (FROM t) FROM t) FROM t", [False, True, True]),
    ],
)
def test_with_name_is_defined_after_its_parenthesis_and_within_its_query(query, expected):
    assert [is_defined_by_query(query, "spark", found) for found in find_references(query, "spark")] == expected


@pytest.mark.parametrize("clause", ["now()", "'2020-01-02' - INTERVAL 1 DAY", "3"])
def test_timestamp_must_be_a_literal_time(clause):
    (reference,) = find_references(f"FROM t TIMESTAMP AS OF {clause}", "spark")
    with pytest.raises(InvalidRequest, match="TIMESTAMP AS OF"):
        reference.parse_point()
