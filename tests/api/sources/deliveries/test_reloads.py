"""A reverted file whose load is not in the log takes its place by name when it is loaded again."""

from dataclasses import replace

import pytest

from tests.api.sources.deliveries.folders import HEADER, Folder, PlannedTopic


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
