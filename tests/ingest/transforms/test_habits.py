"""What the cleaning code of a hand-written job takes for granted."""

import datetime
from decimal import Decimal

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import InvalidRecords
from lakelog.model.spark_functions import F
from lakelog.storage.session_conf import override_conf
from tests.ingest.transforms.shop import Orders, read_table, succeed, write

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
PARSER_POLICY = "spark.sql.legacy.timeParserPolicy"


def test_result_is_cast_as_the_merge_did(spark, lake, tmp_path):
    def clean(df):
        return df.selectExpr(
            "id",
            "release",
            "double(price) * 1.19 AS gross",
            "price / 3 AS third",
            "year(day) AS year",
            "timestamp(day) + INTERVAL 30 MINUTES AS day",
            "date(day) AS midnight",
            "concat(day, ' 10:00:00') AS opened",
        )

    def send(name, row):
        write(tmp_path / "in" / name, f"id,release,price,day\n{row}\n")

    def merge(table):
        rows = spark.read.csv(str(tmp_path / "in"), "id STRING, release STRING, price DOUBLE, day DATE", header=True)
        spark.sql(
            f"CREATE TABLE delta.`{table}` (id STRING, release STRING, gross DECIMAL(6,2), third FLOAT, year STRING,"
            " day DATE, midnight TIMESTAMP, opened TIMESTAMP) USING delta"
        )
        clean(rows).createOrReplaceTempView("batch")
        clauses = "WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
        spark.sql(f"MERGE INTO delta.`{table}` t USING batch s ON t.id = s.id {clauses}")
        spark.catalog.dropTempView("batch")

    production = tmp_path / "production"
    with override_conf(spark, {"spark.sql.session.timeZone": "Europe/Berlin"}):
        send("d1.csv", "1,1.10,9.99,2020-01-05")
        merge(production)
        send("d2.csv", "2,1.2,100.01,2020-07-05")
        options = {"source": tmp_path / "in", "key_columns": "id", "order_by": "none", "transform": clean}
        adopted = lake.adopt("orders", str(production), **options)
        lake.run(adopted.configuration)
        merge(tmp_path / "reference")

    assert read_table(spark, production) == read_table(spark, tmp_path / "reference")
    assert read_table(spark, production, "release", "gross") == [("1.10", Decimal("11.89")), ("1.2", Decimal("119.01"))]
    send("d3.csv", "3,1.3,9999,2020-07-06")
    with pytest.raises(InvalidRecords, match="gross"):
        lake.run(adopted.configuration)


def test_staging_table_delivers_whole_batches_and_no_empty_ones(lake, tmp_path):
    def add_lines(df):
        assert not df.isEmpty()
        return df.groupBy("id").agg(F.sum("qty").alias("total"))

    def stage(*quantities):
        lines = pyarrow.table({"id": [1] * len(quantities), "qty": quantities})
        write_deltalake(tmp_path / "staging", lines, mode="overwrite")

    stage(10, 1)
    orders = Orders(lake, tmp_path / "staging", add_lines, settings={"input.hazards.allowed": "partial_totals"})
    orders.run()
    stage(10, 1)
    stage(10, 2)
    orders.run()

    assert orders.read() == [(1, 12)]


def test_module_has_its_own_spark_and_settings(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    module = f"""
        from pyspark.sql import SparkSession

        spark = SparkSession.builder.getOrCreate()

        def clean(df):
            spark.conf.set("{PARSER_POLICY}", "LEGACY")
            df.createOrReplaceTempView("batch")
            return spark.sql("SELECT id, to_date(day, 'MM/dd/yyyy') AS day FROM batch")
        """
    write("silver.py", module)
    write("in/d1.csv", "id,day\n1,1/25/2020 8:26\n")
    for command in ("init orders ./in --key-columns id --order-by none --transform silver:clean", "run --all"):
        try:
            succeed(cli, command)
        finally:
            spark.conf.unset(PARSER_POLICY)
            spark.catalog.dropTempView("batch")

    assert read_table(spark, "lake/orders/published") == [(1, datetime.date(2020, 1, 25))]
