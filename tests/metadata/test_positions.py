"""Position validation without Spark. tests/conformance covers the same rules on real topics."""

from __future__ import annotations

import functools
import random

import pytest

from lakelog import InvalidRequest, Position
from lakelog.model.log_state import PartitionState
from lakelog.model.positions import (
    DIVERGING,
    SNAPSHOT,
    VALID,
    PositionCheck,
    SnapshotPosition,
    check_fetch_position,
    check_position,
    find_covering_snapshots,
    find_epoch_end,
    find_usable_snapshots,
    is_on_history,
    plan_batch_ends,
)
from tests.metadata.states import make_state

stands = functools.partial(check_position, versioned=False)


def test_reader_below_missing_records_loads_snapshot() -> None:
    log, snapshots = (
        make_state(records_from=3),
        [SnapshotPosition(0, {0: 2}), SnapshotPosition(0, {0: 3}), SnapshotPosition(0, {0: 5})],
    )
    assert (
        find_usable_snapshots({0: log}, {0: 7}, snapshots)
        == find_covering_snapshots({0: log}, {0: 7}, snapshots)
        == snapshots[1:]
    )
    for offset in (0, 2):
        assert stands(log, 7, offset, 0) == PositionCheck(SNAPSHOT)
        assert check_fetch_position(log, 7, offset, 0, lambda: snapshots[1:]) == PositionCheck(
            SNAPSHOT, snapshot=snapshots[2]
        )
    assert stands(log, 7, 3, 0) == check_fetch_position(log, 7, 3, 0, lambda: snapshots[1:]) == PositionCheck(VALID)
    assert (log.needs_snapshot, log.complete_from, make_state().needs_snapshot, make_state(start=3).needs_snapshot) == (
        True,
        3,
        False,
        True,
    )
    assert PartitionState.from_row(0, 0, "b", log.to_json("t")) == log


def test_position_json_round_trip() -> None:
    position = Position({0: 120, 11: 7}, 3, "id")

    assert Position.from_json(position.to_json()) == position
    assert Position.from_json('{"offsets": {"0": 5}, "epoch": 0}') == Position({0: 5}, 0)
    for wrong in (
        "",
        "5",
        "[]",
        "{}",
        '{"offsets": {"a": 1}, "epoch": 0}',
        '{"offsets": [1], "epoch": 0}',
        '{"offsets": {"0": null}, "epoch": 0}',
    ):
        with pytest.raises(InvalidRequest, match="is not a position"):
            Position.from_json(wrong)


def test_epoch_ends_where_next_begins() -> None:
    log = make_state(epochs=((0, 0), (2, 4), (3, 4)))

    assert [find_epoch_end(log, 9, epoch) for epoch in range(5)] == [4, None, 4, 9, None]


def test_diverged_reader_rewinds_to_common_offset() -> None:
    log = make_state(epochs=((0, 0), (2, 4)))

    assert stands(log, 7, 6, 0) == PositionCheck(DIVERGING, 4, 0)
    assert stands(log, 7, 6, 1) == PositionCheck(DIVERGING, 4, 0), "the entire epoch was truncated"
    assert stands(log, 7, 4, 1) == PositionCheck(VALID), "no truncated record was read"
    assert check_fetch_position(log, 7, 4, 1, lambda: []) == PositionCheck(DIVERGING, 4, 0), (
        "KIP-630 treats the epoch as unknown"
    )
    assert stands(log, 7, 7, 2) == stands(log, 7, 4, 0) == PositionCheck(VALID)
    assert stands(make_state(epochs=((1, 0),)), 3, 2, 0) == PositionCheck(DIVERGING, 0, 1), (
        "the log was restored to nothing"
    )


def test_removed_records_and_deletes_require_snapshot() -> None:
    cut, expired = make_state(start=5), make_state(deletes_from=5)

    assert [stands(cut, 9, offset, 0).answer for offset in (0, 4, 5, 9)] == [SNAPSHOT, SNAPSHOT, VALID, VALID]
    assert [stands(expired, 9, offset, 0).answer for offset in (0, 1, 4, 5, 9)] == [
        VALID,
        SNAPSHOT,
        SNAPSHOT,
        VALID,
        VALID,
    ]
    assert check_fetch_position(expired, 9, 0, 0, lambda: []) == PositionCheck(VALID), "as specified by KIP-630"


def test_offset_zero_requires_snapshot_under_versioned_rule() -> None:
    """A late record that lost to an expired delete would look like the latest record of its key."""
    expired, emptied = make_state(deletes_from=5), make_state(epochs=((1, 0),), deletes_from=5)

    assert [check_position(expired, 9, offset, 0, versioned=True).answer for offset in (0, 4, 5)] == [
        SNAPSHOT,
        SNAPSHOT,
        VALID,
    ]
    assert check_position(emptied, 9, 2, 0, versioned=True) == PositionCheck(SNAPSHOT), (
        "the rewind offset is also below the expired delete"
    )
    assert check_position(make_state(), 9, 0, 0, versioned=True) == PositionCheck(VALID)


def test_snapshot_is_usable_if_later_log_is_complete() -> None:
    states = {0: make_state(epochs=((0, 0), (1, 4)), start=2), 1: make_state(epochs=((0, 0), (1, 3)), deletes_from=2)}
    ends = {0: 8, 1: 6}
    good = [SnapshotPosition(0, {0: 2, 1: 2}), SnapshotPosition(0, {0: 4, 1: 3}), SnapshotPosition(1, {0: 8, 1: 3})]
    below, expired, cut_away = (
        SnapshotPosition(0, {0: 1, 1: 2}),
        SnapshotPosition(0, {0: 4, 1: 1}),
        SnapshotPosition(0, {0: 5, 1: 3}),
    )

    assert find_usable_snapshots(states, ends, [good[2], below, cut_away, good[0], expired, good[1]]) == good
    assert is_on_history(states, ends, below) and not is_on_history(states, ends, cut_away)


def test_empty_epoch_does_not_diverge() -> None:
    """Two restores, with no records appended to partition 1 in between."""
    states = {0: make_state(epochs=((0, 0), (1, 4), (2, 6))), 1: make_state(epochs=((0, 0), (2, 3)))}

    assert is_on_history(states, {0: 6, 1: 3}, SnapshotPosition(1, {0: 6, 1: 3}))
    assert stands(states[1], 3, 3, 1) == PositionCheck(VALID)
    assert stands(states[1], 5, 4, 1) == PositionCheck(DIVERGING, 3, 0)


def test_reader_of_abandoned_epoch_loads_snapshot() -> None:
    """Snapshots end at offsets 1 and 2 of epoch 0. Restore the first (epoch 1), then the second (epoch 2)."""
    back = PartitionState.first(0, "b").next_epoch("b", 1, number=1, start=0)
    log = back.restart_at_snapshot("b", 2, number=2, last=0, taken=0)

    assert (log.epochs, log.start) == (((0, 0), (2, 2)), 2)
    assert find_usable_snapshots({0: log}, {0: 3}, [SnapshotPosition(0, {0: 2})]) == [SnapshotPosition(0, {0: 2})]
    assert not is_on_history({0: log}, {0: 3}, SnapshotPosition(1, {0: 2}))
    assert [stands(log, 3, offset, 0).answer for offset in (1, 2, 3)] == [SNAPSHOT, VALID, DIVERGING]
    assert [stands(log, 3, offset, 1).answer for offset in (1, 2, 3)] == [SNAPSHOT] * 3, (
        "the reader saw a different record than the snapshot contains"
    )
    assert [check_fetch_position(log, 3, offset, 1, lambda: []).answer for offset in (2, 3)] == [SNAPSHOT] * 2
    assert stands(log, 3, 3, 2) == PositionCheck(VALID)
    # The snapshot's last record is from epoch 1, unknown to this log. It was taken in epoch 3, which is empty here.
    branch = log.restart_at_snapshot("b", 5, number=4, last=1, taken=3)
    assert branch.epochs == ((0, 0), (1, 4), (3, 5), (4, 5))
    assert [stands(branch, 6, 5, epoch).answer for epoch in (1, 2, 3, 4)] == [VALID, SNAPSHOT, VALID, VALID]


def test_batches_are_bounded_and_fair() -> None:
    assert plan_batch_ends({0: 0, 1: 5}, {0: 10, 1: 5}, None) == {0: 10, 1: 5}
    assert plan_batch_ends({0: 0, 1: 0, 2: 7}, {0: 100, 1: 3, 2: 7}, 10) == {0: 7, 1: 3, 2: 7}
    chance = random.Random(7)
    for _ in range(500):
        starts = {index: chance.randint(0, 5) for index in range(chance.randint(1, 6))}
        ends = {index: start + chance.choice([0, 0, 1, 5, 40]) for index, start in starts.items()}
        most = chance.randint(1, 50)
        batch_ends = plan_batch_ends(starts, ends, most)
        taken = {index: batch_ends[index] - start for index, start in starts.items()}
        assert sum(taken.values()) == min(most, sum(ends[index] - start for index, start in starts.items()))
        assert all(0 <= size <= ends[index] - starts[index] for index, size in taken.items())
        cut = [taken[index] for index in taken if batch_ends[index] < ends[index]]
        assert max(taken.values()) <= (min(cut) + 1 if cut else max(taken.values())), (
            "partitions with unread records get equal shares"
        )
