"""``init`` sets up a topic from a Delta table, whose schema it does not guess."""

import json
from pathlib import Path

import pytest

from lakelog import Lake, LakelogWarning, NotFound
from lakelog.api.binding.access import get_context
from lakelog.publishing import target
from lakelog.sources.locations import describe_source


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def shop(spark):
    spark.sql("CREATE SCHEMA init_shop")
    yield "init_shop"
    spark.sql("DROP SCHEMA init_shop CASCADE")


def read_published(lake):
    return lake.spark.table(target.locate(get_context(lake.topic("orders")).log).sql())


def test_location_names_the_kind_of_source(tmp_path):
    Path("bronze/_delta_log").mkdir(parents=True)
    Path("in.2026").mkdir()
    assert [describe_source(text, {}, tmp_path) for text in ("bronze", "main.shop.bronze", "in.2026", "absent")] == [
        {"table": "./bronze"},
        {"table": "main.shop.bronze"},
        {"directory": "./in.2026"},
        {"directory": "./absent"},
    ]
    assert "table" in describe_source("s3a://bucket/bronze", {"starting_version": 3}, tmp_path)


@pytest.mark.long
def test_events_in_a_catalog_keep_their_types_and_outlast_trimming(spark, shop):
    spark.sql(
        f"CREATE TABLE {shop}.bronze (id INT COMMENT 'The order, or \\'cart\\'', price DECIMAL(12,2), zip VARCHAR(5),"
        " due TIMESTAMP_NTZ, ship STRUCT<city: STRING COMMENT 'Town'>, rev INT, op STRING) USING delta"
    )
    spark.sql(
        f"INSERT INTO {shop}.bronze (id, zip, rev, op) VALUES (1, '1', 1, 'I'), (2, '2', 1, 'I'), (2, '', 2, 'D')"
    )
    lake = Lake(spark, shop)
    with pytest.raises(NotFound, match="neither a Delta table in the catalog nor a directory"):
        lake.init("orders", f"{shop}.bronce")
    with pytest.warns(LakelogWarning) as notes:
        config = lake.init("orders", f"{shop}.bronze", yes=True, settings={"quality.on.failure": "quarantine"})
    assert any("removed_rows='ignore'" in str(note.message) for note in notes)
    source = {"table": f"{shop}.bronze", "delete_when": "op = 'D'", "removed_rows": "ignore"}
    assert config["topics"]["orders"]["sources"] == [source]
    assert lake.init("orders", f"{shop}.bronze") == config
    lake.run(config)

    spark.sql(f"DELETE FROM {shop}.bronze")
    spark.sql(f"ALTER TABLE {shop}.bronze ADD COLUMN qty SMALLINT")
    spark.sql(f"INSERT INTO {shop}.bronze (id, qty, rev, op) VALUES (3, 5, 1, 'I'), (NULL, 6, 1, 'I')")
    lake.run(config)
    published = read_published(lake)
    assert sorted(published.select("id", "zip", "qty").collect()) == [(1, "1", None), (3, None, 5)]
    assert published.schema.simpleString() == (
        "struct<id:int,price:decimal(12,2),zip:string,due:timestamp_ntz,ship:struct<city:string>,rev:int,qty:smallint>"
    )
    assert published.schema["id"].metadata["comment"] == "The order, or 'cart'"
    assert published.schema["ship"].dataType["city"].metadata["comment"] == "Town"
    assert spark.table(f"{shop}.orders_quarantine").count() == 1


@pytest.mark.long
@pytest.mark.classic("The CLI starts its own session")
def test_current_rows_under_a_path_are_followed_and_replaced(spark, cli, tmp_path, monkeypatch):
    table = f"delta.`{tmp_path}/rows`"
    spark.sql(
        f"CREATE TABLE {table} (`Order ID` INT COMMENT 'a, <b', rev STRING) USING delta"
        " TBLPROPERTIES (delta.enableChangeDataFeed = true, delta.columnMapping.mode = 'name')"
    )
    assert "has no rows yet" in cli("init orders rows --dry-run").err
    spark.sql(f"INSERT INTO {table} VALUES (1, '9'), (2, '10')")
    assert "--select '*, CAST(`rev` AS BIGINT) AS `rev`'" in cli("init orders rows --yes").err
    command = "init orders rows --yes --json --select '*, CAST(`rev` AS BIGINT) AS `rev`'"
    created = cli(command)
    assert "removed_rows" not in json.loads(created.out)["section"]["sources"][0]
    assert json.loads(created.out)["section"]["sources"][0]["table"] == "./rows"
    assert cli(command).out == created.out
    assert json.loads(cli(f"{command} --replace").out)["section"] == json.loads(created.out)["section"]
    assert cli("run --all").code == 0
    spark.sql(f"DELETE FROM {table} WHERE rev = '9'")
    assert "--accept removed_keys:" in cli("run --all").err
    assert cli(f"{command} --source-option removed_rows=delete").code == 0
    assert cli("run --all").code == 0
    lake = Lake(spark, "./lake")
    assert read_published(lake).collect() == [(2, 10)]

    # Only the listing shows that a directory in a remote store is a table.
    monkeypatch.setattr("lakelog.sources.locations.is_local_table", lambda path: False)
    with pytest.warns(LakelogWarning):
        config = lake.init("other", "./rows", order_by="none", dry_run=True)
    assert config["topics"]["other"]["sources"][0]["table"] == f"{tmp_path}/rows"
