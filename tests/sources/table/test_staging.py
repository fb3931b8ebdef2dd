"""A replacement loses no batch of a staging table whose writer goes on before the next run."""

import pytest

from lakelog.sources.table import TableSource
from lakelog.sources.table.commits import Kind
from lakelog.sources.table.staging import Handover, Start, clears_table, must_go_back, plan_handover, plan_replay
from tests.sources.table.made_up import make_commit
from tests.sources.table.writers import ForeignTable, load

COMMITS = {
    "append": (Kind.APPEND, "WRITE", {"mode": "Append"}),
    "fill": (Kind.APPEND, "WRITE", {"mode": "Overwrite"}),
    "overwrite": (Kind.REWRITE, "WRITE", {"mode": "Overwrite"}),
    "recreate": (Kind.REWRITE, "CREATE OR REPLACE TABLE AS SELECT", {}),
    "truncate": (Kind.REMOVAL, "TRUNCATE", {}),
    "empty": (Kind.REMOVAL, "DELETE", {"predicate": '["true"]'}),
    "trim": (Kind.REMOVAL, "DELETE", {"predicate": '["(day < 3)"]'}),
    "day": (Kind.REWRITE, "WRITE", {"mode": "Overwrite", "predicate": "day = 1"}),
    "restore": (Kind.REWRITE, "RESTORE", {}),
    "optimize": (Kind.MAINTENANCE, "OPTIMIZE", {}),
}


def make_history(names):
    described = enumerate(COMMITS[name] for name in names.split())
    return [make_commit(version, kind, operation, **more) for version, (kind, operation, more) in described]


def plan(names, *, consumed=None, repeats_reverted=False):
    return plan_handover("t", "raw", make_history(names), consumed=consumed, repeats_reverted=repeats_reverted)


def test_which_commits_clear_a_table():
    clearing = [name for name in COMMITS if clears_table(make_history(f"append {name}")[1])]
    assert clearing == ["overwrite", "recreate", "truncate", "empty"]


@pytest.mark.parametrize("names", ["fill", "append overwrite optimize", "append truncate append", "append empty"])
def test_the_newest_version_of_a_staging_table_is_recorded(names):
    newest = make_history(names)[-1]
    assert plan(names) == Handover({"version": newest.version, "commit": newest.fingerprint, "is_replayed": False}, [])


@pytest.mark.parametrize(
    ("names", "first"),
    [
        ("append", None),
        ("append optimize", None),
        ("append append trim", None),
        ("append append optimize append", 0),
        ("append trim append append", 1),
    ],
)
def test_appends_are_replayed_from_the_last_removal(names, first):
    commits = make_history(names)
    start = plan_replay(commits)
    assert start == (None if first is None else Start(first, commits[first].fingerprint, is_replayed=True))
    assert start is None or must_go_back(start, dict(enumerate(commits)))


@pytest.mark.parametrize("names", ["append", "fill append", "append overwrite append trim", "fill day"])
def test_another_table_of_events_is_read_as_it_is(names):
    assert plan(names, consumed=0) == Handover()


def test_a_table_that_the_user_may_correct_is_read_as_it_is():
    assert plan("fill overwrite", repeats_reverted=True) == Handover(None, [])


@pytest.mark.parametrize(
    ("names", "lost"),
    [
        ("fill overwrite", None),
        ("fill optimize truncate append append", None),
        ("fill overwrite overwrite overwrite", "2 versions"),
        ("fill truncate append truncate append", "1 version"),
    ],
)
def test_unread_batches_that_are_gone_are_reported(names, lost):
    assert [f"has had {lost} that" in warning for warning in plan(names, consumed=0).warnings] == [True] * bool(lost)


@pytest.mark.parametrize(
    ("later", "expected"), [("", False), ("append trim", False), ("overwrite", True), ("truncate append", True)]
)
def test_the_first_read_goes_back_only_if_the_same_table_was_cleared(later, expected):
    commits = dict(enumerate(make_history(f"fill overwrite {later}")))
    assert must_go_back(Start(1, commits[1].fingerprint), commits) == expected
    assert not must_go_back(Start(1, "a commit of another table"), commits)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_batches_before_and_after_a_backfill(lake, tmp_path):
    table = ForeignTable(tmp_path / "staging")
    source = TableSource(str(table.path), removed_rows="ignore")
    options = {"key_columns": "id", "order_by": "none", "removed_rows": "ignore"}
    table.write({1: 10})
    lake.init("t", table.path, **options)
    load(lake.topic("t"), source)
    table.write({1: 11, 2: 20}, mode="overwrite")
    load(lake.topic("t"), source)

    lake.init("t", table.path, replace=True, **options)
    table.write({3: 30}, mode="overwrite")
    table.delete(None)
    table.write({4: 40})
    assert load(lake.topic("t"), source) == {1: 11, 2: 20, 3: 30, 4: 40}
