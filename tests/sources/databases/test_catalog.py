"""Databases, a mapped JDBC source and the compare job in a catalog. With LAKELOG_TEST_SESSION=connect, on a server."""

import json

import pytest

from jobs import compare
from lakelog import Lake
from tests.ingest.debezium.streams import write_lines
from tests.job.catalogs import create_schema
from tests.sources.databases.workloads import change

pytestmark = pytest.mark.long


@pytest.mark.integration
def test_in_a_catalog(postgres, spark, here, capsys):
    postgres.execute("CREATE TABLE cars (id int PRIMARY KEY, name text); INSERT INTO cars VALUES (1, 'a'), (2, 'b')")
    (here / "in").mkdir()
    write_lines(here / "in", change("vans", "c", 1, "v", 1))
    login = f'jdbc = "{postgres.url}", user = "reader", password = "env:DB_PASSWORD"'
    (here / "lakelog.toml").write_text(
        f"""
        root = "replicas"
        databases.shop = {{{login}}}
        databases.depot = {{directory = "./in", decode = "debezium"}}
        [topics.names]
        key = "name STRING"
        value = "car INT"
        sources = [{{{login}, table = "cars", select = "upper(name) AS name, id AS car"}}]
        """
    )
    spark.sql("CREATE SCHEMA replicas")
    try:
        lake = Lake(spark, "replicas")
        assert [change.topic for change in lake.apply().topics] == ["names", "cars", "vans"]
        lake.run()
        assert sorted(map(tuple, lake.topic("names").latest().select("name", "car").collect())) == [("A", 1), ("B", 2)]
        for topic, rows in (("cars", [(1, "a"), (2, "b")]), ("vans", [(1, "v")])):
            assert sorted(map(tuple, spark.table(lake.topic(topic).status().published.table).collect())) == rows

        postgres.execute("UPDATE cars SET name = 'c' WHERE id = 2")
        capsys.readouterr()
        assert compare.main(["--all", "--no-load"]) == 3
        found = json.loads(capsys.readouterr().out)["compared"]
        counts = [(item["topic"], item["missing"], item["extra"], item["different"]) for item in found]
        assert counts == [("cars", 0, 0, 1), ("names", 1, 1, 0)]
    finally:
        spark.sql("DROP SCHEMA replicas CASCADE")


@pytest.mark.integration
def test_database_in_a_mapping(postgres, spark, here):
    postgres.execute("CREATE TABLE cars (id int PRIMARY KEY, name text); INSERT INTO cars VALUES (1, 'a'), (2, 'b')")
    config = {"databases": {"shop": {"jdbc": postgres.url, "user": "reader", "password": "env:DB_PASSWORD"}}}
    with create_schema(spark) as schema:
        lake = Lake(spark, schema)
        assert [change.topic for change in lake.apply(config, dry_run=True).topics] == ["cars"]
        lake.run(config)
        assert sorted(map(tuple, spark.table(f"{schema}.cars_published").collect())) == [(1, "a"), (2, "b")]

        postgres.execute("UPDATE cars SET name = 'c' WHERE id = 2")
        (compared,) = lake.compare(config, load=False)
        assert (compared.missing, compared.extra, compared.different) == (0, 0, 1)
