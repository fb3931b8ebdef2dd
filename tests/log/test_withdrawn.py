"""Restores withdraw and reinstate source ledger entries, including across branching histories."""

from __future__ import annotations

import json
from typing import Any

from lakelog.log.withdrawn import compute_ledger_changes
from lakelog.metadata.log_rows import WITHDRAWN_SEGMENT

Rows = list[tuple[dict[str, Any], dict[str, Any]]]


def make_ledger_entry(name: str, epoch: int, low: int, high: int) -> tuple[dict[str, Any], dict[str, Any]]:
    """Build a ledger entry as an append would write it."""
    control = {
        "type": "source",
        "source": "in",
        "name": name,
        "digest": name,
        "offsets": {"0": [low, high]},
        "records": high - low,
    }
    return {"segment": 16, "offset": ord(name), "epoch": epoch, "batch": name, "ms": 1}, control


def simulate_restore(rows: Rows, *, leave: int, end: int, epoch: int, number: int) -> Rows:
    """Return the log's rows after a restore."""
    gone, written = compute_ledger_changes(rows, {0: (leave, end, epoch)}, number)
    left = [(row, control) for row, control in rows if (row["segment"], row["offset"], row["batch"]) not in gone]
    for _, segment, offset, _, row_epoch, batch, control in written:
        left.append(
            ({"segment": segment, "offset": offset, "epoch": row_epoch, "batch": batch, "ms": 2}, json.loads(control))
        )
    return left


def list_entries(rows: Rows) -> list[tuple[str, list[int]]]:
    return sorted(
        (control["name"], control["offsets"]["0"]) for row, control in rows if row["segment"] != WITHDRAWN_SEGMENT
    )


def test_entries_follow_their_records() -> None:
    rows: Rows = [make_ledger_entry("a", 0, 0, 5), make_ledger_entry("b", 0, 5, 10)]
    # Restore back to 0@5, then forward to 0@10, which contains b's records.
    rows = simulate_restore(rows, leave=5, end=5, epoch=0, number=1)
    assert list_entries(rows) == [("a", [0, 5])]
    rows = simulate_restore(rows, leave=5, end=10, epoch=0, number=2)
    assert list_entries(rows) == [("a", [0, 5]), ("b", [5, 10])]
    assert [control["taken"] for row, control in rows if row["segment"] == 16 and control["name"] == "b"] == [1]

    # Restore back again. This branch ingests c, and b a second time, and ends at 3@12.
    rows = simulate_restore(rows, leave=5, end=5, epoch=0, number=3)
    rows += [make_ledger_entry("c", 3, 5, 8), make_ledger_entry("b", 3, 8, 12)]
    rows = simulate_restore(rows, leave=5, end=10, epoch=0, number=4)
    assert list_entries(rows) == [("a", [0, 5]), ("b", [5, 10])]
    rows = simulate_restore(rows, leave=5, end=12, epoch=3, number=5)
    assert list_entries(rows) == [("a", [0, 5]), ("b", [8, 12]), ("c", [5, 8])]
    rows = simulate_restore(rows, leave=5, end=8, epoch=3, number=6)
    assert list_entries(rows) == [("a", [0, 5]), ("c", [5, 8])]
    # In the first branch b was reinstated in epoch 2, so a snapshot from that time contains it.
    rows = simulate_restore(rows, leave=5, end=11, epoch=2, number=7)
    assert list_entries(rows) == [("a", [0, 5]), ("b", [5, 10])]
    # An intent from an older release has no epochs, so nothing is reinstated.
    rows = simulate_restore(rows, leave=0, end=0, epoch=0, number=8)
    assert list_entries(rows) == []
    assert compute_ledger_changes(rows, {0: (0, 10, None)}, 9) == ([], [])


def test_tokens_are_not_reinstated() -> None:
    row = {"segment": 3, "offset": 9, "epoch": 0, "batch": "t", "ms": 1}
    assert compute_ledger_changes(
        [(row, {"type": "token", "digest": "t", "offsets": {"0": [5, 6]}})], {0: (5, 5, 0)}, 1
    ) == (
        [(3, 9, "t")],
        [],
    )
