"""A project of release 0.10.0 is readable, names the upgrade at each write, and continues after it.

See write_release_8d7f0c85.py for the project's history, and test_release_8613c0c6.py for its trials.
"""

import json
import re
import shutil
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import InvalidConfig, InvalidRequest, Lake
from lakelog.storage import table_properties
from tests.compatibility.write_release_5fa898eb import NOW, write_changes
from tests.compatibility.write_release_8d7f0c85 import ERASED_KEY, MINUTE_MS, write_accounts, write_members
from tests.tables import unpack_lake

ARCHIVE = Path(__file__).parent.parent / "data" / "release-8d7f0c85.tar.gz"
# After the archive's last run, and before any maintenance is due.
UPGRADED_AT = NOW + 60 * MINUTE_MS
ORDERS = [(1, "paid", False), (2, "new", True), (4, "new", False)]
MEMBERS = [(1, "plus", False), (2, "basic", True), (3, "basic", False)]
# As that release reports them. The erasure came after the last publish of orders.
STATES = ["current", "current", "behind"]
MEMBER_RULES = [
    "input.hazards",
    "soft.delete.values",
    "quarantine.raw",
    "max.compaction.lag.ms",
    "restore",
    "file_order",
]


@pytest.fixture
def folder(tmp_path, monkeypatch):
    unpack_lake(ARCHIVE, tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture
def lake(spark, folder):
    return Lake(spark, str(folder / "lake"), clock=lambda: UPGRADED_AT)


def read_table(table, *columns):
    rows = DeltaTable(f"lake/{table}").to_pyarrow_table(engine="datafusion").to_pylist()
    return sorted(tuple(row[name] for name in columns) for row in rows)


def read_orders():
    return read_table("orders/published", "id", "status", "is_deleted")


def read_members():
    return read_table("members/published", "id", "plan", "gone")


def list_commits(pattern="*/*"):
    return sorted(Path("lake").glob(f"{pattern}/_delta_log/*.json"))


def name_rules(rules):
    return [re.match(r"[\w.]+", rule)[0] for rule in rules]


def test_is_readable_and_lists_its_rules_without_spark(folder, cli):
    before = list_commits()
    lake = Lake(str(folder / "lake"), clock=lambda: UPGRADED_AT)
    orders = lake.topic("orders")
    assert sorted((row["id"], row["status"]) for row in orders.latest().collect()) == [(1, "paid"), (4, "new")]
    assert [lake.topic(name).status().published.state for name in lake.topics()] == STATES
    assert [erasure.keys for erasure in orders.status().erasures] == [1]
    with pytest.raises(InvalidConfig, match=r"has format 2.*Lake\.upgrade\(\)"):
        orders.append([{"id": 6, "status": "new", "revision": 1}])

    planned = lake.upgrade(dry_run=True)
    assert name_rules(planned.rules["members"]) == MEMBER_RULES
    assert name_rules(planned.rules["orders"]) == ["hazards", "restore", "file_order"]
    assert (planned.done, planned.warnings) == ([], [])
    assert json.loads(cli("lake upgrade --dry-run --json").out)["rules"] == planned.rules
    assert "members: 6 rules would change\n  input.hazards: warn -> fail." in cli("lake upgrade --dry-run").out

    (warning,) = lake.upgrade({}, dry_run=True).warnings
    assert "No configuration was found for accounts, members, orders" in warning
    assert list_commits() == before


def test_a_difference_from_the_file_is_listed(folder):
    config = folder / "lakelog.toml"
    config.write_text(config.read_text().replace('"soft.delete.column" = "gone"', '"soft.delete.column" = "left"'))
    rules = Lake(str(folder / "lake")).upgrade(dry_run=True).rules["members"]
    assert re.match('apply: a run now stops, .* soft.delete.column is "gone" in the lake', rules[-1])


def test_every_write_names_the_upgrade(lake, folder):
    orders = lake.topic("orders")
    members = lake.topic("members")
    members.export(folder / "export", members.status().silver_version)
    before = list_commits()
    writes = [
        lambda: orders.append(folder / "in" / "3.csv", delete_when="op = 'D'"),
        lambda: orders.commit("billing", orders.position()),
        lambda: orders.erase({"id": 1}),
        lambda: orders.revert("2.csv"),
        lambda: orders.restore(orders.status().silver_version - 1),
        lambda: orders.clean(force=True),
        orders.publish,
        orders.pause,
        orders.maintain,
        orders.snapshot,
        orders.expire_snapshots,
        lambda: lake.repair("orders"),
        lambda: lake.copy_topic("orders", "copy"),
        lambda: lake.import_topic(folder / "export", name="imported"),
    ]
    for write in writes:
        with pytest.raises(InvalidConfig, match=r"has format 2.*Lake\.upgrade\(\)"):
            write()
    assert list_commits() == before

    # A run that cannot start still leaves a report, for the alerts.
    topics = list_commits("[a-z]*/*")
    with pytest.raises(InvalidConfig, match=r"has format 2.*Lake\.upgrade\(\)"):
        lake.run()
    assert list_commits("[a-z]*/*") == topics


@pytest.mark.long
def test_upgrade_survives_a_kill_at_each_commit_and_the_project_continues(lake, folder, monkeypatch):
    class Killed(BaseException):
        pass

    def change_and_die(*arguments):
        change(*arguments)
        raise Killed

    change = table_properties.change
    planned = lake.upgrade(dry_run=True).rules
    published = list_commits("*/published") + list_commits("*/history")
    # Two commits for each topic, and the lake's own is the last.
    for _ in range(6):
        with monkeypatch.context() as patch, pytest.raises(Killed):
            patch.setattr(table_properties, "change", change_and_die)
            lake.upgrade()
        assert lake.upgrade(dry_run=True).rules == planned
        with pytest.raises(InvalidConfig, match="has format 2"):
            lake.run(topic="accounts")
    assert lake.upgrade().rules == planned
    again = lake.upgrade()
    assert (again.rules, again.done) == ({}, [])
    assert list_commits("*/published") + list_commits("*/history") == published
    assert (read_orders(), read_members()) == (ORDERS, MEMBERS)
    assert [lake.topic(name).status().published.state for name in lake.topics()] == STATES

    # A copy of a loaded file with the erased key, and a late file of members, arrive beside the waiting ones.
    write_changes(folder, "4.csv", f"{ERASED_KEY},paid,2,U", "1,late,1,U")
    write_members(folder, 2, "1,late,false", "3,plus,false")
    write_accounts(folder, (4, "open"))
    runs = {run.topic: run.counts for run in lake.run(parallel=1)}
    assert (runs["orders"]["appended"], runs["orders"]["erased"], runs["accounts"]["appended"]) == (3, 1, 1)
    assert read_orders() == [(1, "paid", False), (2, "new", True), (4, "paid", False), (5, "new", False)]
    assert read_members() == [(1, "plus", False), (2, "basic", True), (3, "plus", False), (4, "basic", False)]
    assert read_table("accounts/published", "id") == [(1,), (2,), (3,), (4,)]
    periods = read_table("orders/history", "id", "revision", "status")
    assert [period for period in periods if period[0] in (ERASED_KEY, 4)] == [(4, 1, "new"), (4, 3, "paid")]
    assert lake.topic("orders").verify().problems == []


@pytest.mark.long
def test_a_flagged_row_stops_until_its_rule_is_chosen(lake, folder):
    lake.upgrade()
    write_members(folder, 5, "9,closed,true")
    with pytest.raises(InvalidRequest, match=r"flagged in gone.*id=9") as stopped:
        lake.run(topic="members")
    assert read_members() == [*MEMBERS, (4, "basic", False)]

    eval(re.search(r"as they arrive, run (.*?\}\))", str(stopped.value))[1], {"lake": lake})
    lake.run(topic="members")
    assert read_members() == [*MEMBERS, (4, "basic", False), (9, "closed", True)]


@pytest.mark.long
def test_a_late_file_stops_under_the_order_of_arrival_that_init_wrote(lake, folder):
    def follow_advice(pattern):
        with pytest.raises(InvalidRequest, match=r"arrived after members_2023-11-04.*id=1") as stopped:
            lake.run(topic="members")
        assert read_members() == rows
        return re.search(pattern, str(stopped.value))[1]

    # As `init --order-by none` left a topic.
    config = folder / "lakelog.toml"
    by_arrival = config.read_text().replace('name = "members",', 'name = "members", file_order = "arrival",')
    config.write_text(by_arrival)
    table_properties.change(lake.spark, lake.topic("members").bronze, {"lakelog.input.hazards": "fail"})
    assert "init may have written arrival" in lake.upgrade().rules["members"][-1]
    lake.run(topic="members")
    rows = [*MEMBERS, (4, "basic", False)]

    write_members(folder, 2, "1,late,false", "5,late,false")
    order = follow_advice(r"keep the later changes, set (file_order = \S+)")
    config.write_text(by_arrival.replace('file_order = "arrival"', order))
    lake.run(topic="members")
    rows.append((5, "late", False))
    assert read_members() == rows

    config.write_text(by_arrival)
    (folder / "members" / "members_2023-10-31.csv").write_text("id,plan,gone\n1,last,false\n")
    eval(follow_advice(r"from now on, run (.*?\}\))"), {"lake": lake})
    lake.run(topic="members")
    assert read_members() == [(1, "last", False), *rows[1:]]


@pytest.mark.long
def test_a_backup_a_repair_and_an_import_are_upgraded(lake, folder, caplog):
    def read_rule(name):
        topic = lake.topic(name)
        stored = table_properties.read(lake.spark, topic.bronze)
        return stored["lakelog.format"], topic.config.text("soft.delete.values")

    log = folder / "lake" / "members" / "bronze"
    members = lake.topic("members")
    members.export(folder / "export", members.status().silver_version)
    version = DeltaTable(log).version()
    # A damaged topic does not hold back the others.
    shutil.rmtree(folder / "lake" / "accounts" / "silver")
    (warning,) = lake.upgrade().warnings
    assert warning.startswith("accounts cannot be upgraded until")
    lake.repair("accounts", confirm=True)

    caplog.clear()
    imported = lake.import_topic(folder / "export", name="imported")
    assert "imported: soft.delete.values: stored -> fail" in caplog.text
    assert (read_rule("imported"), imported.latest().count()) == (("3", "fail"), 2)

    lake.spark.sql(f"RESTORE delta.`{log}` TO VERSION AS OF {version}")
    with pytest.raises(InvalidConfig, match="members has format 2"):
        lake.topic("members").append([{"id": 5, "plan": "basic"}])
    assert list(lake.upgrade().rules) == ["members"]
    assert read_rule("members") == ("3", "fail")

    # The last run's report, from which the log gets its settings, is of the old release.
    shutil.rmtree(log)
    repaired = lake.repair("members", confirm=True)
    assert any(warning.startswith("soft.delete.values: stored -> fail") for warning in repaired.warnings)
    assert read_rule("members") == ("3", "fail")
    assert read_members() == MEMBERS
