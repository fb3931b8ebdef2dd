"""Two processes run the same restore. The slower one resumes after the other has finished and written more."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from lakelog.api.binding.access import get_context
from lakelog.metadata.progress import read_progress
from lakelog.recovery.restore import restore
from lakelog.storage import tables
from tests.interleaving import run_before_first_call
from tests.snapshots.topics import append_records, create_topic, read_live

if TYPE_CHECKING:
    from lakelog import Lake


@pytest.mark.soak
def test_later_appends_are_not_quarantined(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("s")
    append_records(orders, b="1")
    run_before_first_call(monkeypatch, restore, "_quarantine_leaving", lambda: append_records(lake.topic("t"), x="1"))
    orders.restore("s")
    rows = tables.read(lake.spark, get_context(orders).log.quarantine).collect()
    assert [(row["key"], row["epoch"]) for row in rows] == [("b", 0)], "x is in the log; a requeue would duplicate it"
    orders.merge()
    assert read_live(orders) == {"a": "1", "x": "1"}


@pytest.mark.long
@pytest.mark.parametrize("kept", ["as a version", "as a copy"])
def test_later_merges_are_not_reverted(lake: Lake, monkeypatch: pytest.MonkeyPatch, kept: str) -> None:
    orders = create_topic(lake, **{"snapshot.retention.ms": 1 if kept == "as a copy" else 86_400_000})
    append_records(orders, a="1")
    orders.snapshot("s", keep="90 days")
    if kept == "as a copy":
        assert orders.maintain().promoted == ["s"]
    append_records(orders, b="1")
    orders.merge()

    def goes_on() -> None:
        other = lake.topic("t")
        append_records(other, x="1")
        other.merge()
        other.snapshot("s2", keep="90 days")
        other.delete_snapshot("s")
        other.truncate("s2")

    run_before_first_call(monkeypatch, restore, "_overwrite", goes_on)
    orders.restore("s")
    assert read_live(orders) == {"a": "1", "x": "1"}
    assert not read_progress(get_context(orders).log).external, "the rollback must not look like a manual RESTORE"
    append_records(orders, y="1")
    orders.merge()
    assert (read_live(orders), orders.verify().problems) == ({"a": "1", "x": "1", "y": "1"}, [])


@pytest.mark.soak
def test_merge_during_pending_restore_is_reverted(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """A merge that started before the intent must not be part of the restored state."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("s")
    append_records(orders, b="1")
    version = orders.merge().version

    def merge_again() -> None:
        lake.spark.sql(f"UPDATE {orders.silver.sql()} SET value = '2' WHERE key = 'a'").collect()

    run_before_first_call(monkeypatch, restore, "_overwrite", merge_again)
    orders.restore("s")
    assert version is not None and int(tables.read_history(lake.spark, orders.silver, 1)[0]["version"]) > version
    assert (read_live(orders), orders.status().epoch) == ({"a": "1"}, 1)
