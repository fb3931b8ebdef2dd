"""Cross each table of a lake with each damage. The printed commands alone must lead back to the published rows."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import Damaged, Lake, LakelogWarning
from lakelog.model.names import TableRef
from lakelog.recovery.repair import refill
from lakelog.run.leases.holder import LeaseHolder
from lakelog.storage.salvage.fsck import salvage_table
from lakelog.storage.salvage.survey import survey_table
from tests.printed import find_commands, run_printed, split_command
from tests.recovery.repair.damages import FILE_DAMAGES, find_data_file, find_newest, put_back
from tests.recovery.repair.shop import FIRST_DAY, LAST_DAY, TODAY, YESTERDAY, build_shop, deliver

pytestmark = pytest.mark.long

SYSTEM_TABLES = [f"_lakelog/{name}" for name in ("runs", "erased", "snapshots", "verdicts", "positions", "exports")]
# No bookkeeping table stands in for another, so one repair can cover the cells of them all.
GROUPS = {
    "log": ["orders/bronze"],
    "latest": ["orders/silver"],
    "published": ["orders/published"],
    "bookkeeping": ["orders/quarantine", *SYSTEM_TABLES],
}
GROUPS["all"] = [table for tables in GROUPS.values() for table in tables]
HARMLESS = "harmless"
HEALS = "heals"
ASKS = "asks"
PAUSES = "asks and pauses"
OUTCOMES = {
    "missing-data": {"log": ASKS, "latest": HEALS, "published": HEALS, "bookkeeping": ASKS},
    "missing-folder": {"log": PAUSES, "latest": HEALS, "published": HARMLESS, "bookkeeping": PAUSES},
    "older-copy": {"log": PAUSES, "latest": HARMLESS, "published": HARMLESS, "bookkeeping": HARMLESS},
    "cut-commit": {"log": PAUSES, "latest": HEALS, "published": HEALS, "bookkeeping": ASKS},
    "missing-commit": {"log": PAUSES, "latest": HEALS, "published": HEALS, "bookkeeping": HEALS},
    "cut-data": {"log": ASKS, "latest": HEALS, "published": HEALS, "bookkeeping": ASKS},
    "missing-checkpoint": {"all": HEALS},
    "cut-checkpoint": {"all": HEALS},
}


@pytest.fixture(scope="module")
def template(spark, tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("shop")
    build_shop(spark, folder)
    return folder


class Shop:
    """A copy of the project, and its operator."""

    def __init__(self, template: Path, folder: Path, cli) -> None:
        self.template = template
        self.cli = cli
        self.lake = Path(shutil.copytree(template / "lake", folder / "lake"))
        shutil.copy(template / "lakelog.toml", folder)
        for file in (template / "in").iterdir():
            file.unlink()

    def damage(self, table: str, damage: str) -> None:
        if damage == "older-copy":
            self.put_back("yesterday", table)
        else:
            FILE_DAMAGES.get(damage, shutil.rmtree)(self.lake / table)

    def put_back(self, backup: str, *tables: str) -> None:
        for table in tables:
            put_back(self.lake / table, self.template / "backups" / backup)

    def read(self) -> dict[int, int]:
        rows = DeltaTable(self.lake / "orders/published").to_pyarrow_table(engine="datafusion").to_pylist()
        assert len({row["id"] for row in rows}) == len(rows)
        return {row["id"]: row["amount"] for row in rows}

    def list_files(self) -> set[Path]:
        return {file for file in self.lake.rglob("*") if file.is_file() and "locks" not in file.parts}

    def run(self, command: str, code: int = 0) -> str:
        result = self.cli(command)
        assert result.code == code, result.out + result.err
        return result.out + result.err

    def follow(self, report: str) -> str:
        """Run the first printed repair until one succeeds, and then a printed ``resume``. Return the outcome."""
        command = find_commands(report, " repair ")[0]
        before = self.list_files()
        result = self.cli(split_command(command))
        if result.code and "--confirm" not in command:
            assert (result.code, "--confirm" in result.err, self.list_files() ^ before) == (70, True, set()), result.err
            return self.follow(result.err)
        if result.code:
            # A further loss stops the repair again, but only after the confirmed step.
            assert (result.code, "So far" in result.err, result.err == report) == (70, True, False), result.err
            return self.follow(result.err)
        if find_commands(result.err, "resume"):
            run_printed(self.cli, result.err, "resume")
            return PAUSES
        return ASKS if "--confirm" in command else HEALS

    def check_next_run(self, expected: dict[int, int]) -> None:
        """Check the rows now, and after a run with a new key and a late record."""
        assert self.read() == expected
        deliver(self.template, "9.csv", ["7,70,9,U", "3,0,0,U"])
        self.run("run orders")
        assert self.read() == {**expected, 7: 70}
        self.run("verify orders")


@pytest.fixture
def shop(spark, template, tmp_path, cli, monkeypatch) -> Shop:
    monkeypatch.chdir(tmp_path)
    # A lost commit can bring back the lease of a finished run. Outside a test, its process has exited.
    monkeypatch.setattr(LeaseHolder, "is_gone", lambda holder: True)
    return Shop(template, tmp_path, cli)


@pytest.mark.parametrize(("group", "damage"), [(group, damage) for damage in OUTCOMES for group in OUTCOMES[damage]])
def test_damage_is_harmless_or_heals(shop, group, damage):
    for table in GROUPS[group]:
        shop.damage(table, damage)
    checked = shop.cli("doctor")
    if checked.code:
        outcome = shop.follow(checked.out)
    else:
        outcome = HARMLESS
        shop.run("run orders")
    shop.check_next_run(TODAY)
    assert outcome == OUTCOMES[damage][group]


@pytest.mark.parametrize("damage", FILE_DAMAGES)
def test_doctor_names_each_damaged_table(shop, damage):
    for table in GROUPS["all"]:
        if damage == "missing-commit" and not find_newest(shop.lake / table, "*.json").with_suffix(".crc").exists():
            # Nothing is left of the commit, so the table is simply an older copy.
            continue
        shop.damage(table, damage)
        checks = json.loads(shop.run("doctor --json", code=2))["checks"]
        (failed,) = [check for check in checks if check["state"] == "fail"]
        assert table in failed["found"] and find_commands(failed["todo"], " repair ")
        ref = TableRef(str(shop.lake / table))
        salvage_table(None, survey_table(None, ref))
        assert survey_table(None, ref).problems == []
        DeltaTable(ref.path).to_pyarrow_table(engine="datafusion")
        put_back(shop.lake / table, shop.template / "lake")


@pytest.mark.parametrize("choice", ["keep", "rewind", "deliver"])
def test_only_the_published_table_has_the_last_run(shop, choice):
    shop.put_back("yesterday", "orders/bronze", "orders/silver", *GROUPS["bookkeeping"])
    if choice == "deliver":
        deliver(shop.template, "4.csv", LAST_DAY)
        shop.run("run orders")
        assert shop.read() == TODAY
        return
    # These records take the offsets of the lost ones.
    deliver(shop.template, "5.csv", ["1,12,5,U", "8,80,5,U", "2,21,2,U"])
    report = shop.run("run orders", code=70)
    assert ("the last change of 3 keys" in report, shop.read()) == (True, TODAY)
    if choice == "keep":
        shop.follow(report)
        shop.check_next_run({**TODAY, 1: 12, 8: 80})
    else:
        run_printed(shop.cli, report, "--rewind")
        assert shop.read() == {**YESTERDAY, 1: 12, 8: 80, 2: 21}


def test_older_log_undoes_no_erasure_and_keeps_what_was_appended_to_it(shop, spark):
    shop.put_back("before the erasure", "orders/bronze")
    report = shop.run("run orders", code=70)
    orders = Lake(spark, str(shop.lake)).topic("orders")
    orders.append([{"id": 8, "amount": 80, "seq": 5}])
    assert shop.follow(report) == PAUSES
    shop.run("run orders")
    assert shop.read() == {**TODAY, 8: 80}
    assert {row["key"]["id"] for row in orders.read().collect()} == {1, 2, 3, 4, 6, 8}


def test_older_log_is_kept_on_request(shop):
    shop.put_back("yesterday", "orders/bronze")
    report = shop.run("repair orders", code=70)
    assert "the last change of 3 keys" in report
    run_printed(shop.cli, report, "--rewind")
    deliver(shop.template, "4.csv", LAST_DAY)
    assert shop.read() == YESTERDAY
    shop.run("run orders")
    assert shop.read() == TODAY


@pytest.mark.parametrize("table", ["orders/bronze", "orders/silver"])
def test_copy_from_before_a_revert_does_not_undo_it(shop, table):
    shop.put_back("after the revert", "orders/bronze", "orders/silver", "orders/published")
    shop.put_back("before the revert", table)
    shop.follow(shop.run("run orders", code=70))
    shop.check_next_run(YESTERDAY)


def test_log_from_before_a_restore_does_not_undo_it(shop):
    shop.run("restore orders --to monday --yes")
    put_back(shop.lake / "orders/bronze", shop.template / "lake")
    shop.follow(shop.run("run orders", code=70))
    shop.check_next_run(YESTERDAY)


def test_load_at_which_a_restore_ended_survives_the_loss_of_another_file(shop, spark):
    deliver(shop.template, "5.csv", ["8,80,5,U"])
    shop.run("run orders")
    orders = Lake(spark, str(shop.lake)).topic("orders")
    orders.snapshot("tuesday")
    deliver(shop.template, "6.csv", ["8,81,6,U"])
    shop.run("run orders")
    (shop.template / "in" / "6.csv").unlink()
    shop.run("restore orders --to tuesday --yes")
    shop.damage("orders/bronze", "missing-data")

    assert "has not run since its last revert, restore or repair" in shop.run("repair orders --confirm")
    assert shop.read() == {**TODAY, 8: 80}
    shop.run("revert orders 5.csv --yes")
    shop.check_next_run(TODAY)


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
@pytest.mark.parametrize("restores", [False, True])
def test_revert_after_a_repair_keeps_the_lost_loads_before_it(lake, spark, restores):
    topic = lake.create_topic("orders", key="id INT", value="amount INT", settings={"publish.table": True})

    def load(key: int) -> str:
        batch = topic.append(spark.createDataFrame([(key, 10 * key)], "id INT, amount INT")).batch
        topic.merge()
        return batch

    load(1)
    bad = load(2)
    if restores:
        topic.snapshot("tuesday")
        load(9)
        topic.restore("tuesday", publish=True)
        load(3)
    shutil.rmtree(Path(lake.root) / "orders/bronze/partition=0/segment=0")

    lake.repair("orders", confirm=True)
    lake.topic("orders").revert(bad, publish=True)
    rows = spark.read.format("delta").load(f"{lake.root}/orders/published").collect()
    assert sorted(row.id for row in rows) == ([1, 3] if restores else [1])


def test_erased_key_stays_out_without_its_list(shop):
    shutil.rmtree(shop.lake / "_lakelog/erased")
    deliver(shop.template, "1.csv", [*FIRST_DAY, "7,70,9,U"])
    report = shop.run("run orders", code=70)
    assert (shop.follow(report), shop.read()) == (ASKS, TODAY)
    shop.run("run orders")
    assert shop.read() == {**TODAY, 7: 70}


def test_confirmation_covers_only_the_losses_that_were_shown(shop):
    shop.damage("_lakelog/verdicts", "missing-data")
    shop.put_back("yesterday", "orders/bronze")
    shutil.rmtree(shop.lake / "_lakelog/erased")
    assert "--rewind" not in shop.run("repair orders", code=70)
    report = shop.run("repair orders --confirm", code=70)
    assert "the last versions of the erased keys are lost" in report
    run_printed(shop.cli, report, "--rewind")
    assert shop.read() == YESTERDAY


def test_lost_quarantine_and_snapshots_are_reported(shop):
    lost = ("orders/quarantine", "_lakelog/snapshots", "_lakelog/positions")
    for table in lost:
        shop.damage(table, "missing-folder")
    for report in (shop.run("doctor", code=2), shop.run("verify orders", code=70)):
        assert [table for table in lost if f"{table} is missing" not in report] == []
    assert shop.follow(report) == ASKS
    shop.run("doctor")


def test_replaced_topic_misses_its_inherited_erasure(shop, spark):
    deliver(shop.template, "1.csv", FIRST_DAY)
    options = """--key-columns id --order-by seq --delete-when "op = 'D'" """
    shop.run(f"--yes init orders {shop.template}/in --replace {options}")
    shop.run("doctor")
    shutil.rmtree(shop.lake / "_lakelog/erased")
    assert "lacks 1 erasure" in shop.run("doctor", code=2)
    deliver(shop.template, "9.csv", ["7,70,9,U"])
    assert shop.follow(shop.run("run orders", code=70)) == PAUSES
    Lake(spark, str(shop.lake)).topic("orders").erase({"id": 5})
    shop.run("run orders")
    assert shop.read() == {**TODAY, 7: 70}


def test_copy_gets_its_erasure_back_from_the_original(shop, spark):
    lake = Lake(spark, str(shop.lake))
    with pytest.warns(LakelogWarning):
        copy = lake.copy_topic("orders", "copied")
    lake.import_topic(shop.template / "export", name="imported")
    shop.run("doctor")
    shutil.rmtree(shop.lake / "_lakelog/erased")
    with pytest.raises(Damaged, match="lacks 1 erasure of copied"):
        copy.append([{"id": 5, "amount": 50, "seq": 1}])
    with pytest.raises(Damaged, match="lacks 1 erasure of imported"):
        lake.copy_topic("imported", "third")
    lake.repair("orders", confirm=True)
    shop.run("doctor")


@pytest.mark.parametrize("table", ["orders/silver", "orders/published"])
def test_copy_from_before_an_erasure_does_not_undo_it(shop, table):
    shop.put_back("before the erasure", table)
    report = shop.run("run orders")
    assert ("was rebuilt" in report) == (table == "orders/silver")
    shop.check_next_run(TODAY)


def test_older_latest_table_is_not_published_by_hand(shop, spark):
    shop.put_back("before the erasure", "orders/silver")
    shop.run("merge orders")
    report = shop.run("publish orders", code=70)
    assert ("does not match the log" in report, shop.read()) == (True, TODAY)
    assert shop.follow(report) == HEALS
    shop.check_next_run(TODAY)


def test_killed_repair_keeps_runs_away_and_loses_no_unmerged_record(shop, spark, monkeypatch):
    Lake(spark, str(shop.lake)).topic("orders").append([{"id": 8, "amount": 80, "seq": 5}])
    for folder in ("", "segment=-1", "partition=-1"):
        find_data_file(shop.lake / "orders/bronze", folder).unlink()
    with monkeypatch.context() as patch:
        patch.setattr(refill, "refill", lambda *arguments, **options: 1 / 0)
        shop.run("repair orders --confirm", code=1)
    assert shop.follow(shop.run("run orders", code=70)) == PAUSES
    shop.run("run orders")
    assert shop.read() == {**TODAY, 8: 80}


def test_published_table_stands_in_for_both_other_tables(shop):
    for table in ("orders/bronze", "orders/silver"):
        shop.damage(table, "missing-data")
    assert shop.follow(shop.run("verify orders", code=70)) == ASKS
    shop.check_next_run(TODAY)


def test_published_table_names_its_lost_columns_and_gets_no_unpublished_row(shop, spark):
    spark.sql(f"ALTER TABLE delta.`{shop.lake}/orders/published` ADD COLUMN note STRING")
    orders = Lake(spark, str(shop.lake)).topic("orders")
    orders.append([{"id": 8, "amount": -1, "seq": 5}])
    orders.merge()
    shop.damage("orders/published", "missing-data")
    before = shop.list_files()
    assert "its own columns (note)" in shop.run("repair orders --dry-run", code=70)
    assert shop.list_files() == before
    assert (shop.follow(shop.run("status")), shop.read()) == (ASKS, TODAY)


def test_lifecycle_rule_that_removes_old_commits_and_checkpoints(shop):
    for table in GROUPS["all"]:
        newest = find_newest(shop.lake / table, "*.crc")
        for file in newest.parent.glob("0*"):
            if file.name < newest.name:
                file.unlink()
    assert shop.follow(shop.run("doctor", code=2)) == HEALS
    shop.check_next_run(TODAY)


def test_truncated_log_gets_its_earlier_rows_from_the_published_table(shop, spark):
    orders = Lake(spark, str(shop.lake)).topic("orders")
    orders.truncate("monday")
    for file in (shop.lake / "orders/silver").glob("bucket=0/*.parquet"):
        file.unlink()
    assert shop.follow(shop.run("doctor", code=2)) == ASKS
    shop.check_next_run(TODAY)


def test_table_without_a_delta_log_stops_and_says_what_is_lost(shop):
    shutil.rmtree(shop.lake / "orders/bronze/_delta_log")
    before = shop.list_files()
    assert "the list of its files are lost" in shop.run("repair orders --confirm", code=70)
    assert shop.list_files() == before
