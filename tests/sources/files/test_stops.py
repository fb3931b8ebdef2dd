"""Folders whose files would give wrong rows stop before the write, and similar correct ones load."""

import gzip
import json
import re
import shutil
from pathlib import Path

import pytest

from lakelog import Lake
from tests.sources.files.projects import CONFIG

pytestmark = pytest.mark.long
HOUR = 3600


def list_rows(keys, qty=12500):
    return ["id,qty", *(f"{key},{qty}" for key in keys)]


@pytest.mark.required
def test_a_dump_that_is_cut_within_its_last_row(project):
    project.declare(source={"sync": True})
    project.write("d1.csv", *list_rows(range(1, 101)))
    whole = project.run()
    assert len(whole) == 100

    cut = [*list_rows(range(1, 60)), "60,12"]
    project.write("d2.csv", *cut, end="")
    assert "lacks the final line break" in project.call("run t --json").out
    project.write("d2.csv", *cut, end="", age=HOUR)
    assert "d2.csv lacks the final line break that d1.csv had" in project.stop("cut_file")
    assert project.read() == whole

    project.write("d3.csv", *list_rows(range(1, 99)))
    assert [project.run(), project.run()] == [dict.fromkeys(range(1, 99), 12500)] * 2


def test_cut_changes_hold_up_later_files_until_they_are_accepted(project):
    project.declare()
    project.write("d1.csv", "id,qty", "1,1")
    Path("in/d2.csv.gz").write_bytes(gzip.compress(b"id,qty\n2,2"))
    project.age("d2.csv.gz", HOUR)
    project.write("d3.csv", "id,qty", "3,3", end="")
    message = project.stop("cut_file")
    assert project.read() == {1: 1}
    project.accept(message)
    assert project.run() == {1: 1, 2: 2, 3: 3}


@pytest.mark.required
@pytest.mark.parametrize("is_archived", [False, True])
def test_a_dump_without_sync_that_lacks_a_key(project, is_archived):
    project.declare()
    for day in range(1, 7):
        project.write(f"d{day}.csv", *list_rows(range(1, 15 + day), day))
    before = project.run()
    assert before == dict.fromkeys(range(1, 21), 6)
    if is_archived:
        for path in Path("in").iterdir():
            path.unlink()

    keys = [key for key in range(1, 21) if key != 7]
    project.write("d7.csv", *list_rows(keys, 7))
    message = project.stop("unsynced_dump")
    for phrase in ("19 of 20 live keys", "id=7", "sync = true", "deletes 1 row", "sync = false"):
        assert phrase in message
    assert project.read() == before
    project.configure(sync=not is_archived)
    assert project.run() == (before if is_archived else {}) | dict.fromkeys(keys, 7)


def test_correct_input_loads_without_sync(project):
    project.declare()
    project.write("d1.csv", *list_rows(range(365), 1))
    project.write("d2.csv", *list_rows(range(336, 366), 2))
    project.write("d3.csv", *list_rows(range(337, 367), 3))
    shutil.copy("in/d1.csv", "in/d1 (resent).csv")
    Path("in/d4.json").write_text('{"id": 367}\n')
    expected = dict.fromkeys(range(336), 1) | {336: 2} | dict.fromkeys(range(337, 367), 3) | {367: None}
    assert project.run() == expected


def test_a_new_file_in_a_subfolder(project):
    project.declare()
    project.write("archive/2025-12-31.csv", "id,qty", "9,9", age=HOUR)
    project.write("2026-01-01.csv", "id,qty", "1,1")
    assert project.run() == {1: 1}
    Path("in/2026-01-01.csv").rename("in/archive/2026-01-01.csv")
    project.write("notes/readme.csv", "note", "hello")
    assert project.run() == {1: 1}

    project.write("2026-01-02.csv", "id,qty", "2,2")
    project.write("new/2026-01-03.csv", "id,qty", "3,3")
    message = project.stop("unread_folder")
    assert "recursive = true" in message and 'exclude = ["new/*"]' in message
    assert project.read() == {1: 1, 2: 2}
    project.accept(message)
    assert [project.run(), project.run()] == [{1: 1, 2: 2}] * 2

    project.write("new/2026-01-04.csv", "id,qty", "4,4")
    project.stop("unread_folder")
    project.configure(recursive=True, exclude=["archive/*", "notes/*"])
    assert project.run() == {1: 1, 2: 2, 3: 3, 4: 4}


@pytest.mark.required
def test_a_late_file_of_messages_without_positions(project):
    def write(day, qty):
        message = {"database": "s", "table": "t", "type": "INSERT", "pkNames": ["id"], "data": [{"id": 1, "qty": qty}]}
        project.write(f"2026-01-0{day}.json", json.dumps(message))

    project.declare(source={"decode": "canal"})
    write(3, 30)
    assert project.run() == {1: 30}
    write(2, 20)
    project.call(re.search(r"`lakelog (backfill t)`", project.stop("late_file"))[1] + " --yes")
    assert [project.read(), project.run()] == [{1: 30}] * 2


def test_the_advice_for_leading_zeros_keeps_them(project):
    settings = {"publish.table": True, "inferred.columns": "*"}
    project.declare(settings=settings)
    project.write("2026-01-01.csv", "id,qty", "1,80331")
    project.run()
    project.write("2026-01-02.csv", "id,qty", "2,01067")
    backfill, copy = re.findall(r"`lakelog (.*?)`", project.stop("leading_zeros"))[:2]
    project.call(copy.replace("NEW", "other"))
    assert Lake(project.spark, "./lake").topic("other").get(1, fresh=True)["qty"] == "80331"
    CONFIG.write_text(CONFIG.read_text().replace("qty INT", "qty STRING", 1))
    project.call(f"{backfill} --yes")
    assert project.run() == {1: "80331", 2: "01067"}


def test_a_new_file_behind_a_link(project):
    project.declare(source={"recursive": True})
    project.write("d1/2026-01-01.csv", "id,qty", "1,1")
    Path("in/latest").symlink_to("d1")
    assert project.run() == {1: 1}
    project.write("d2/2026-01-02.csv", "id,qty", "2,2")
    Path("in/d2").rename("other")
    Path("in/d1/north").symlink_to("../../other")
    message = project.stop("unread_folder")
    assert "behind the link d1/north" in message and 'exclude = ["d1/north/*"]' in message
    project.configure(exclude=["d1/north/*"])
    assert project.run() == {1: 1}


def test_parts_without_a_marker_wait_and_then_stop(project):
    project.declare(source={"sync": True, "recursive": True})
    project.write("d1/part-00000.csv", "id,qty", "1,1")
    project.call("run t")
    assert project.topic.ends() == {0: 0}
    project.age("d1/part-00000.csv", HOUR)
    assert 'done_file = ""' in project.stop("incomplete_dump")
    project.configure(done_file="")
    assert project.run() == {1: 1}
