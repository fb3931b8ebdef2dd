"""Files that return after a restore or revert take their places in the published table."""

import re
from pathlib import Path

import pytest

from tests.job.incidents import INIT, deliver, open_published

pytestmark = pytest.mark.long


@pytest.fixture
def enter(spark, cli, tmp_path, monkeypatch):
    """Run a command that must succeed, and return what it says."""
    monkeypatch.chdir(tmp_path)

    def run(command):
        result = cli(f"{command} --yes")
        assert result.code == 0, result
        return result.out + result.err

    return run


def read_amounts():
    return {row["id"]: row["amount"] for row in open_published().to_pyarrow_table(engine="datafusion").to_pylist()}


def test_an_archived_and_a_corrected_file_return_after_a_later_one(enter):
    deliver("d1.csv", "1,1")
    enter(INIT)
    enter("run --all")
    deliver("d2.csv", "2,2", "3,2", "4,2")
    deliver("d3.csv", "3,0", "4,0")
    deliver("d4.csv", "4,4")
    enter("run --all")
    Path("in/d2.csv").rename("d2.csv")
    assert "if another one is bad, undo this restore" in enter("restore orders --to published:1")
    enter("revert orders d3.csv")
    enter("run --all")

    deliver("d3.csv", "3,3", "4,3")
    enter("run --all")
    assert read_amounts() == {1: 1, 3: 3, 4: 4}
    Path("d2.csv").rename("in/d2.csv")
    enter("run --all")
    assert read_amounts() == {1: 1, 2: 2, 3: 3, 4: 4}


def test_earlier_deliveries_under_a_name_survive_a_reload_and_a_backfill(enter):
    deliver("orders.csv", "1,1")
    enter(INIT)
    enter("run --all")
    deliver("orders.csv", "2,2")
    enter("run --all")
    enter(re.search("lakelog (revert .*)", enter("restore orders --to published:1"))[1])
    enter(re.search("`lakelog (revert .* --reload)`", enter("run --all"))[1])
    enter("run --all")
    assert read_amounts() == {1: 1, 2: 2}
    assert "Kept 1 record" in enter(f"{INIT} --replace")
    assert read_amounts() == {1: 1, 2: 2}


def test_a_late_dump_loads_after_the_newer_one_is_reverted(enter):
    deliver("2024-01-03.csv", "1,0")
    enter("init orders ./in --key-columns id --sync")
    enter("run --all")
    deliver("2024-01-02.csv", "1,2")
    enter("run --all")
    assert read_amounts() == {1: 0}
    enter("revert orders 2024-01-03.csv")
    enter("run --all")
    assert read_amounts() == {1: 2}


def test_a_file_that_is_corrected_without_a_revert_gets_advice(enter):
    deliver("d1.csv", "1,1")
    # In any other order, the changed file would stop the run.
    enter(f"{INIT} --file-order arrival")
    enter("run --all")
    deliver("d2.csv", "2,0", "3,0", "9,0")
    deliver("d3.csv", "3,3")
    enter("run --all")
    deliver("d2.csv", "2,2", "3,2")
    assert "restore the topic to a version before the first load of d2.csv" in enter("run --all")
    enter(re.search("lakelog (resume .*)", enter("restore orders --to published:1"))[1])
    enter("run --all")
    assert read_amounts() == {1: 1, 2: 2, 3: 3}


def test_a_file_is_reverted_after_an_undo_that_left_out_an_erased_key(enter):
    deliver("d1.csv", "1,1", "2,1")
    enter(INIT)
    enter("run --all")
    deliver("d2.csv", "1,0", "2,0")
    deliver("d3.csv", "2,3", "3,3")
    enter("run --all")
    undo = re.search("to undo: lakelog (.*)", enter("restore orders --to published:1"))[1]
    enter("erase orders 2")
    enter(undo)
    enter("revert orders d2.csv")
    assert read_amounts() == {1: 1, 3: 3}
    enter("verify orders")


def test_a_reverted_file_stays_out_of_a_replacement_until_it_is_reloaded(enter):
    deliver("d1.csv", "1,1")
    enter(INIT)
    deliver("d2.csv", "1,2", "2,2")
    deliver("d3.csv", "2,3")
    enter("run --all")
    enter("revert orders d2.csv")

    for _ in range(2):
        assert "stays out: d2.csv" in enter(f"{INIT} --replace")
    assert "lakelog revert orders d2.csv --reload" in enter("run --all")
    assert read_amounts() == {1: 1, 2: 3}

    enter("revert orders d2.csv --reload")
    enter("run --all")
    assert read_amounts() == {1: 2, 2: 3}


def test_a_reverted_file_that_is_resent_stays_out_until_the_advice_is_followed(enter):
    deliver("d1.csv", "1,1")
    enter(INIT)
    deliver("d2.csv", "1,0", "2,0")
    enter("run --all")
    enter("revert orders d2.csv")
    Path("in/d2.csv").unlink()
    deliver("d3.csv", "1,0", "2,0")
    deliver("d4.csv", "3,4")
    said = enter("run --all")
    assert read_amounts() == {1: 1, 3: 4}

    enter(re.search("a copy of the reverted d2.csv; .* `lakelog (revert .* --reload)`", said)[1])
    enter("run --all")
    assert read_amounts() == {1: 0, 2: 0, 3: 4}
