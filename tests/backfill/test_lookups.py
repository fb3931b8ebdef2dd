"""A backfill continues with an earlier attempt only if its transform cannot have read anything that has changed."""

import functools

import pytest

from lakelog import GateFailed
from lakelog.backfill.lookups import may_read_lookup
from lakelog.model.transform import Transform
from tests.backfill.project import Project
from tests.quality.folders import rows, write

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")

IMPORTS = "import json\nfrom pyspark.sql import SparkSession, functions as F\nfrom installed import helper\n"


@pytest.mark.parametrize(
    ("above", "body", "may_read"),
    [
        ("", "df.withColumn('cents', F.col('euros') * 100).filter('cents > 0')", False),
        ("RATES = {'EUR': 1}", "df.withColumn('rate', F.lit(RATES['EUR']))", False),
        ("", "df.join(df.sparkSession.table('people'), 'id')", True),
        ("", "df.withColumn('rate', F.lit(SparkSession.active().table('rates').first()[0]))", True),
        ("", "df.filter('id IN (SELECT id FROM people)')", True),
        ("", "df.filter('id IN (SELECT id FROM\\npeople)')", True),
        ("with open('rates.json') as file:\n    RATES = json.load(file)", "df.replace(RATES)", True),
        ("", "helper(df)", True),
    ],
)
def test_code_that_may_read_a_lookup(tmp_path, above, body, may_read):
    (tmp_path / "code_of_team.py").write_text(f"{IMPORTS}{above}\ndef clean(df):\n    return {body}\n")
    assert may_read_lookup(Transform("code_of_team:clean", str(tmp_path))) is may_read


def limit(df, count=1):
    return df.limit(count)


def test_a_closure_or_a_partial_may_carry_a_lookup():
    count = 2
    functions = [limit, functools.partial(limit, count=2), lambda df: df.limit(count)]
    assert [may_read_lookup(Transform(function)) for function in functions] == [False, True, True]


def add_email(df, spark, path):
    return df.drop("email").join(spark.read.format("delta").load(path), "id", "left")


@pytest.mark.long
def test_a_corrected_lookup_reaches_the_rows_and_an_accepted_merge_stays_accepted(lake, tmp_path):
    people = str(tmp_path / "people")

    def set_email(email):
        lake.spark.sql(f"SELECT 1L AS id, '{email}' AS email").write.format("delta").mode("overwrite").save(people)

    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    set_email("wrong")
    project.source |= {"transform": add_email, "transform_args": {"path": people}}
    suites = write(tmp_path / "suites", "orders", merge=[rows("large", "_tombstone OR amount > 50")])
    project.section["settings"]["quality.suites"] = suites

    stop = project.stop(GateFailed, dry_run=True)
    lake.topic("orders__backfill").merge(accept=stop.details["run"], reason="small orders are real")
    set_email("right")
    with pytest.warns(Warning, match="so it starts again"):
        project.backfill()
    assert project.read("id, email") == [(1, "right")]
