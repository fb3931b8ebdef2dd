"""A transform that aggregates sees one delivery, so its result must not replace a key's earlier total."""

import pytest

from lakelog import InvalidRequest
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.ingest.inputs.tabular import INTERNAL
from lakelog.ingest.transforms.plan_warnings import list_aggregates, list_window_calls
from lakelog.model.spark_functions import F
from tests.ingest.transforms.shop import read_table


@pytest.mark.parametrize(
    ("operator", "expected"),
    [
        ("Aggregate [id#1], [id#1, sum(qty#2) AS total#3L, count(1) AS n#4L]", ["count()", "sum()"]),
        ("*(2) HashAggregate(keys=[id#1], functions=[partial_collect_list(qty#2, 0, 0)])", ["collect_list()"]),
        ("FlatMapGroupsInPandas [id#1], add(id#1, qty#2)#5, [id#6]", ["a function of each group"]),
        ("Aggregate [id#1], [id#1, max(qty#2) AS qty#3]", ["max()"]),
        ("Aggregate [id#1], [id#1, max(REV#2) AS rev#3, max_by(qty#4, REV#2) AS qty#5]", []),
        ("Aggregate [id#1], [id#1, max(struct(rev, rev#2, qty, qty#4)) AS newest#3]", []),
        ("Aggregate [id#1, qty#2], [id#1, checksum(qty#2) AS c#3, first(rev#4, false) AS rev#5]", []),
        ("Project [array_max(qty#2) AS qty#3]", []),
    ],
)
def test_only_functions_that_combine_rows_count(operator, expected):
    plan = f"== Optimized Logical Plan ==\n{operator}\n+- LogicalRDD [id#1, {INTERNAL}src#9]\n== Physical Plan =="
    assert list_aggregates(plan, ["rev"]) == expected


@pytest.mark.long
def test_aggregates_in_real_plans(spark):
    rows = spark.range(3).selectExpr("id", "id AS qty", f"id AS {INTERNAL}src").localCheckpoint().select("id", "qty")
    lookup = spark.range(3).groupBy("id").count()
    for result, expected in [
        (rows.groupBy("id").agg(F.count_distinct("qty"), F.avg("qty")), ["avg()", "count()"]),
        (spark.sql("WITH t AS (SELECT * FROM {rows}) SELECT id, sum(qty) FROM t GROUP BY id", rows=rows), ["sum()"]),
        (rows.distinct().withColumn("qty", F.abs("qty")), []),
        (rows.dropDuplicates(["id"]).exceptAll(rows.filter("id = 1")), []),
        (rows.join(lookup, "id"), []),
    ]:
        plan = explain_frame(result)
        assert list_aggregates(plan, ()) == expected, plan


ORDERED = "rev#4 ASC NULLS FIRST, specifiedwindowframe(RowFrame, unboundedpreceding$(), currentrow$())"


@pytest.mark.parametrize(
    ("call", "above", "expected"),
    [
        (f"sum(qty#2) windowspecdefinition(id#1L, my shop#3, {ORDERED})", "", [("sum()", ("id", "my shop"))]),
        (f"lag(qty#2, -1, null) windowspecdefinition((id#1 % 2), {ORDERED})", "", [("lag()", ())]),
        (f"row_number() windowspecdefinition({ORDERED})", "Filter (n#70 = 1)", [("row_number()", ())]),
        (f"row_number() windowspecdefinition(id#1, {ORDERED})", "Filter (n#7 = 1)", []),
        (f"max(rev#4) windowspecdefinition(id#1, {ORDERED})", "", []),
        (f"first(qty#2, false) windowspecdefinition(id#1, {ORDERED})", "", []),
    ],
)
def test_only_windows_that_combine_rows_count(call, above, expected):
    operators = f"{above}\n+- Window [{call} AS n#7], [id#1]\n   +- LogicalRDD [id#1, {INTERNAL}src#9]"
    assert list_window_calls(f"== Optimized Logical Plan ==\n{operators}\n== Physical Plan ==", ["rev"]) == expected


@pytest.mark.long
def test_a_window_stops_only_if_it_has_earlier_rows(lake, tmp_path):
    def add_balance(df):
        newest = df.selectExpr("*", "row_number() OVER (PARTITION BY id ORDER BY qty DESC) AS n").filter("n = 1")
        return newest.selectExpr("id", "shop", "sum(qty) OVER (PARTITION BY shop ORDER BY id) AS balance")

    def run(files):
        for file, rows in files.items():
            (tmp_path / "in" / file).write_text(f"id,shop,qty\n{rows}\n")
        lake.run(config)

    (tmp_path / "in").mkdir()
    source = {"directory": tmp_path / "in", "transform": add_balance, "input_types": {"id": "INT", "qty": "INT"}}
    section = {"key": "id INT", "value": "shop STRING, balance BIGINT", "settings": {"publish.table": True}}
    config = {"topics": {"t": {**section, "sources": [source]}}}
    lake.apply(config)
    run({"1.csv": "1,a,5\n2,a,6", "2.csv": "3,b,1"})
    with pytest.raises(InvalidRequest, match=r"sum\(\) over a window.*for 1 key. For example: id=4\..*partial_totals"):
        run({"3.csv": "4,a,1\n5,c,1"})
    assert read_table(lake.spark, f"{lake.root}/t/published", "id", "balance") == [(1, 5), (2, 11), (3, 1)]


def add_up(df):
    return df.groupBy("id").agg(F.sum("qty").alias("qty"))


@pytest.mark.long
def test_total_of_one_file_does_not_replace_an_earlier_one(lake, tmp_path):
    (tmp_path / "in").mkdir()

    def run(name, files, source=None, settings=None):
        for file, rows in files.items():
            (tmp_path / "in" / file).write_text(f"id,qty\n{rows}\n")
        directory = {"directory": tmp_path / "in", "transform": add_up, "input_types": {"qty": "INT"}, **(source or {})}
        section = {"key": "id INT", "value": "qty BIGINT", "settings": {"publish.table": True, **(settings or {})}}
        config = {"topics": {name: {**section, "sources": [directory]}}}
        lake.apply(config)
        lake.run(config)
        return read(name)

    def read(name):
        return read_table(lake.spark, f"{lake.root}/{name}/published", "id", "qty")

    assert run("totals", {"1.csv": "1,5\n1,6", "2.csv": "2,1"}) == [(1, 11), (2, 1)]
    with pytest.raises(InvalidRequest, match=r"computes sum\(\) from one file.*id=1.*partial_totals"):
        run("totals", {"3.csv": "1,7\n2,1"})
    assert read("totals") == [(1, 11), (2, 1)]
    with pytest.raises(InvalidRequest, match="partial_totals"):
        run("backlog", {})
    assert run("totals", {}, settings={"input.hazards.allowed": "partial_totals"}) == [(1, 7), (2, 1)]
    assert run("dumps", {"4.csv": "1,2\n1,2\n2,1"}, {"sync": True, "pattern": "[34].csv"}) == [(1, 4), (2, 1)]
