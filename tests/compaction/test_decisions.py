"""Retention and reader decisions that depend only on the log state, without Spark."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from lakelog.compaction import retention, truncate
from lakelog.log import state, validate_position
from lakelog.metadata.tail import LogEnd
from lakelog.model.log_state import TRUNCATE, PartitionState
from lakelog.model.positions import SNAPSHOT, VALID
from lakelog.model.results import Position
from lakelog.model.segments import Tail


def make_log_end(*states: PartitionState) -> LogEnd:
    """Build a log end with every partition at offset 9."""
    return LogEnd(1, {state.partition: replace(Tail.empty(state), end=9) for state in states}, {})


def test_log_start_moves_with_truncation_intent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ends, completed = [make_log_end(PartitionState.first(0, "b"), PartitionState.first(1, "b"))], list[Any]()

    def change(log: Any, end: LogEnd, states: dict[int, PartitionState], kind: str, *, now: int) -> bool:
        ends.append(
            replace(end, tails={index: replace(tail, state=states[index]) for index, tail in end.tails.items()})
        )
        return True

    monkeypatch.setattr(state, "change_state", change)
    monkeypatch.setattr(state, "require_writable", lambda log, end: None)
    monkeypatch.setattr(state, "complete_intent", lambda log, intent, now: completed.append(intent.operation))
    monkeypatch.setattr(retention, "read_log_end", lambda log, pin: ends[-1])
    monkeypatch.setattr(truncate, "remove_below", lambda log, end, identity: completed.append(end.starts()) or 3)

    log: Any = SimpleNamespace(name="t")
    assert retention.advance_log_start(log, ends[0], {0: 3, 1: 0}, {0: 9, 1: 9}, now=0) == 3
    moved, other = (ends[-1].tails[index].state for index in (0, 1))
    assert moved.intent is not None and moved.intent == other.intent and moved.intent.operation == TRUNCATE
    assert [
        (partition_state.start, partition_state.cleaned, partition_state.deletes_from)
        for partition_state in (moved, other)
    ] == [(3, 3, 3), (0, 0, 0)]
    assert completed == [{0: 3, 1: 0}, TRUNCATE], "removed, then closed"


@pytest.mark.parametrize(("versioned", "answer"), [(True, SNAPSHOT), (False, VALID)])
def test_validity_of_offset_zero_depends_on_rule(versioned: bool, answer: str) -> None:
    end = make_log_end(replace(PartitionState.first(0, "b"), cleaned=5, deletes_from=5))
    log: Any = SimpleNamespace(name="t", uuid="u", partitions=1, rule=SimpleNamespace(versioned=versioned))
    assert validate_position.validate(log, end, Position({0: 0}, 0), list).answer == answer
