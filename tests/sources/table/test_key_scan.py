"""A source's rows are skipped by the ranges of its removed keys only if the key is a column of the table."""

import pytest

from lakelog.latest.lookup import KeySet
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types
from lakelog.sources.table.key_scan import filter_by_ranges

ROWS = "FROM VALUES ('a', 'z', 1), ('A', 'y', 2), ('b', 'a', 3) AS t(id, other, n)"


@pytest.mark.parametrize(
    ("select", "kept"),
    [
        (None, [1]),
        ("ID, n", [1]),
        ("other AS id, n", [3]),
        ("lower(id) AS id, n", [1, 2, 3]),
        ("*, lower(id) AS id", [1, 2, 3]),
        ("after.*, n", [1, 2, 3]),
        ("after.id, n", [1, 2, 3]),
        ("n AS id", [1, 2, 3]),
    ],
)
def test_rows_that_may_have_the_key_are_kept(spark, select, kept):
    rows = spark.sql(ROWS).selectExpr("*", "struct(other AS id) AS after")
    types = Types(rows.select("id").schema, rows.select("n").schema)
    keys = KeySet.collect(spark.sql("SELECT struct('a' AS id) AS key"), types.key)
    assert sorted(row.n for row in filter_by_ranges(rows, keys, types, RowMapping.of(select=select)).collect()) == kept
