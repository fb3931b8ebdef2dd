"""Snapshot IDs, triggers and retention."""

from __future__ import annotations

import pytest

from lakelog.model.durations import FOREVER
from lakelog.model.snapshot_id import (
    RetainedSnapshot,
    SnapshotId,
    compute_expiry,
    find_common_end,
    find_expired,
    is_due,
    is_on_epoch_history,
)


def make_snapshots(*created: int, kept: dict[int, int] | None = None) -> list[RetainedSnapshot]:
    """Snapshots taken at these times; those in ``kept`` have names."""
    return [
        RetainedSnapshot(str(created_ms), SnapshotId(0, {0: created_ms}), created_ms, (kept or {}).get(created_ms))
        for created_ms in created
    ]


@pytest.mark.parametrize(
    ("now", "retention", "count", "kept", "gone"),
    [
        (100, -1, -1, {}, ""),
        (100, 90, -1, {}, ""),
        (101, 90, -1, {}, "10"),
        (1000, 90, -1, {}, "10 20 30"),
        (1000, 0, 0, {}, "10 20 30"),
        (100, -1, 1, {}, "10 20 30"),
        (100, -1, 3, {}, "10"),
        (100, -1, 0, {}, "10 20 30"),
        (1000, 90, -1, {20: 2000}, "10 30"),
        (1000, -1, -1, {20: 999, 30: 1001}, "20"),
        (1000, -1, -1, {40: 999}, ""),
        (115, 90, 1, {20: 2000}, "10 30"),
    ],
)
def test_expired_snapshots(now: int, retention: int, count: int, kept: dict[int, int], gone: str) -> None:
    expired = find_expired(
        make_snapshots(10, 20, 30, 40, kept=kept), "40", now=now, retention_ms=retention, count=count
    )
    assert " ".join(sorted(expired)) == gone


def test_retention_keeps_newest_and_stops_at_first_survivor() -> None:
    assert find_expired(make_snapshots(10, 20, 30), "20", now=1000, retention_ms=1, count=-1) == ["10", "30"]
    assert find_expired(make_snapshots(10, 990, 20), "990", now=1000, retention_ms=100, count=-1) == ["10", "20"]
    assert find_expired(make_snapshots(990, 995), None, now=1000, retention_ms=100, count=-1) == []


def test_ids_are_ordered_epoch_first() -> None:
    ids = [
        SnapshotId(1, {0: 1, 1: 9}),
        SnapshotId(0, {0: 7, 1: 0}),
        SnapshotId(0, {0: 5, 1: 9}),
        SnapshotId(0, {0: 5, 1: 10}),
    ]
    assert [snapshot_id.text for snapshot_id in sorted(ids, key=lambda one: one.order)] == [
        "0@5,9",
        "0@5,10",
        "0@7,0",
        "1@1,9",
    ]
    assert [SnapshotId.parse(snapshot_id.text) for snapshot_id in ids] == ids
    assert [SnapshotId.parse(text) for text in ("3", "0@", "a@1", "0@1,", "2026-05-06")] == [None] * 5


def test_expiry_is_at_most_forever() -> None:
    assert compute_expiry(1000, FOREVER) == FOREVER == compute_expiry(FOREVER, 5)


def test_automatic_snapshot_triggers() -> None:
    assert is_due(since_ms=10, octets=0, interval_ms=10, most_octets=0)
    assert is_due(since_ms=0, octets=5, interval_ms=0, most_octets=5)
    assert not is_due(since_ms=9, octets=4, interval_ms=10, most_octets=5)
    assert not is_due(since_ms=9**9, octets=9**9, interval_ms=0, most_octets=0)


def test_snapshot_on_epoch_history() -> None:
    history = [(0, 0), (1, 4), (3, 6)]  # epoch 2 began at or beyond 6 and was restored away
    assert [
        is_on_epoch_history(history, epoch, end)
        for epoch, end in ((0, 4), (0, 5), (1, 6), (1, 7), (2, 6), (2, 7), (3, 99))
    ] == [
        True,
        False,
        True,
        False,
        True,
        False,
        True,
    ]
    assert find_common_end(history, 0, 9) == 4
    # The log restarted at 6 from a snapshot of epoch 1, discarding epoch 2's records below 6.
    assert [is_on_epoch_history(history, epoch, 6, forgotten=6) for epoch in (1, 2, 3)] == [True, False, True]
