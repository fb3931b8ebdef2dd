"""No command loses history in silence."""

import shutil
from dataclasses import replace
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import Damaged, Lake, LakelogWarning, Refused
from lakelog.backfill import switch
from lakelog.errors import InvalidConfig
from lakelog.model.log_state import TRUNCATE, Intent, PartitionState
from tests.job.catalogs import create_schema
from tests.job.incidents import deliver
from tests.job.kills import Killed, die_after
from tests.platforms.connect_server import connect_to
from tests.printed import run_printed
from tests.publishing.histories import append_changes, create_published_plans, list_periods, publish_changes
from tests.recovery.repair.damages import find_data_file
from tests.sources.databases.replicas import run

DUMPS = "init plans ./in --key-columns id --sync"
PUBLISHED = [(1, "free", 1, 5), (1, "pro", 5, None), (2, "free", 1, None), (3, "team", 2, None)]


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read_plans():
    return sorted(DeltaTable("lake/plans/history").to_pyarrow_table(engine="datafusion")["plan"].to_pylist())


def test_state_remembers_its_last_loss():
    whole = PartitionState.first(0, "created")
    assert "last_loss" not in whole.to_json("topic")
    assert whole.truncate_below(0, Intent(TRUNCATE, "idle")).last_loss == ""
    cut = replace(whole.truncate_below(3, Intent(TRUNCATE, "cut")), intent=None).next_epoch("revert", 9, number=1)
    assert PartitionState.from_row(0, 1, "revert", cut.to_json("topic")).last_loss == "cut"
    assert cut.restart_at_snapshot("restart", 5, number=2, last=0, taken=0).last_loss == "restart"


@pytest.mark.long
def test_replacement_of_an_overwritten_dump_needs_a_confirmation(spark, cli):
    deliver("plans.csv", "1,free", "2,free", header="id,plan")
    run(cli, f"{DUMPS} --history --set publish.table=false")
    run(cli, "run --all")
    deliver("plans.csv", "1,pro", "2,free", header="id,plan")
    run(cli, "run --all")

    # Only its load has dated each period, so a reload would start even the current ones anew.
    said = run(cli, f"{DUMPS} --replace --yes", code=4).err
    assert "No source can deliver 3 of the history's 3 periods again" in said
    assert "LOG_HELD" in said and "--confirm" in said
    run_printed(cli, said, "topic copy")
    assert len(run(cli, "history plans_copy --format csv").out.splitlines()) == 1 + 3

    assert "loses them" in run(cli, f"{DUMPS} --replace --yes --confirm").err
    assert read_plans() == ["free", "pro"]

    # The table that a deleted topic has left is the only copy.
    run(cli, "topic delete plans --yes")
    assert "2 periods" in run(cli, f"{DUMPS} --history --replace --yes", code=4).err


def hand_over_to_copy(cli):
    """Let the copy `tiers` take over both tables of `plans`, deliver a change, and return the copy's replacement."""
    deliver("plans_2024-01-01.csv", "1,free", header="id,plan")
    run(cli, f"{DUMPS} --history")
    run(cli, "run --all")
    run(cli, "topic copy plans tiers --take-published")
    run(cli, "topic delete plans --yes")

    deliver("plans_2024-01-02.csv", "1,pro", header="id,plan")
    return f"{DUMPS.replace('plans', 'tiers')} --history --replace --yes --confirm"


@pytest.mark.long
def test_replacement_of_a_copy_keeps_the_history_table_that_it_took_over(spark, cli):
    run(cli, hand_over_to_copy(cli))
    run(cli, "run --all")

    assert read_plans() == ["free", "pro"]
    assert not Path("lake/tiers/history").exists()


@pytest.mark.long
def test_replacement_of_a_copy_moves_a_table_on_request(spark, cli):
    replacement = hand_over_to_copy(cli)
    assert "or spell out the new table" in run(cli, f"{replacement} --set publish.table=true", code=2).err
    run(cli, f"{replacement} --set publish.table=./tiers")
    run(cli, "run --all")

    assert DeltaTable("tiers").to_pyarrow_table(engine="datafusion")["plan"].to_pylist() == ["pro"]
    assert read_plans() == ["free", "pro"]


@pytest.mark.long
def test_interrupted_replacement_keeps_a_named_history_table_over_connect_in_a_catalog(spark):
    def append(key, revision, operation):
        rows = pyarrow.table({"id": [key], "rev": [revision], "op": [operation]})
        write_deltalake("bronze", rows, mode="append")

    choices = {"key_columns": "id", "order_by": "rev", "delete_when": "op = 'D'", "removed_rows": "ignore"}
    choices |= {"history": True, "soft_delete": "is_deleted"}
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        named = {"publish.history.table": f"{schema}.periods"}
        append(1, 1, "U")
        lake.run(lake.init("plans", "./bronze", **choices, settings=named))
        append(1, 2, "D")
        append(2, 3, "U")

        choices |= {"replace": True, "yes": True, "confirm": True}
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(switch, "finish", die_after(switch.finish, 0))
            with pytest.warns(LakelogWarning), pytest.raises(Killed):
                lake.init("plans", "./bronze", **choices)
        with pytest.warns(LakelogWarning):
            config = lake.init("plans", "./bronze", **choices)
        lake.run(config)

        assert lake.topic("plans").config.text("publish.history.table") == f"{schema}.periods"
        assert {row.id for row in client.table(f"{schema}.periods").collect()} == {1, 2}
        published = client.table(f"{schema}.plans_published").select("id", "is_deleted").collect()
        assert sorted(map(tuple, published)) == [(1, True), (2, False)]


@pytest.mark.long
def test_topic_with_only_the_view_gets_warnings(spark, cli):
    header = "id,plan,since"
    deliver("plans_2024-01-01.csv", "1,free,2023-01-01", "2,free,2023-01-01", "3,free,2023-01-01", header=header)
    deliver("plans_2024-01-03.csv", "1,pro,2024-01-02", "2,free,2023-01-01", header=header)
    init = f"{DUMPS} --order-by since --set history.keep=true --set publish.table=false"
    run(cli, init)
    run(cli, "run --all")
    assert "No source can deliver" not in run(cli, "backfill plans --dry-run").err
    run(cli, "snapshot create plans --name good")
    assert "The history would lose" in run(cli, "truncate plans --to-snapshot good --dry-run").err

    # The remaining dump has the unchanged row of key 2, with its time.
    Path("in/plans_2024-01-01.csv").unlink()
    said = run(cli, f"{init} --replace --yes").err
    assert "No source can deliver 2 of the history's 4 periods again" in said
    assert "topic copy plans" in said


@pytest.mark.long
def test_trimmed_events_are_counted_over_connect_in_a_catalog(spark):
    def append(*rows):
        keys, revisions, operations = zip(*rows, strict=True)
        write_deltalake("bronze", pyarrow.table({"id": keys, "rev": revisions, "op": operations}), mode="append")

    choices = {"key_columns": "id", "order_by": "rev", "delete_when": "op = 'D'", "removed_rows": "ignore"}
    settings = {"publish.history.table": True, "publish.table": False}
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        append((1, 1, "U"), (2, 2, "U"), (2, 3, "D"), (1, 4, "U"), (3, 5, "U"))
        lake.run(lake.init("plans", "./bronze", **choices, settings=settings))
        # Key 1 loses a period, and key 2 the end of one.
        DeltaTable("bronze").delete("rev IN (1, 3)")
        with pytest.warns(LakelogWarning), pytest.raises(Refused, match="2 of the history's 4 periods") as refused:
            lake.init("plans", "./bronze", **choices, replace=True, yes=True)
        assert refused.value.details["periods"] == 2
        assert "confirm=True" in refused.value.fix


@pytest.mark.long
def test_adopting_again_needs_a_confirmation(spark, cli):
    write_deltalake("production", pyarrow.table({"id": [1, 2], "plan": ["free", "free"], "rev": [1, 1]}))
    deliver("1.csv", "1,free,1", "2,free,1", header="id,plan,rev")
    adopt = "adopt plans ./production --from ./in --key-columns id --order-by rev --delete-when none --no-sync --yes"
    run(cli, f"{adopt} --set publish.history.table=true")
    deliver("2.csv", "1,pro,2", header="id,plan,rev")
    run(cli, "run --all")
    assert "1 of the history's 3 periods" in run(cli, f"{adopt} --replace", code=4).err
    assert "loses them" in run(cli, f"{adopt} --replace --confirm").err
    run(cli, "run --all")
    assert read_plans() == ["free", "pro"]


@pytest.mark.long
def test_log_stays_whole_while_a_table_is_attached(lake, cli):
    plans = create_published_plans(lake)
    plans.snapshot("good")
    plans.configure({"cleanup.policy": "compact,delete"})
    with pytest.raises(Refused, match="history table"):
        plans.delete_records(0, -1)
    for value in (None, False):
        with pytest.raises(InvalidConfig, match="must stay on"):
            plans.configure({"history.keep": value})
    said = run(cli, f"--root {lake.root} truncate plans --to-snapshot good --yes", code=4).err
    assert "LOG_HELD" in said
    assert plans.status().records == 4

    assert "the cleaner may remove" in run_printed(cli, said, "topic configure").err
    plans.refresh()
    plans.roll()
    assert plans.clean(force=True).records == 1

    # The table is now the only copy of a period, which attaching it again must not remove.
    with pytest.warns(LakelogWarning, match="may lack earlier periods"):
        plans.configure({"publish.history.table": True})
    with pytest.raises(Damaged, match=r"only the history table .* has 1 period"):
        plans.publish(overwrite=True)
    assert list_periods(plans) == PUBLISHED
    plans.configure({"publish.history.table": str(Path("fresh").absolute())})
    plans.publish()
    assert list_periods(plans) == PUBLISHED[1:]


@pytest.mark.long
def test_lost_log_file_stops_the_history_until_a_repair_has_listed_the_periods(lake, cli):
    plans = create_published_plans(lake, current=True)
    publish_changes(plans, (2, 7, "pro"))
    published = list_periods(plans)
    find_data_file(Path(plans.bronze.path)).unlink()

    said = run(cli, f"--root {lake.root} repair plans --confirm", code=70).err
    assert "key 1 from 2024-01-01 to 2024-01-05, key 2 from 2024-01-01 to 2024-01-07" in " ".join(said.split())
    plans.refresh()
    with pytest.raises(Damaged, match="has 2 periods"):
        publish_changes(plans, (4, 8, "free"))
    with pytest.raises(Damaged, match="has 2 periods"):
        lake.copy_topic("plans", "next", take_published=True)
    assert list_periods(plans) == published

    run_printed(cli, said, "--confirm")
    expected = [(1, "pro", 5, None), (2, "pro", 7, None), (3, "team", 2, None), (4, "free", 8, None)]
    assert list_periods(plans) == expected

    # That loss is settled, so another setting joins two periods without a question.
    publish_changes(plans, (4, 9, "pro"))
    plans.configure({"history.columns": "seats"})
    plans.publish()
    assert list_periods(plans) == [*expected[:3], (4, "pro", 8, None)]


@pytest.mark.long
@pytest.mark.classic("clears Delta's cache")
def test_backup_of_the_lake_does_not_take_the_history_back(lake):
    plans = create_published_plans(lake)
    plans.configure({"publish.history.table": str(Path("periods").absolute())})
    plans.publish()
    shutil.copytree(lake.root, "backup")
    publish_changes(plans, (2, 7, "pro"))
    shutil.rmtree(lake.root)
    shutil.copytree("backup", lake.root)
    lake.spark._jvm.org.apache.spark.sql.delta.DeltaLog.clearCache()

    plans = Lake(lake.spark, lake.root, clock=lake.clock).topic("plans")
    with pytest.raises(Damaged, match="has 2 periods"):
        plans.publish()
    append_changes(plans, (2, 7, "pro"), (3, 9, "pro"))
    plans.merge()
    plans.publish()
    assert len(list_periods(plans)) == 6
