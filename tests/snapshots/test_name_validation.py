"""A snapshot name that is in use is rejected before anything is merged."""

from __future__ import annotations

import pytest

from lakelog import Lake
from lakelog.errors import Refused
from lakelog.metadata import snapshot_registry
from tests.interleaving import run_before_first_call
from tests.snapshots.topics import append_records, create_topic
from tests.tables import read_versions


@pytest.mark.long
def test_name_is_checked_against_recreated_topic(lake: Lake) -> None:
    """The handle was opened on an earlier topic with the same name."""
    old = create_topic(lake)
    append_records(old, a="1")
    lake.delete_topic("t")
    orders = lake.create_topic("t", key="STRING", value="STRING")
    append_records(orders, a="2")
    assert orders.snapshot("n").id == "0@1"
    append_records(orders, a="3")
    before = read_versions(lake.root, "t")
    with pytest.raises(Refused, match=r"the name n is taken by the snapshot 0@1,") as taken:
        old.snapshot("n")
    assert (taken.value.expected, taken.value.actual) == ("0@2", "0@1")
    assert read_versions(lake.root, "t") == before


@pytest.mark.long
def test_same_offsets_in_another_epoch_conflict(lake: Lake) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("one")
    append_records(orders, a="2")
    orders.snapshot("two")
    orders.restore("one")
    for value, ids in ((None, ("0@1,0", "0@2,0")), ("3", ("1@2,0", "0@2,0"))):
        if value is not None:
            append_records(orders, a=value)
        before = read_versions(lake.root, "t")
        with pytest.raises(Refused) as taken:
            orders.snapshot("two")
        assert (taken.value.expected, taken.value.actual) == ids
        assert read_versions(lake.root, "t") == before
        # The id in the error is the real one, even though the empty partition was never merged.
        assert [orders.snapshot(f"free{value}").id for _ in range(2)] == [ids[0]] * 2


@pytest.mark.long
def test_concurrent_snapshot_of_same_state_is_returned(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Between two reads, another process appends, merges and gives the same name to the requested state."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.merge()

    def another() -> None:
        own_topic = lake.topic("t")
        append_records(own_topic, a="2")
        assert own_topic.snapshot("raced").id == "0@2,0"

    run_before_first_call(monkeypatch, snapshot_registry, "read_entries", another)
    snapshot = orders.snapshot("raced")
    assert (snapshot.id, snapshot.created) == ("0@2,0", False)
