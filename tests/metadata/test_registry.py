"""Registry lookups, without Spark."""

from __future__ import annotations

import pytest

from lakelog.errors import NotFound
from lakelog.metadata.snapshot_registry import SnapshotEntry, find_entry
from lakelog.model.snapshot_id import SnapshotId

HELD = [
    SnapshotEntry("orders", "u", name, SnapshotId(0, {0: end}), end, 0, "", 0)
    for name, end in (("friday", 3), (None, 5))
]


def test_find_by_name_or_id() -> None:
    entries = [find_entry("orders", HELD, text) for text in ("friday", "0@3", "0@5", "latest", "Earliest")]
    assert [entry.id.text for entry in entries] == ["0@3", "0@3", "0@5", "0@5", "0@3"]


def test_unknown_name_lists_alternatives() -> None:
    with pytest.raises(NotFound) as missing:
        find_entry("orders", HELD, "fryday")
    assert str(missing.value) == "orders: there is no snapshot fryday. Did you mean friday? Snapshots: friday, 0@5."
    with pytest.raises(NotFound) as missing:
        find_entry("orders", [], "yesterday", any_point=True)
    assert str(missing.value) == (
        "orders: there is no snapshot yesterday. Snapshots: none. You can also specify a version of the latest"
        " table, or a time like 2026-05-06T12:00:00."
    )
