"""What a dump lacks still shows in the later ones, and what is wrong with a dump does not hold up a later one."""

from pathlib import Path

import pytest

from tests.sources.files.test_stops import list_rows

pytestmark = pytest.mark.long


def test_a_key_that_an_early_dump_of_a_backlog_has_lost(project):
    project.declare()
    project.write("d1.csv", *list_rows(range(10, 30), 1))
    for day in range(2, 6):
        project.write(f"d{day}.csv", *list_rows(range(11, 30), day))
    assert "id=10" in project.stop("unsynced_dump")
    project.configure(sync=True)
    assert project.run() == dict.fromkeys(range(11, 30), 5)


def test_a_failed_export_stops_only_until_a_right_dump_of_a_later_day(project):
    project.declare(source={"sync": True})
    project.write("2026-01-01.csv", *list_rows(range(6), 1))
    project.write("2026-01-02.csv", "id,qty")
    project.write("2026-01-03.csv", "id", *map(str, range(6)))
    assert "2026-01-02.csv" in project.stop("empty_dump")
    assert project.read() == dict.fromkeys(range(6), 1)

    project.write("2026-01-04.csv", *list_rows(range(5), 4))
    assert project.run() == dict.fromkeys(range(5), 4)
    Path("in/2026-01-04.csv").unlink()
    assert project.run() == dict.fromkeys(range(5), 4)
