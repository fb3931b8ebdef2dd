"""A revert names each key whose kept, insert-only or change-only column would differ without the load."""

import random
from typing import NamedTuple

import pytest

from lakelog.recovery.revert.filled_columns import find_dependent_keys
from tests.oracle import Record
from tests.properties.rules.frames import collect, describe_topic, to_records

KEPT, INSERT_ONLY, CHANGE_ONLY = SETTINGS = ("keep.columns", "insert.only.columns", "change.only.columns")
BY_REVISION = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}
KEYS = 1000


class Change(NamedTuple):
    """What a source has sent. A delete has no ``plan``."""

    plan: str | None
    filled: int | None
    rev: int
    is_reverted: bool


def draw_changes(draw, is_versioned):
    """Draw a key's changes, of which one or two in a row are reverted."""
    count = draw.randrange(2, 6)
    first = draw.randrange(count)
    reverted = range(first, first + draw.choice([1, 1, 2]))
    return [
        Change(
            plan=draw.choice(["a", "a", "b", "b", None]),
            filled=draw.choice([number, number, None]),
            rev=number + is_versioned * draw.choice([0, 0, 0, -2, 9]),
            is_reverted=number in reverted,
        )
        for number in range(count)
    ]


def fill_in(setting, changes):
    """Return the changes as the log has them, if each is appended by itself."""
    stored = []
    for change in changes:
        row = find_winner(stored)
        if row and row.plan and change.plan:
            stays = {KEPT: change.filled is None, INSERT_ONLY: True, CHANGE_ONLY: change.plan == row.plan}[setting]
            change = change._replace(filled=row.filled) if stays else change
        stored.append(change if change.plan else change._replace(filled=None))
    return stored


def find_winner(changes):
    return max(reversed(changes), key=lambda change: change.rev, default=None)


def remove_load(changes):
    return [change for change in changes if not change.is_reverted]


@pytest.mark.parametrize("ordering", [{}, BY_REVISION], ids=["offset", "column"])
@pytest.mark.parametrize("setting", SETTINGS)
def test_every_key_that_stays_wrong_is_found_and_few_others(spark, setting, ordering):
    draw = random.Random(setting)
    sent = {key: draw_changes(draw, bool(ordering)) for key in range(KEYS)}
    if setting == CHANGE_ONLY:
        # Such a column is a time or a number of the load, which each change has.
        sent = {key: [item._replace(filled=at) for at, item in enumerate(changes)] for key, changes in sent.items()}
    stored = {key: fill_in(setting, changes) for key, changes in sent.items()}
    left = {key: find_winner(remove_load(changes)) for key, changes in stored.items()}
    wrong = {key for key in sent if left[key] != find_winner(fill_in(setting, remove_load(sent[key])))}

    value = "plan STRING, filled INT, rev INT, is_own BOOLEAN"
    log = describe_topic(spark, "INT", value, {setting: "filled"} | ordering)
    records = [Record(key, change, 0, tombstone=not change.plan) for key in stored for change in stored[key]]
    rows = to_records(log, {0: records}, tuple).selectExpr("*", "value.is_own AS is_own")
    found = {key for (key,) in collect(find_dependent_keys(log, rows).select("key"))}
    assert len(wrong) > 50
    assert {key: stored[key] for key in wrong - found} == {}
    assert len(found - wrong) < 1.1 * len(wrong)
