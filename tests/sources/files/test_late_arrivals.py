"""Under ``file_order = "arrival"``, an older file wins with a warning, or stops if that order was guessed."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from lakelog.log.ledger import index_entries
from lakelog.sources.files.planning.loads import plan_loads
from tests.sources.files.folders import HEADER, Folder, PlannedTopic

DATED = ("2025-12-02.csv", "2025-12-03.csv")


def load_newer_first(older, newer, **settings):
    topic = PlannedTopic(Folder(), file_order="arrival", **settings)
    topic.folder.write(newer, HEADER + b"1,3\n")
    topic.run()
    topic.folder.write(older, HEADER + b"1,2\n")
    return topic


def is_warned(topic, older, newer):
    """Return whether the plan's only warning is about the two files. A dump in a dated folder is named after that."""
    (warning,) = topic.plan().warnings.values()
    names = re.match(r"(.*?)\*? arrived after (.*?)\*?, so it may have replaced newer rows", warning).groups()
    return all(map(str.startswith, (older, newer), names))


@pytest.mark.parametrize("sync", [False, True])
@pytest.mark.parametrize("names", [DATED, ("day9.csv", "day10.csv"), ("2025/11/30/a.csv", "2025/12/01/a.csv")])
def test_a_late_file_wins_with_a_warning(names, sync):
    topic = load_newer_first(*names, sync=sync, done_file="")
    assert is_warned(topic, *names)
    assert (topic.run(), topic.rows, topic.plan().warnings) == (None, {1: 2}, {})


@pytest.mark.parametrize("start", [HEADER + b"5,5\n", b"<html>"], ids=["half uploaded", "set aside"])
def test_an_older_file_that_is_completed_later_warns(start):
    topic = PlannedTopic(Folder(), file_order="arrival", has_quarantine=True)
    for name, content in zip(DATED, (start, HEADER + b"1,3\n"), strict=True):
        topic.folder.write(name, content)
        topic.run()
    topic.folder.write(DATED[0], HEADER + b"5,5\n1,2\n")
    assert is_warned(topic, *DATED)
    assert (topic.run(), topic.rows) == (None, {1: 2, 5: 5})


@pytest.mark.parametrize("names", [DATED[::-1], ("north.csv", "south.csv")])
def test_a_file_that_is_not_older_gets_no_warning(names):
    assert load_newer_first(*names).plan().warnings == {}


def test_a_file_that_cannot_replace_newer_rows_gets_no_warning():
    topic = load_newer_first(*DATED)
    files = topic.folder.list_files()
    assert plan_loads(topic.source, files, index_entries(topic.ledger), topic.folder, has_versions=True).warnings == {}
    topic.withdrawn = {DATED[0]: 0}
    assert topic.plan().loads[0].placement and topic.plan().warnings == {}
    topic.withdrawn = {}
    topic.ledger[0] = replace(topic.ledger[0], reverted=True)
    assert topic.plan().warnings == {}


@pytest.mark.parametrize("names", [DATED, ("day9.csv", "day10.csv")])
def test_under_a_guessed_order_a_late_file_stops_until_the_names_decide(names):
    topic = load_newer_first(*names, doubts_arrival=True)
    assert ("{} arrived after {}".format(*names) in topic.run(), topic.rows) == (True, {1: 3})
    topic.settings["file_order"] = "name"
    assert (topic.run(), topic.rows) == (None, {1: 3})


def test_under_a_guessed_order_only_old_rows_that_return_stop():
    topic = PlannedTopic(Folder(), file_order="arrival", doubts_arrival=True)
    files = {"north.csv": b"1,1\n", DATED[1]: b"1,3\n", DATED[0]: b"2,2\n"}
    for name, rows in files.items():
        topic.folder.write(name, HEADER + rows)
        assert topic.run() is None
    topic.folder.write("north (1).csv", HEADER + files["north.csv"])
    assert ("north (1).csv arrived after" in topic.run(), topic.rows) == (True, {1: 3, 2: 2})
    topic.settings["file_order"] = "name"
    assert (topic.run(), topic.rows) == (None, {1: 3, 2: 2})


@pytest.mark.parametrize(
    ("older", "newer", "is_doubtful"),
    [
        (*DATED, True),
        ("t+0+0000000002.csv", "t+0+0000000003.csv", True),
        ("20260101-090000123.csv", "20260101-100000001.csv", True),
        ("t+0+0000000002.csv", "t+1+0000000001.csv", False),
    ],
)
def test_a_late_file_of_change_events_is_compared_with_those_of_its_partition(older, newer, is_doubtful):
    topic = PlannedTopic(Folder(), preset="dms")
    topic.folder.write(newer, HEADER + b"1,3\n")
    topic.run()
    topic.folder.write(older, HEADER + b"1,2\n")
    assert (f"{older} arrived after {newer}" in str(topic.run())) == is_doubtful


@pytest.mark.long
def test_the_advice_corrects_the_published_table(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    init = "init t ./in --key-columns id --order-by none --no-sync"

    def run(*commands):
        for command in (*commands, "run t"):
            result = cli(command)
            assert result.code == 0, result
        rows = spark.read.format("delta").load(str(tmp_path / "lake/t/published")).select("id", "qty").collect()
        return dict(rows), " ".join((result.out + result.err).split())

    Path("in/2026-01-03.csv").write_text("id,qty\n1,3\n")
    run(f"{init} --file-order arrival")
    Path("in/2026-01-02.csv").write_text("id,qty\n1,2\n2,2\n")
    rows, output = run()
    assert rows == {1: 2, 2: 2} and "2026-01-02.csv arrived after 2026-01-03.csv" in output
    order, replacing = re.search(r"repeat init with (--file-order name),.* also give init (--replace)", output).groups()

    Path("in/2026-01-01.csv").write_text("id,qty\n2,1\n3,1\n")
    assert run(f"--yes {init} {order}")[0] == {1: 2, 2: 2, 3: 1}
    assert run(f"--yes {init} {order} {replacing}")[0] == {1: 3, 2: 2, 3: 1}
