"""Restores withdraw and reinstate source ledger entries, including across branching histories."""

from __future__ import annotations

import json

from lakelog.log.ledger import mark_reverted
from lakelog.log.stored_rows import LedgerRow, StoredRow, decode_row
from lakelog.log.withdrawn import RestorePoint, compute_ledger_changes

Rows = list[LedgerRow]


def make_ledger_entry(name: str, epoch: int, low: int, high: int) -> LedgerRow:
    """Build a ledger entry as an append would write it."""
    control = {
        "type": "source",
        "source": "in",
        "name": name,
        "digest": name,
        "offsets": {"0": [low, high]},
        "records": high - low,
    }
    return LedgerRow(16, ord(name), epoch, name, 1, control)


def simulate_restore(rows: Rows, *, leave: int, end: int, epoch: int, number: int) -> Rows:
    """Return the log's rows after a restore."""
    gone, written = compute_ledger_changes(rows, {0: RestorePoint(leave, end, epoch)}, number)
    left = [row for row in rows if row.address not in gone]
    for row in written:
        columns = ("partition", "segment", "offset", "tombstone", "epoch", "batch", "control")
        left.append(decode_row(dict(zip(columns, row.encode(), strict=True), ms=2)))
    return left


def list_entries(rows: Rows) -> list[tuple[str, list[int]]]:
    return sorted((row.name, list(row.spans[0])) for row in rows if not row.is_withdrawn)


def test_entries_follow_their_records() -> None:
    rows: Rows = [make_ledger_entry("a", 0, 0, 5), make_ledger_entry("b", 0, 5, 10)]
    # Restore back to 0@5, then forward to 0@10, which contains b's records.
    rows = simulate_restore(rows, leave=5, end=5, epoch=0, number=1)
    assert list_entries(rows) == [("a", [0, 5])]
    rows = simulate_restore(rows, leave=5, end=10, epoch=0, number=2)
    assert list_entries(rows) == [("a", [0, 5]), ("b", [5, 10])]
    assert [row.taken_ms for row in rows if row.segment == 16 and row.name == "b"] == [1]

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
    assert compute_ledger_changes(rows, {0: RestorePoint(0, 10, None)}, 9) == ([], [])


def test_tokens_are_not_reinstated() -> None:
    row = StoredRow(3, 9, 0, "t", 1, {"type": "token", "digest": "t", "offsets": {"0": [5, 6]}})
    assert compute_ledger_changes([row], {0: RestorePoint(5, 5, 0)}, 1) == ([(3, 9, "t")], [])


def test_unknown_fields_survive_restores_and_reverts() -> None:
    loaded = make_ledger_entry("a", 0, 0, 5).with_fields(content="sha", of_a_later_release={"x": [1, None]})
    rows = simulate_restore([loaded], leave=0, end=0, epoch=0, number=1)
    withdrawn, reinstated = simulate_restore(rows, leave=0, end=5, epoch=0, number=2)
    assert withdrawn.content == {**loaded.content, "taken": 1, "lives": [[0, 1]], "segment": 16}
    assert reinstated.content == {**loaded.content, "taken": 1, "lives": [[0, 1]]}
    assert json.loads(mark_reverted(reinstated).encode()[-1])["of_a_later_release"] == {"x": [1, None]}
