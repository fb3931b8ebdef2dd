"""What a team changes around a backfill: the waiting files, the file's excludes, the settings and the checkout."""

import pytest

from lakelog import InvalidConfig, Refused
from tests.backfill.project import Project
from tests.printed import run_printed

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

HASHED = "id, line, md5(email) AS email, amount"


def test_a_waiting_file_that_is_removed_after_a_preview_stays_out(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    for undo in (False, True):
        clock.tick(1000)
        project.deliver("day2.csv", "66,1,bad,0")
        assert project.backfill(undo=undo, dry_run=True).differences.added == 1
        (project.folder / "day2.csv").unlink()
        project.backfill(undo=undo)
        assert project.read() == [(1, 10)]


def test_an_excluded_file_needs_a_decision_which_the_printed_command_keeps(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    (tmp_path / "in/day1.csv").write_text("id,n\n1,1\n")
    (tmp_path / "in/test_9.csv").write_text("id,n\n99,1\n")
    text = 'root = "./lake"\n[topics.t]\nkey = "id INT"\nvalue = "n INT"\nsettings.publish.table = true\n'
    text += '[[topics.t.sources]]\ndirectory = "./in"\nsync = false\n'
    (tmp_path / "lakelog.toml").write_text(text)
    assert cli("apply").code == cli("run --all").code == 0
    (tmp_path / "lakelog.toml").write_text(f'{text}exclude = ["test_*"]\n')

    stopped = cli("backfill t")
    assert (stopped.code, "lakelog revert t test_9.csv" in stopped.err) == (4, True), stopped.err
    preview = cli("backfill t --lost-rows drop --dry-run")
    run_printed(cli, preview.out, "backfill t")
    assert [row.id for row in spark.read.format("delta").load(str(tmp_path / "lake/t/published")).collect()] == [1]


def test_a_replaced_mapping_loads_nothing_until_it_is_accepted(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    project.source["select"] = HASHED
    project.backfill()
    project.deliver("day2.csv", "2,1,b,20")

    del project.source["select"]
    with pytest.raises(InvalidConfig, match="has replaced"):
        lake.apply(project.config, dry_run=True)
    lake.apply(project.config)
    with pytest.raises(InvalidConfig, match=r"has replaced: select of .*resume\(accept="):
        project.run()
    assert project.read("id, length(email)") == [(1, 32)]

    project.source["select"] = HASHED
    project.backfill(undo=True)
    with pytest.raises(InvalidConfig, match="has replaced") as stop:
        project.run()
    project.topic.resume(accept=stop.value.details["accept"])
    project.run()
    assert project.read("id, length(email)") == [(1, 1), (2, 32)]


def test_an_undo_keeps_later_settings_and_names_those_of_the_backfill(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    project.section["settings"] |= {
        "input.hazards": "warn",
        "tombstone.strict": False,
        "publish.exclude.columns": "email",
    }
    project.backfill()
    project.topic.configure({"history.keep": True})

    assert project.backfill(undo=True).set_back == ['"input.hazards" = "fail" in its settings']
    assert project.topic.config.flag("history.keep")
    assert "email" not in lake.spark.sql(f"SELECT * FROM {project.published}").columns


def test_an_erased_key_does_not_return_in_another_spelling(lake, tmp_path):
    project = Project(lake, tmp_path / "in", key="email STRING", value="id BIGINT, line INT, amount BIGINT")
    project.load("day1.csv", "1,1,ann,10", "2,1,Bob,20")
    project.topic.erase("Bob")
    project.source["select"] = "id, line, lower(email) AS email, amount"

    assert project.stop(Refused).name == "INPUT_MAY_RETURN"
    assert not (tmp_path / "lake/orders__backfill/bronze").exists()


def test_a_new_hash_reaches_flagged_rows_the_history_and_a_reading_topic(lake, clock, tmp_path):
    settings = {
        "publish.table": True,
        "publish.history.table": True,
        "history.keep": True,
        "soft.delete.column": "gone",
    }
    project = Project(lake, tmp_path / "in", source={"sync": True}, settings=settings)
    reader = {"key": "id BIGINT", "value": "email STRING", "settings": {"publish.table": True}}
    project.config["topics"]["reader"] = {**reader, "sources": [{"topic": "orders", "select": "id, email"}]}
    lake.apply(project.config)
    project.deliver("2026-03-01.csv", "1,1,a,10", "2,1,b,20", "3,1,c,30", "4,1,d,40")
    project.load("2026-03-02.csv", "1,1,a,11", "3,1,c,30", "4,1,d,40")
    clock.tick(1000)

    def read(table, columns):
        return sorted(
            map(tuple, lake.spark.read.format("delta").load(f"{lake.root}/{table}").selectExpr(*columns).collect())
        )

    periods = read("orders/history", ["id", "amount", "_valid_from", "_valid_to"])
    project.source["select"] = HASHED
    project.backfill()
    assert project.read("id, length(email), gone") == [(1, 32, False), (2, 32, True), (3, 32, False), (4, 32, False)]
    assert read("orders/history", ["id", "amount", "_valid_from", "_valid_to"]) == periods
    assert set(read("orders/history", ["length(email)"])) == {(32,)}
    project.run()
    assert set(read("reader/published", ["length(email)"])) == {(32,)}

    # The flagged row has its values from a dump that is gone.
    (project.folder / "2026-03-01.csv").unlink()
    project.source["select"] = HASHED.replace("md5", "sha1")
    assert project.stop(Refused, confirm=True).name == "SOURCE_EXPIRED"
    project.source["select"] = HASHED
    project.section["value"] = "line STRING, email STRING, amount BIGINT"
    project.backfill(confirm=True)
    assert project.read("id, line, gone") == [(1, "1", False), (2, "1", True), (3, "1", False), (4, "1", False)]
    project.load("2026-03-03.csv", "1,1,a,11", "3,1,c,30", "4,1,d,40", "5,1,e,50")
    assert (5, 32) in read("reader/published", ["id", "length(email)"])
