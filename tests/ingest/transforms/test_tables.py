"""A Delta source with a transform."""

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.model.spark_functions import F
from tests.ingest.transforms.shop import MODULE, TOWNS, Orders, join_towns, read_table, succeed, write
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

pytestmark = pytest.mark.long
COLUMNS = "(id INT, qty INT, zip INT, rev INT, op STRING) USING delta"


def insert(spark, table, *versions):
    for rows in versions:
        spark.sql(f"INSERT INTO {table} VALUES {rows}")


@pytest.fixture
def bronze(spark, tmp_path):
    table = f"delta.`{tmp_path}/bronze`"
    spark.sql(f"CREATE TABLE {table} {COLUMNS}")
    insert(spark, table, "(1, 1, 10, 1, 'I'), (2, 2, 20, 1, 'I')")
    return table


def test_adoption_finds_the_position_through_the_function(spark, cli, bronze, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("silver.py", MODULE)
    join_towns(spark.table(bronze)).drop("op").write.format("delta").save(str(tmp_path / "production"))
    insert(spark, bronze, "(1, 5, 20, 2, 'U')", "(3, 3, 99, 1, 'I')")
    adopt = "adopt orders ./production --from ./bronze --transform silver:clean --key-columns id --order-by rev"

    assert 'removed_rows = "ignore"' in succeed(cli, f"{adopt} --delete-when none --trial")
    succeed(cli, "run --all")

    assert read_table(spark, "lake/orders/published", "id", "town", "net") == [
        (1, "Ely", 10),
        (2, "Ely", 4),
        (3, None, 6),
    ]
    assert Lake(spark, str(tmp_path / "lake")).topic("orders").read().count() == 4
    (tmp_path / "silver.py").unlink()
    succeed(cli, "latest orders")


def test_versions_share_an_append_but_not_a_call(spark, lake, bronze, tmp_path):
    seen = []

    def clean(df):
        seen.append(sorted(row.id for row in df.collect()))
        return join_towns(df).withColumnRenamed("op", "action")

    orders = Orders(lake, tmp_path / "bronze", clean, order_by="rev", delete_when="action = 'D'", where="net < 90")
    orders.run()
    insert(
        spark,
        bronze,
        "(1, 5, 20, 2, 'U')",
        "(2, 2, 10, 2, 'D'), (2, 2, 20, 2, 'U')",
        "(3, 3, 10, 1, 'I'), (4, 50, 10, 1, 'I')",
    )
    seen.clear()

    assert len(orders.run()) == 1
    # The last call only shows whether the function's plan combines rows.
    assert seen == [[1], [2, 2], [3, 4], [1]]
    assert orders.read("id", "town") == [(1, "Ely"), (3, "Ayr")]
    orders.topic.revert(f"{tmp_path}/bronze@v2", publish=True)
    assert orders.read("id", "town") == [(1, "Ayr"), (3, "Ayr")]
    with pytest.raises(InvalidRequest, match="code is never loaded from the lake"):
        lake.init("orders", tmp_path / "bronze")


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_overwrite_deletes_nothing_and_leaves_out_erased_keys(spark, lake, bronze, tmp_path):
    def rekey(df):
        return df.selectExpr("id + 100 AS code", "qty")

    orders = Orders(lake, tmp_path / "bronze", rekey, key_columns="code", reload_without_feed=True)
    orders.run()
    orders.topic.erase({"code": 101})
    spark.sql(f"INSERT OVERWRITE {bronze} VALUES (1, 7, 10, 2, 'U'), (3, 3, 10, 1, 'I')")
    orders.run()

    assert orders.read() == [(102, 2), (103, 3)]


def test_notebook_function_over_spark_connect_in_a_catalog(spark):
    with create_schema(spark) as schema, connect_to(spark) as client:
        bronze = f"{schema}.events"
        client.sql(f"CREATE TABLE {schema}.towns USING delta AS {TOWNS}")
        client.sql(f"CREATE TABLE {bronze} {COLUMNS}")
        insert(client, bronze, "(1, 1, 10, 1, 'I')")

        def clean(df):
            joined = df.join(client.table(f"{schema}.towns"), "zip")
            joined.withColumn("share", F.udf(lambda qty: 12 // qty, "int")(df.qty)).createOrReplaceTempView("batch")
            return client.sql("SELECT id, rev, town, share FROM batch")

        orders = Orders(Lake(client, schema), bronze, clean, order_by="rev")
        orders.run()
        insert(client, bronze, "(2, 2, 10, 1, 'I')", "(1, 3, 20, 2, 'U')")
        assert len(orders.run()) == 1
        assert orders.read("id", "town", "share") == [(1, "Ely", 4), (2, "Ayr", 6)]

        insert(client, bronze, "(3, 0, 10, 1, 'I')")
        with pytest.raises(InvalidRequest, match=r"events@v4 at .*test_tables.py, line \d+: ZeroDivisionError"):
            orders.run()


def test_a_join_that_drops_a_delete_stops_and_the_advice_works(spark, lake, bronze, tmp_path):
    how = "inner"
    orders = Orders(lake, tmp_path / "bronze", lambda df: join_towns(df, how), order_by="rev", delete_when="op = 'D'")
    insert(spark, bronze, "(1, NULL, NULL, 2, 'D'), (3, 3, 10, 2, 'D')")
    with pytest.raises(InvalidRequest, match="dropped the delete of 1 key that would stay live. For example: id=1"):
        orders.run()

    how = "left"
    orders.run()
    assert not orders.warnings
    assert orders.read("id") == [(2,)]
