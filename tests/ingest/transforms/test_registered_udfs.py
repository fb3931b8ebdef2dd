"""A transform's module registers a UDF for SQL at its top, as the code of a job does."""

import contextlib

import pytest

from lakelog import InvalidRequest, Lake
from tests.ingest.transforms.shop import Orders, write
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

AT_THE_TOP = """
import functools
from pyspark.sql import SparkSession

spark = SparkSession.getActiveSession() or SparkSession.builder.getOrCreate()

{decorator}
def double(qty):
    return qty * 2

spark.udf.register("twice", {udf}, "INT")

def clean(df):
    return df.selectExpr("id", "twice(qty) AS qty")
"""
AS_ADVISED = """
import functools

@functools.lru_cache
def double(qty):
    return qty * 2

def clean(df, spark):
    spark.udf.register("twice", lambda qty: double(qty), "INT")
    return df.selectExpr("id", "twice(qty) AS qty")
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("in/d1.csv", "id,qty\n1,21\n")


@pytest.mark.parametrize("place", ["path", "catalog over Connect"])
def test_udf_works_in_every_run(spark, lake, tmp_path, place):
    write("silver.py", AT_THE_TOP.format(decorator="", udf="double"))
    with contextlib.ExitStack() as cleanup:
        if place != "path":
            schema = cleanup.enter_context(create_schema(spark))
            lake = Lake(cleanup.enter_context(connect_to(spark)), schema)
        orders = Orders(lake, tmp_path / "in", "silver:clean", order_by="none")
        write("in/d2.csv", "id,qty\n2,4\n")
        orders.run()
        assert orders.read() == [(1, 42), (2, 8)]


def test_module_that_executors_must_import_gets_advice_that_works(lake, tmp_path):
    write("silver.py", AT_THE_TOP.format(decorator="@functools.lru_cache", udf="lambda qty: double(qty)"))
    with pytest.raises(InvalidRequest, match=r"`def clean\(df, spark\):` and in it `spark.udf.register"):
        Orders(lake, tmp_path / "in", "silver:clean", order_by="none").run()
    write("silver.py", AS_ADVISED)
    orders = Orders(lake, tmp_path / "in", "silver:clean", order_by="none")
    orders.run()
    assert orders.read() == [(1, 42)]
