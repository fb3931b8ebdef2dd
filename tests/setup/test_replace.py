"""``init --replace`` keeps the section, the settings and the published table."""

import json
from pathlib import Path

import pytest

from lakelog import InvalidRecords, Lake, LakelogWarning
from tests.job.catalogs import create_schema
from tests.job.incidents import CHOICES, INIT, deliver, open_published
from tests.platforms.connect_server import connect_to
from tests.sources.databases.replicas import read_rows, run

REPLACE = f"{INIT} --replace --yes"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    deliver("d1.csv", "1,10")
    deliver("d2.csv", "2,20")


def edit_config(old, new):
    config = Path("lakelog.toml")
    assert old in config.read_text()
    config.write_text(config.read_text().replace(old, new))


@pytest.mark.long
def test_one_commit_replaces_the_rows(spark, cli):
    run(cli, INIT)
    run(cli, "run --all")
    run(cli, "topic configure orders max.staleness.ms=5000")
    before = open_published()
    Path("in/d1.csv").rename("d1.csv")

    result = run(cli, f"{REPLACE} --types 'amount STRING' --json")
    assert json.loads(result.out)["backfill"]["missing_files"] == ["d1.csv"]
    assert read_rows("orders") == [(1, "10"), (2, "20")]
    after = open_published()
    assert (after.metadata().id, after.version()) == (before.metadata().id, before.version() + 1)
    assert Lake("./lake").topic("orders").config.number("max.staleness.ms") == 5000


@pytest.mark.long
def test_suite_pause_and_edited_options_are_kept(spark, cli):
    rule = {"type": "expect_column_values_to_be_between", "kwargs": {"column": "amount", "min_value": 0}}
    Path("suites/orders").mkdir(parents=True)
    Path("suites/orders/append.json").write_text(json.dumps({"name": "orders", "expectations": [rule]}))
    Path("extra").mkdir()
    Path("extra/e1.csv").write_text("id,amount\n5,50\n")
    run(cli, f"{INIT} --where 'id > 1'")
    run(cli, "topic configure orders quality.suites=suites quality.on.failure=quarantine")
    edit_config('[{directory = "./in"', '["./extra", {directory = "./in", exclude = ["d2.csv"], null = "?"')
    deliver("d3.csv", "3,-1", "4,?")
    run(cli, "pause orders")

    run(cli, REPLACE)
    assert "paused" in run(cli, "run --all").err
    run(cli, "resume orders")
    run(cli, "run --all")
    assert read_rows("orders") == [(4, None), (5, 50)]


@pytest.mark.long
def test_narrower_key_and_deleted_topic_take_one_commit(spark, cli):
    deliver("d3.csv", "1,11")
    run(cli, INIT.replace("columns id", "columns id,amount") + " --select 'id, amount, 0 AS zero'")
    run(cli, "run --all")
    version = open_published().version()
    run(cli, "topic delete orders --yes")
    run(cli, REPLACE)
    run(cli, "run --all")
    assert (read_rows("orders"), open_published().version()) == ([(1, 11, 0), (2, 20, 0)], version + 1)

    spark.sql(f"ALTER TABLE delta.`{Path('lake/orders/published').absolute()}` ADD COLUMN note STRING")
    assert "would lose the column note" in run(cli, f"{REPLACE} --types 'amount STRING'", 4).err
    assert Lake("./lake").topic("orders").status().records == 3


@pytest.mark.long
def test_bad_file_holds_the_table_over_connect_in_a_catalog(spark):
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)

        def read():
            return sorted(map(tuple, client.table(f"{schema}.orders_published").collect()))

        deliver("d2.csv", "2,many")
        lake.run(lake.init("orders", "in", **CHOICES, types="amount STRING", settings={"history.keep": True}))
        lake.topic("orders").pause("types")
        with pytest.warns(LakelogWarning), pytest.raises(InvalidRecords):
            lake.init("orders", "in", **CHOICES, types="amount INT", replace=True)
        assert read() == [(1, "10"), (2, "many")]

        deliver("d2.csv", "2,20")
        with pytest.warns(LakelogWarning):
            config = lake.init("orders", "in", **CHOICES, types="amount INT", replace=True, confirm=True)
        assert read() == [(1, 10), (2, 20)]
        assert config["topics"]["orders"]["settings"]["history.keep"] == "true"
        assert lake.run(config)[0].pause.reason == "types"
