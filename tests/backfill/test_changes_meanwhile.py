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


def test_a_replaced_mapping_loads_nothing_until_it_is_applied(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    project.source["select"] = HASHED
    project.backfill()
    project.deliver("day2.csv", "2,1,b,20")

    del project.source["select"]
    with pytest.raises(InvalidConfig, match=r"has replaced: select of .*lake\.apply"):
        project.run()
    assert project.read("id, length(email)") == [(1, 32)]

    project.source["select"] = HASHED
    project.backfill(undo=True)
    with pytest.raises(InvalidConfig, match="has replaced"):
        project.run()
    lake.apply(project.config)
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
