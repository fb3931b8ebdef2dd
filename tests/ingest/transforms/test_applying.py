"""What a transform gets, and what becomes of its results and its faults, without a topic."""

import datetime
import re

import pytest

from lakelog import Delivery, InvalidRequest
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.ingest.inputs.tabular import CORRUPT, LINE, SRC
from lakelog.ingest.sharing import MustSplit
from lakelog.ingest.transforms.applying import open_records
from lakelog.ingest.transforms.plan_warnings import list_plan_warnings, reads_file_name
from lakelog.ingest.transforms.volatile import examine_transform
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types, build_schema
from lakelog.model.spark_functions import F
from lakelog.model.transform import Deliveries, Transform
from lakelog.storage.session_conf import override_conf
from tests.ingest.transforms.shop import write

pytestmark = pytest.mark.long


def describe(src):
    return Delivery("orders", src)


def apply(spark, records, function, types=None, **details):
    deliveries = Deliveries(records, Transform(function, input_types=types or {}), describe, **details)
    return open_records(spark, deliveries, FileOptions(), Types(build_schema(id="long"), build_schema(qty="long")))


def build_deliveries(spark, count):
    """Return deliveries of two rows each."""
    return spark.range(2 * count).selectExpr("id", f"concat('/it\\'s/', id DIV 2) AS {SRC}")


def test_each_delivery_of_a_large_backlog_is_computed_once(spark, monkeypatch):
    monkeypatch.setattr("lakelog.ingest.transforms.calls.MAX_SCANNED_ROWS", 1)
    token = F.expr("reflect('java.util.UUID', 'randomUUID') AS token")
    result = apply(spark, build_deliveries(spark, 10), lambda df: df.agg(F.sum("id").alias("total")).select("*", token))

    rows = result.rows.collect()
    assert {row[SRC]: row["total"] for row in rows} == {f"/it's/{index}": 4 * index + 1 for index in range(10)}
    assert result.rows.collect() == rows


def test_results_with_other_columns_do_not_share_an_append(spark):
    with pytest.raises(MustSplit):
        apply(spark, build_deliveries(spark, 2), lambda df: df.toDF(f"c{df.first().id}"), may_split=True)


def test_csv_has_the_stored_names_and_types(spark, tmp_path):
    write(tmp_path / "a.csv", 'ID,unit price,code,new\n01,"",007,5\n2,dear,8,6\n')
    seen = []

    def observe(df):
        seen.append((df.dtypes, list(map(tuple, df.collect()))))
        return df

    result = apply(spark, [tmp_path / "a.csv"], observe, {"id": "BIGINT", "Unit Price": "DOUBLE", "code": "STRING"})

    types = [("id", "bigint"), ("Unit Price", "double"), ("code", "string"), ("new", "string")]
    assert seen == [(types, [(1, None, "007", "5")])]
    (invalid,) = result.rows.filter(F.col(CORRUPT).isNotNull()).collect()
    assert (invalid[LINE], invalid["id"]) == (3, None)
    assert "input_types" in invalid[CORRUPT]
    assert [hazard.kind for hazard in result.origin.hazards] == ["leading_zeros"]


@pytest.mark.parametrize(
    ("name", "header", "line"), [("a.csv", "id,at\n", "{},{}\n"), ("a.jsonl", "", '{{"id": {}, "at": "{}"}}\n')]
)
def test_time_without_a_zone_is_in_the_sessions(spark, tmp_path, name, header, line):
    times = ["2020-01-05 01:00:00", "2020-01-05T01:00:00Z", "soon"]
    write(tmp_path / name, header + "".join(line.format(*row) for row in enumerate(times)))
    types = {"id": "BIGINT", "at": "TIMESTAMP"}

    with override_conf(spark, {"spark.sql.session.timeZone": "America/New_York"}):
        rows = apply(spark, [tmp_path / name], lambda df: df.selectExpr("id", "day(at) AS day"), types).rows.collect()

    assert {row["id"]: row["day"] for row in rows} == {0: 5, 1: 4, None: None}
    assert ["soon" in row[CORRUPT] for row in rows if row[CORRUPT]] == [True]


def test_json_has_its_absent_fields_and_its_deletes(spark, tmp_path):
    write(tmp_path / "a.jsonl", '{"id": 1}\n{"id": 2, "_tombstone": true}\n')
    types = {"qty": "INT", "id": "BIGINT"}

    result = apply(spark, [tmp_path / "a.jsonl"], lambda df: df, types)
    assert list(result.columns) == ["qty", "id", "_tombstone"]
    assert list(result.origin.warnings) == [f"{tmp_path}/a.jsonl has no field qty, so the transform got NULL."]
    assert sorted(result.rows.select("id", "_tombstone").collect()) == [(1, False), (2, True)]
    with pytest.raises(InvalidRequest, match="dropped the column _tombstone"):
        apply(spark, [tmp_path / "a.jsonl"], lambda df: df.select("id"), types)


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (lambda df: {}["qty"], r"on /t@v1 at .*test_applying.py, line \d+: KeyError: 'qty'"),
        (lambda df: df.select("typo"), "UNRESOLVED_COLUMN.*`typo`"),
        (lambda df: df.sparkSession.table("no_towns"), "TABLE_OR_VIEW_NOT_FOUND"),
        (lambda df: df.selectExpr("1 / id AS share"), "DIVIDE_BY_ZERO"),
        (lambda df: None, "returned None"),
        (lambda df: df.collect(), "returned list"),
        (lambda df: df.select("id", "id"), "several columns named id"),
    ],
)
def test_faults_are_the_functions(spark, function, message):
    with pytest.raises(InvalidRequest, match=f"^The transform .*{message}.*Nothing was written"):
        apply(spark, build_deliveries(spark, 1), function, name="/t@v1")


@pytest.mark.parametrize(
    ("function", "field"),
    [(lambda df: df.select("_metadata.file_path"), "path"), (lambda df: df.select(df._metadata.file_name), "name")],
)
def test_metadata_is_in_the_delivery(spark, function, field):
    with pytest.raises(InvalidRequest, match=rf"`lambda df, delivery:`.*F.lit\(delivery.{field}\)"):
        apply(spark, build_deliveries(spark, 1), function, max_rows=10)


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (lambda df: df.dropDuplicates(["id"]), ["deduplicates"]),
        (lambda df: df.groupBy("id").count(), ["deduplicates"]),
        (lambda df: df.selectExpr("lag(id) OVER (PARTITION BY id ORDER BY id) AS previous"), ["uses a window"]),
        (lambda df: df.selectExpr("row_number() OVER (PARTITION BY id % 2 ORDER BY id) AS n"), ["uses a window"]),
        (lambda df: df.selectExpr("7 + row_number() OVER (ORDER BY id) AS sk"), ["an identity column"]),
        (lambda df: df.select(F.input_file_name().alias("file")), ["input_file_name"]),
        (lambda df: df.join(df.sparkSession.range(3).selectExpr("id % 2 AS id").distinct(), "id"), []),
    ],
)
@pytest.mark.parametrize("is_cached", [False, True])
def test_warnings_are_about_the_input_and_not_a_lookup(spark, function, expected, is_cached):
    cached = []

    def call(df):
        if not is_cached:
            return function(df)
        cached.append(function(df).cache())
        return cached[-1].filter("true")

    result = apply(spark, build_deliveries(spark, 1), call, max_rows=10)
    plan = explain_frame(result.call_again())
    for rows in cached:
        rows.unpersist()

    found = re.findall("deduplicates|uses a window|an identity column", " ".join(list_plan_warnings("clean", plan)))
    assert [*found, *(["input_file_name"] if reads_file_name(plan) else [])] == expected, plan
    assert result.rows_in == 2


def test_rows_of_one_version_are_counted_with_the_result(spark):
    result = apply(spark, build_deliveries(spark, 3), lambda df: df.filter("id < 2").cache(), name="/t@v1")
    assert (result.rows_in, result.rows_out) == (6, 2)


def test_date_in_the_name_of_a_new_file_is_not_the_clock(spark):
    today = datetime.date.today()

    def clean(df, delivery):
        day = datetime.date.fromisoformat(delivery.name[-10:])
        return df.withColumns({"file": F.lit(delivery.name), "day": F.lit(day), "seen": F.lit(today)})

    rows = spark.range(2).withColumn(SRC, F.lit(f"/in/orders_{today}"))
    assert list(examine_transform(apply(spark, rows, clean, max_rows=10), RowMapping(), ["id"])) == ["seen"]


@pytest.mark.parametrize(("condition", "hazards"), [("op = 'x'", 1), ("op = '1'", 0), ("int(op) = 1", 0), ("new", 0)])
def test_dropped_deletes_are_counted_if_the_condition_fits_the_input(spark, tmp_path, condition, hazards):
    write(tmp_path / "a.csv", "id,op\n1,x\n2,1\n")
    transform = Transform(lambda df: df.filter("id = 2").withColumn("new", F.lit(False)))
    options = FileOptions(mapping=RowMapping(delete_when=condition))
    types = Types(build_schema(id="long"), build_schema(qty="long"))
    result = open_records(spark, Deliveries([tmp_path / "a.csv"], transform, describe), options, types)
    assert (result.rows.count(), int(result.dropped_deletes is not None)) == (1, hazards)
