"""``init --replace`` keeps the settings and the published table, and says what cannot be loaded again."""

import json
from pathlib import Path

import pytest

from lakelog import InvalidRecords, Lake, LakelogWarning, Refused
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.topics import inheritance
from lakelog.maintenance import create, delete
from lakelog.project.draft import ConfigDraft
from tests.job.catalogs import create_schema
from tests.job.incidents import CHOICES, INIT, deliver, open_published
from tests.job.kills import Killed, die_after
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
def test_table_keeps_its_rows_until_one_commit_replaces_them(spark, cli):
    run(cli, INIT)
    run(cli, "run --all")
    run(cli, "topic configure orders max.staleness.ms=5000")
    before = open_published()
    Path("in/d1.csv").rename("d1.csv")

    plan = run(cli, f"{INIT} --replace --dry-run --json")
    assert json.loads(plan.out)["missing_files"] == ["d1.csv"]
    assert "cannot be loaded again: d1.csv" in run(cli, f"{REPLACE} --types 'amount STRING'").err
    assert "keeps its earlier rows" in run(cli, "publish orders", 4).err
    assert read_rows("orders") == [(1, 10), (2, 20)]

    Path("d1.csv").rename("in/d1.csv")
    run(cli, "run --all")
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

    answer = run(cli, REPLACE)
    assert "no longer has where" in answer.err
    assert "paused" in run(cli, "run --all").err
    run(cli, "resume orders")
    run(cli, "run --all")
    assert read_rows("orders") == [(1, 10), (4, None), (5, 50)]


@pytest.mark.long
def test_narrower_key_and_deleted_topic_take_one_commit(spark, cli):
    deliver("d3.csv", "1,11")
    run(cli, INIT.replace("columns id", "columns id,amount") + " --select 'id, amount, 0 AS zero'")
    run(cli, "run --all")
    version = open_published().version()
    run(cli, "topic delete orders --yes")
    run(cli, f"{REPLACE} --select 'id, amount, 0 AS zero'")
    run(cli, "run --all")
    assert (read_rows("orders"), open_published().version()) == ([(1, 11, 0), (2, 20, 0)], version + 1)

    spark.sql(f"ALTER TABLE delta.`{Path('lake/orders/published').absolute()}` ADD COLUMN note STRING")
    assert "would lose the column note" in run(cli, f"{REPLACE} --types 'amount STRING'", 4).err
    assert Lake("./lake").topic("orders").status().records == 3


@pytest.mark.long
def test_empty_source_and_other_commands_leave_the_earlier_rows(spark, cli):
    run(cli, INIT)
    run(cli, "run --all")
    run(cli, REPLACE)
    Path("in").rename("archive")
    Path("in").mkdir()
    assert "keeps its earlier rows" in run(cli, "run --all").err
    for command in ("maintain", "verify", "versions", "status"):
        run(cli, f"{command} orders")
    assert read_rows("orders") == [(1, 10), (2, 20)]

    deliver("d3.csv", "3,30")
    run(cli, "run --all")
    run(cli, "restore orders --to published:1 --yes", 5)
    assert read_rows("orders") == [(3, 30)]

    Path("in/d3.csv").unlink()
    deliver("d4.csv", "4,40")
    run(cli, "restore orders --to 0 --yes")
    assert "cannot be loaded again: d3.csv" in run(cli, f"{REPLACE} --dry-run").err


@pytest.mark.long
def test_bad_file_holds_the_table_over_connect_in_a_catalog(spark):
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)

        def read():
            return sorted(map(tuple, client.table(f"{schema}.orders_published").collect()))

        deliver("d2.csv", "2,many")
        lake.run(lake.init("orders", "in", **CHOICES, types="amount STRING", settings={"history.keep": True}))
        lake.topic("orders").pause("types")
        with pytest.warns(LakelogWarning):
            config = lake.init("orders", "in", **CHOICES, types="amount INT", replace=True)
        assert config["topics"]["orders"]["settings"]["history.keep"] == "true"
        assert lake.run(config)[0].pause.reason == "types"
        lake.topic("orders").resume()

        with pytest.raises(InvalidRecords):
            lake.run(config)
        assert read() == [(1, "10"), (2, "many")]
        with pytest.raises(Refused, match=r"publish\(overwrite=True\)"):
            lake.topic("orders").publish()
        lake.topic("orders").publish(overwrite=True)
        assert read() == [(1, 10)]


@pytest.mark.long
def test_kill_at_each_step_loses_neither_settings_nor_table(spark, cli):
    run(cli, INIT)
    run(cli, "run --all")
    run(cli, "topic configure orders max.staleness.ms=5000")
    before = open_published()
    # The step before which the command dies, how often it has been taken before, and what the user runs next.
    for owner, step, passes, recovery in [
        (delete, "begin", 0, "apply"),
        (delete, "remove", 1, REPLACE),
        (LakeTable, "register_topic", 0, "apply"),
        (ConfigDraft, "write", 0, INIT),
        (create, "complete", 0, "apply"),
        (inheritance, "store", 1, INIT),
    ]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(owner, step, die_after(getattr(owner, step), passes))
            with pytest.raises(Killed):
                cli(REPLACE)
        run(cli, recovery)
        assert Lake("./lake").topic("orders").config.number("max.staleness.ms") == 5000, step
        assert open_published().version() == before.version(), step

    deliver("d3.csv", "3,30")
    run(cli, "run --all")
    assert read_rows("orders") == [(1, 10), (2, 20), (3, 30)]
    assert open_published().metadata().id == before.metadata().id
    run(cli, "topic delete orders --yes")
    assert inheritance.read(Lake("./lake")._context, "orders") is None
