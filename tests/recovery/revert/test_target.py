"""Names are resolved to loads and files without Spark, here in a lake from before loads recorded their files."""

from __future__ import annotations

from dataclasses import replace

import pytest

from lakelog import InvalidRequest, Lake, NotFound
from lakelog.api.binding.access import get_context
from lakelog.log.loads import Appends
from lakelog.model.loads import BatchRow
from lakelog.recovery.restore.plan import _skip_reverts
from lakelog.recovery.revert.target import Target, choose
from tests.compatibility.release_8a4dbb1 import ARCHIVE, FIRST, pairs
from tests.compatibility.upgrading import open_upgraded
from tests.tables import unpack_lake


@pytest.fixture
def root(tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    return str(tmp_path / "lake")


@pytest.fixture
def appends(root):
    return Appends(get_context(Lake(root).topic("prices")).log)


def name_files(appends, batch, **fields):
    appends.batches[batch] = [replace(row, content={**row.content, **fields}) for row in appends.batches[batch]]


def test_ids_prefixes_and_ledger_names(appends):
    newer, older = appends.batches
    assert choose("t", appends, [newer, older[:4]]) == {newer: None, older: None}
    target = Target.of(appends, choose("t", appends, ["dump9.csv", newer]))
    assert (target.choice, target.firsts, target.records) == ({newer: None}, {0: 3}, 2)
    for name in (newer[:3], "9.csv"):
        with pytest.raises(NotFound, match=f"no load or file '{name}'"):
            choose("t", appends, [name])
    with pytest.raises(NotFound, match=r"Did you mean dump9\.csv"):
        choose("t", appends, ["dump9.cvs"])


def test_a_name_must_identify_one_file_of_one_load(appends):
    newer, older = appends.batches
    name_files(appends, older, directory="/in/", files=[["a/x.csv", 1], ["b/x.csv", 1], ["y.csv", 1]])
    name_files(appends, newer, directory="/in/", files=[["y.csv", 2]])
    assert choose("t", appends, ["b/x.csv", "/in/a/x.csv"]) == {older: ["/in/a/x.csv", "/in/b/x.csv"]}
    assert choose("t", appends, [older, "b/x.csv"]) == {older: None}
    with pytest.raises(InvalidRequest, match=r"x\.csv matches 2 files.*Give more of the path"):
        choose("t", appends, ["x.csv"])
    with pytest.raises(InvalidRequest, match=rf"y\.csv was appended in 2 loads: {newer[:8]}.*Give the id"):
        choose("t", appends, ["y.csv"])

    # Once one is reverted, the name refers to the other.
    (row,) = appends.batches[older]
    name_files(appends, older, **row.revert(row.select(["/in/y.csv"]), 0))
    assert choose("t", appends, ["y.csv"]) == {newer: None}

    name_files(appends, newer, files=[], dump=["/in/part1.csv", "/in/part2.csv"])
    with pytest.raises(InvalidRequest, match=r"one of the files.*Revert the entire load by its id"):
        choose("t", appends, ["part1.csv"])


def test_a_snapshot_has_the_loads_between_a_reverted_one_and_the_revert():
    reverted = {"holes": 2, "reverted": [{"first": 2, "end": 4, "records": 2, "at": 0}]}
    contents = [({"records": 2}, 0), (reverted, 0), ({"records": 2}, 0), ({"records": 2}, 1)]
    rows = [BatchRow(str(n), 0, 0, 2 * n + 2, epoch, 0, content) for n, (content, epoch) in enumerate(contents)]
    assert (_skip_reverts(rows, 2, 0), _skip_reverts(rows, 2, 1), _skip_reverts(rows, 4, 0)) == (6, 8, 4)


@pytest.mark.long
def test_a_load_of_an_earlier_release_is_reverted(spark, root, clock):
    topic = open_upgraded(spark, root, clock).topic("orders")
    ids = {load.files[0]: load.id for load in topic.loads() if load.files}
    topic.revert("2.csv")
    assert pairs(Lake(root).topic("orders").latest()) == FIRST
    aside = {(row["reason"] == "REVERTED", row["load"]) for row in topic.quarantined().collect()}
    assert aside == {(False, ids["1.csv"]), (True, ids["2.csv"])}
