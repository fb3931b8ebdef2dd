"""A comparison tells ties from mistakes and unread changes, for each pair of a key's records."""

import itertools
from typing import NamedTuple

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.comparison.scope import NO_SOURCES
from lakelog.comparison.verdict import judge
from lakelog.model.names import TableRef
from tests.properties.rules.frames import assert_same_by_key, collect

pytestmark = [pytest.mark.long, pytest.mark.required]
APPLIED, SKIPPED, UNREAD = FATES = ("applied", "skipped", "unread")


class Event(NamedTuple):
    qty: int
    rev: int
    deletes: bool

    def to_record(self, key):
        return {"key": {"id": key}, "value": {"qty": self.qty, "rev": self.rev}, "tombstone": self.deletes}


class Case(NamedTuple):
    """Two events of a key, and what the other job has done with the second."""

    first: Event
    second: Event
    fate: str

    @property
    def shown(self):
        return self.second if self.fate == APPLIED else self.first

    def find_cause(self, is_trial):
        winner = self.second if self.second.rev >= self.first.rev else self.first
        if winner == self.shown or (winner.deletes and self.shown.deletes):
            return None
        if self.fate == UNREAD:
            return "pending"
        # A delete that repeats the version of its row is meant to remove it.
        if self.first.rev == self.second.rev and not winner.deletes:
            return "tie"
        return "unexplained" if is_trial and self.fate == SKIPPED else "mistake"


FIRSTS = [Event(10, 2, deletes) for deletes in (False, True)]
SECONDS = [Event(20, rev, deletes) for rev in (1, 2, 3) for deletes in (False, True)]
CASES = dict(enumerate(itertools.starmap(Case, itertools.product(FIRSTS, SECONDS, FATES))))


def test_each_pair_of_records_gets_its_cause(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT, rev BIGINT", order_by="rev")
    native = Lake(lake.root, clock=lake.clock).topic("t")
    native.append([case.first.to_record(key) for key, case in CASES.items()])
    native.append([case.second.to_record(key) for key, case in CASES.items() if case.fate != UNREAD])
    native.append([case.second.to_record(key) for key, case in CASES.items() if case.fate == UNREAD])
    table = TableRef(path=str(tmp_path / "theirs"))
    shown = {key: case.shown for key, case in CASES.items() if not case.shown.deletes}
    theirs = [{"id": key, "qty": event.qty, "rev": event.rev} for key, event in shown.items()]
    write_deltalake(table.path, pyarrow.Table.from_pylist(theirs))

    for is_trial in (False, True):
        verdict = judge(
            get_context(topic).log, {}, table, version=0, scope=NO_SOURCES, is_trial=is_trial, is_loaded=True
        )
        found = dict(collect(verdict.differences.rows.select("key.id", "cause")))
        assert_same_by_key(found, {key: case.find_cause(is_trial) for key, case in CASES.items()}, CASES)
