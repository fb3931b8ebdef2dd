"""Tables are found in a query, and replaced without changing what the rest of it means."""

import pytest

from lakelog import InvalidRequest
from lakelog.model.table_references import find_references, replace_references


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


@pytest.mark.parametrize("clause", ["now()", "'2020-01-02' - INTERVAL 1 DAY", "3"])
def test_timestamp_must_be_a_literal_time(clause):
    (reference,) = find_references(f"FROM t TIMESTAMP AS OF {clause}", "spark")
    with pytest.raises(InvalidRequest, match="TIMESTAMP AS OF"):
        reference.parse_point()
