"""The published table does not depend on the order in which dated files arrive, however the topic was made."""

from pathlib import Path

import pytest

pytestmark = pytest.mark.long


@pytest.mark.required
def test_file_order_breaks_ties_between_versions(project):
    project.declare(value="qty INT, rev INT", order_by="rev", source={"delete_when": "op = 'D'"})
    project.write("day1.csv", "id,qty,rev,op", "1,1,1,U", "2,1,1,U", "3,1,1,U", "4,1,1,U")
    project.write("day4.csv", "id,qty,rev,op", "1,1,2,D", "2,4,2,U", "3,4,2,U", "4,1,5,D")
    assert project.run() == {2: 4, 3: 4}

    project.write("day2.csv", "id,qty,rev,op", "1,2,2,U", "2,2,2,U", "4,2,2,U", "5,2,1,U")
    project.write("day3.csv", "id,qty,rev,op", "3,3,3,U", "5,3,1,U")
    assert project.run() == {2: 4, 3: 3, 5: 3}
    # The two late files share a load, which keeps the record that loses by its version.
    assert project.topic.loads()[0].records == 4

    project.write("day5.csv", "id,qty,rev,op", "1,2,2,U", "2,2,2,U", "4,2,2,U", "5,2,1,U")
    assert project.run() == {2: 4, 3: 3, 5: 3}


def test_dates_order_the_files_of_a_topic_without_an_ordering_column(project):
    project.write("2026-01-03.csv", "id,qty", "1,3")
    project.call("init t ./in --key-columns id --order-by none --yes")
    assert "file_order" not in Path("lakelog.toml").read_text()
    assert project.run() == {1: 3}
    project.write("2026-01-02.csv", "id,qty", "1,2", "2,2")
    assert project.run() == {1: 3, 2: 2}


def test_a_late_number_stops_only_if_it_would_change_a_newer_row(project):
    project.declare()
    project.write("d5.csv", "id,qty", "1,5", "2,5")
    assert project.run() == {1: 5, 2: 5}
    project.write("d4.csv", "id,qty", "1,5", "3,4")
    assert project.run() == {1: 5, 2: 5, 3: 4}

    project.write("d3.csv", "id,qty", "2,3", "4,3")
    message = project.stop("late_file")
    assert 'file_order = "name"' in message and "For example: id=2." in message
    assert project.read() == {1: 5, 2: 5, 3: 4}
    project.configure(file_order="name")
    assert project.run() == {1: 5, 2: 5, 3: 4, 4: 3}
