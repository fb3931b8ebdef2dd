"""A reverted file whose load is not in the log takes its place by name when it is loaded again."""

import gzip
from dataclasses import replace

import pytest

from tests.sources.files.folders import HEADER, Folder, PlannedTopic


@pytest.mark.parametrize("names", [("d1.csv", "d2.csv"), ("monday.csv", "tuesday.csv")])
@pytest.mark.parametrize(("sync", "expected"), [(False, {1: 1, 2: 2}), (True, {2: 2})])
def test_a_reloaded_file_does_not_undo_a_later_one(names, sync, expected):
    folder = Folder()
    topic = PlannedTopic(folder, sync=sync)
    folder.write(names[0], HEADER + b"1,1\n2,1\n")
    topic.run()
    topic.rows = {}
    topic.ledger[0] = replace(topic.ledger[0], reverted=True, unplaced=True)
    folder.write(names[1], HEADER + b"2,2\n")
    assert (topic.run(), topic.plan().skipped) == (None, {names[0]: "reverted"})

    topic.ledger[0] = replace(topic.ledger[0], reload=True)
    assert (topic.run(), topic.rows, topic.plan().loads) == (None, expected, [])


@pytest.mark.parametrize("file_order", ["arrival", "auto", "name"])
@pytest.mark.parametrize("names", [("d1.csv", "d2.csv", "d3.csv"), ("monday.csv", "tuesday.csv", "wednesday.csv")])
def test_a_file_that_is_corrected_after_a_restore_goes_between_its_neighbors(names, file_order):
    folder = Folder()
    topic = PlannedTopic(folder, file_order=file_order)
    for name, rows in zip(names, (b"1,1\n", b"1,0\n2,0\n", b"2,3\n"), strict=True):
        folder.write(name, HEADER + rows)
        topic.run()
    topic.rows = {}
    topic.ledger = [replace(topic.ledger[1], reverted=True, unplaced=True)]
    topic.run()
    folder.write(names[1], HEADER + b"1,2\n2,2\n")
    assert (topic.run(), topic.rows) == (None, {1: 2, 2: 3})


@pytest.mark.parametrize("file_order", ["arrival", "auto"])
def test_a_file_that_is_put_back_after_a_restore_does_not_undo_a_later_one(file_order):
    folder = Folder()
    topic = PlannedTopic(folder, file_order=file_order)
    topic.withdrawn = {"d1.csv": folder.now * 1000}
    folder.write("d2.csv", HEADER + b"2,2\n")
    topic.run()
    folder.write("d1.csv", HEADER + b"1,1\n2,1\n")
    assert (topic.run(), topic.rows) == (None, {1: 1, 2: 2})


def test_a_file_that_won_by_arrival_wins_again_after_a_restore():
    folder = Folder()
    topic = PlannedTopic(folder, file_order="arrival")
    folder.write("d2.csv", HEADER + b"2,2\n")
    topic.run()
    folder.write("d1.csv", HEADER + b"2,1\n")
    topic.withdrawn = {"d1.csv": folder.now * 1000}
    assert (topic.run(), topic.rows) == (None, {2: 1})


def test_an_outdated_dump_loads_once_all_newer_ones_are_reverted():
    folder = Folder()
    topic = PlannedTopic(folder, sync=True)
    for day in (1, 3, 4, 2):
        folder.write(f"2025-12-0{day}.csv", HEADER + b"1,%d\n" % day)
        topic.run()
    for index, expected in ((2, 4), (1, 2)):
        topic.ledger[index] = replace(topic.ledger[index], reverted=True)
        assert (topic.run(), topic.rows) == (None, {1: expected})
        assert (topic.plan().loads, topic.plan().obsolete) == ([], [])


@pytest.mark.parametrize("settings", [{}, {"sync": True}, {"file_order": "arrival"}])
@pytest.mark.parametrize("copy", ["d2_resent.csv", "d9.csv", "d9.csv.gz", "again/d2.csv"])
def test_a_reverted_file_stays_out_under_another_name_until_it_is_reloaded(copy, settings):
    bad = HEADER + b"1,0\n"
    folder = Folder()
    topic = PlannedTopic(folder, **settings)
    folder.write("d1.csv", HEADER + b"1,1\n")
    folder.write("d2.csv", bad)
    topic.run()
    topic.rows = {1: 1}
    topic.ledger[1] = replace(topic.ledger[1], reverted=True)
    folder.remove("d2.csv")
    folder.write(copy, gzip.compress(bad) if copy.endswith(".gz") else bad)
    for _ in range(2):
        assert (topic.run(), topic.rows, topic.plan().skipped) == (
            None,
            {1: 1},
            {copy: "a copy of the reverted d2.csv"},
        )

    topic.ledger[1] = replace(topic.ledger[1], reload=True)
    assert (topic.run(), topic.rows, topic.plan().loads) == (None, {1: 0}, [])
