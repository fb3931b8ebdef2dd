"""The columns that a function takes from the clock or from chance are found, and no others."""

import datetime
import uuid

import pytest
from pyspark.sql import functions as F

from lakelog.ingest.transforms.volatile import find_volatile_results

pytestmark = pytest.mark.long


def test_columns_are_traced_through_the_plan(spark):
    def build():
        rows = spark.range(1).selectExpr("id", "'a' AS uuid", "now() AS replaced", "current_date() AS seen")
        lookup = spark.range(1).selectExpr("id", "'x, (y]' AS town", "rand() AS luck")
        columns = {
            "net": F.col("id").cast("decimal(9,2)") * 2,
            "replaced": F.upper("uuid"),
            "year": F.year("seen"),
            "items": F.transform(F.array(F.lit(1)), lambda item: item + 1),
            "day": F.lit(datetime.date.today()),
            "founded": F.lit(datetime.date(1999, 1, 1)),
            "run": F.lit(uuid.uuid4().hex),
            "by_udf": F.udf(lambda number: f"no. {number}")("id"),
            "audit": F.struct(F.current_timestamp().alias("at"), "id"),
            "seconds": F.unix_timestamp(),
            "serial": F.monotonically_increasing_id(),
        }
        return rows.join(lookup, "id").filter("seen <= now()").withColumns(columns).withColumnRenamed("seen", "Seen On")

    assert find_volatile_results(build) == ["seen_on", "luck", "year", "day", "run", "audit", "seconds", "serial"]


def test_compare_leaves_them_out_without_an_adoption(spark, lake, tmp_path):
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "1.csv").write_text("id,qty\n1,10\n")
    spark.sql(f"CREATE TABLE delta.`{tmp_path}/theirs` USING delta AS SELECT 1 AS id, 10 AS qty, 'old' AS run")
    lake.create_topic("t", key="id INT", value="qty INT, run STRING")
    source = {"directory": str(tmp_path / "in"), "transform": lambda rows: rows.withColumn("run", F.expr("uuid()"))}
    (result,) = lake.compare({"topics": {"t": {"sources": [source]}}}, topic="t", with_table=tmp_path / "theirs")
    assert (result.failure, result.skipped_columns) == (None, ["run"])
