"""Repair topics whose log was cleaned or truncated, or whose pending restore cannot finish."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.errors import Damaged, LogIncomplete, NotFound
from lakelog.storage import history
from tests.conftest import NOON
from tests.snapshots.topics import (
    DAY,
    LATE,
    append_records,
    create_topic,
    create_truncated_topic,
    create_with_expired_tombstone,
    find_intent_version,
    read_live,
    read_version,
    restore_bronze,
)
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic
    from tests.conftest import Clock


@pytest.mark.long
def test_repair_of_cleaned_log_keeps_keys_deleted(lake: Lake, clock: Clock) -> None:
    """The key and its tombstone are gone from the log, so only silver's version can reject a late record."""
    orders = create_with_expired_tombstone(lake)
    version = read_version(orders)
    append_records(orders, x="1")
    restore_bronze(orders, version)
    repaired = orders.repair()
    assert (repaired.ends, repaired.done[-1]) == ({0: 4}, "the latest table was rebuilt")
    orders.append(LATE)
    assert orders.merge().late_after_delete == 1
    assert (read_live(orders), orders.verify().problems) == ({"a": "old", "b": "1"}, [])


@pytest.mark.soak
def test_repair_of_empty_log_keeps_keys_deleted(lake: Lake, clock: Clock) -> None:
    """A silver table that contains only versions of deleted keys must not be treated as empty."""
    config = {"compaction.strategy": "timestamp", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": str(DAY)}
    orders = lake.create_topic("t", key="STRING", value="STRING", settings=config)
    orders.append([{"key": "k", "value": "old", "timestamp": NOON - 1000}])
    orders.append([{"key": "k", "value": None, "timestamp": NOON - 100}])
    orders.roll()
    orders.merge()
    orders.clean(force=True)
    clock.tick(2 * DAY)
    assert orders.clean(force=True).expired == 1
    version = read_version(orders)
    append_records(orders, x="1")
    restore_bronze(orders, version)
    assert orders.repair().done[-1] == "the latest table was rebuilt"
    for _ in range(2):
        orders.append(LATE)
        merged = orders.merge()
        assert (merged.late_after_delete, merged.inserted) == (1, 0)
    assert (read_live(orders), orders.verify().problems) == ({}, [])


@pytest.mark.soak
def test_repair_warns_about_lost_versions(lake: Lake, clock: Clock) -> None:
    orders = create_with_expired_tombstone(lake)
    lake.spark.sql(f"DELETE FROM {orders.silver.sql()}").collect()
    repaired = orders.repair()
    assert "versions of deleted keys with expired tombstones may have been lost" in repaired.done[-1]
    assert (read_live(orders), orders.verify().problems) == ({"a": "old", "b": "1"}, [])

    # If a snapshot has the versions, repair starts from it.
    other = create_with_expired_tombstone(lake, name="other")
    other.snapshot("s")
    lake.spark.sql(f"DELETE FROM {other.silver.sql()}").collect()
    assert other.repair().done == ["restored the latest table to the snapshot s and replayed 0 log offsets"]
    other.append(LATE)
    assert other.merge().late_after_delete == 1
    assert read_live(other) == {"a": "old", "b": "1"}


@pytest.mark.long
def test_truncated_log_is_repaired_from_snapshot(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    orders = create_truncated_topic(lake)
    append_records(orders, d="1")
    version = read_version(orders)
    append_records(orders, e="1")
    orders.merge()
    restore_bronze(orders, version)
    with pytest.raises(Damaged, match=r"Run repair\(\)"):
        orders.merge()
    repaired = orders.repair()
    assert (repaired.epoch, repaired.ends) == (1, {0: 4, 1: 0})
    assert repaired.done[-1] == "restored the latest table to the snapshot s and replayed 2 log offsets"
    assert (read_live(orders), orders.verify().problems) == (dict.fromkeys("abcd", "1"), [])
    assert (append_records(orders, f="1"), orders.merge().inserted, orders.repair().done) == (None, 1, [])

    # If the repair is interrupted before silver is restored, the next write finishes it.
    restore_bronze(orders, read_version(orders) - 1)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(history, "restore", crash)
        orders.repair()
    assert orders.status().intent == "restore"
    append_records(orders, g="1")
    orders.merge()
    assert (read_live(orders), orders.verify().problems) == (dict.fromkeys("abcdg", "1"), [])


@pytest.mark.long
def test_silver_of_truncated_log_needs_snapshot_for_repair(lake: Lake) -> None:
    orders = create_truncated_topic(lake)
    lake.spark.sql(f"DELETE FROM {orders.silver.sql()}").collect()
    for call in (lambda: read_live(orders), orders.merge):
        with pytest.raises(Damaged, match=r"Run repair\(\)"):
            call()
    with pytest.raises(LogIncomplete, match=r"run repair\(\)"):
        orders.merge(rebuild=True)
    assert (orders.repair().epoch, read_live(orders)) == (0, dict.fromkeys("abc", "1"))
    assert (orders.verify().problems, orders.repair().done) == ([], [])

    # With the table and all its versions gone, repair and restore raise specific errors.
    assert orders.silver.path is not None
    shutil.rmtree(orders.silver.path)
    before = read_versions(lake.root, "t")
    with pytest.raises(LogIncomplete, match="no usable snapshot to start from.*import an export"):
        orders.repair()
    with pytest.raises(NotFound) as error:
        orders.restore("s")
    assert (error.value.name, read_versions(lake.root, "t")) == ("SNAPSHOT_NOT_FOUND", before)


@pytest.mark.soak
def test_new_epoch_starts_before_pending_truncation_finishes(lake: Lake) -> None:
    orders = create_truncated_topic(lake)
    append_records(orders, d="1")
    reader = orders.position()
    restore_bronze(orders, find_intent_version(orders))
    with pytest.raises(Damaged, match=r"Run repair\(\)"):
        append_records(orders, e="1")
    repaired = orders.repair()
    assert (repaired.epoch, repaired.ends, "restored manually" in repaired.problems[0]) == (1, {0: 3, 1: 0}, True)
    assert repaired.done == [
        "epoch 1 begins at offset 3 of partition 0",
        "epoch 1 begins at offset 0 of partition 1",
        "the pending operation truncate was finished",
    ]
    append_records(orders, e="1")
    assert orders.validate(reader).answer == "DIVERGING", "offset 3 now holds a different record"
    orders.merge()
    assert (read_live(orders), orders.status().intent, orders.verify().problems) == (
        dict.fromkeys("abce", "1"),
        None,
        [],
    )
    assert orders.repair().done == []


@pytest.mark.soak
@pytest.mark.parametrize("operation", ["configure", "erase", "repair"])
def test_repair_after_manual_restore_into_pending_operation(lake: Lake, operation: str) -> None:
    orders = lake.create_topic("t", key="STRING", value="n INT")
    orders.append([{"key": key, "value": {"n": 1}} for key in "abc"])
    orders.merge()
    if operation == "configure":
        orders.configure(value="n INT, m INT")
    elif operation == "erase":
        orders.erase("c")
    else:
        orders.append([{"key": "x", "value": {"n": 1}}])
        restore_bronze(orders, read_version(orders) - 1)
        orders.repair()
    orders.append([{"key": "d", "value": {"n": 1}}])
    orders.merge()
    epoch = orders.status().epoch
    restore_bronze(orders, find_intent_version(orders, "repair" if operation == "repair" else "intent"))
    repaired = lake.topic("t").repair()
    assert (repaired.epoch, repaired.ends, lake.topic("t").status().intent) == (epoch + 1, {0: 3}, None)
    orders = lake.topic("t")
    orders.append([{"key": "e", "value": {"n": 1}}])
    orders.merge()
    wanted = ["a", "b", "e"] if operation == "erase" else ["a", "b", "c", "e"]
    assert (sorted(row["key"] for row in orders.latest().collect()), orders.verify().problems) == (wanted, [])
    assert ("m:int" in orders.describe().value) == (operation == "configure")


@pytest.mark.long
def test_repair_leaves_uncovered_log_unchanged(lake: Lake) -> None:
    """No snapshot covers the removed records, so silver can be neither verified nor rebuilt."""
    orders = create_truncated_topic(lake)
    orders.delete_snapshot("s")
    (reported,) = orders.repair().done
    assert "could not be recomputed, because records were removed from the log and no snapshot covers them" in reported
    assert read_live(orders) == dict.fromkeys("abc", "1")


def crash(*_: Any) -> None:
    raise KeyboardInterrupt


def interrupt_restore(orders: Topic, monkeypatch: pytest.MonkeyPatch, to: str, **kwargs: Any) -> None:
    """Interrupt a restore before it reaches silver, and delete the files that only its target uses."""

    def files(name: str) -> set[str]:
        version = orders.describe_snapshot(name).version
        return set(
            orders.spark.sql(f"SELECT * FROM {orders.silver.sql()} VERSION AS OF {version}")
            .filter("bucket >= 0")
            .inputFiles()
        )

    gone = files(to) - (files("s") if to != "s" else set())
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(history, "restore", crash)
        orders.restore(to, **kwargs)
    assert gone
    for address in gone:
        os.remove(Path(address.removeprefix("file:").replace("///", "/")))


@pytest.mark.long
@pytest.mark.parametrize(("how", "keys"), [("truncate", "ab"), ("keep", "abc")])
def test_repair_abandons_restore_of_lost_snapshot(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, how: str, keys: str
) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1", b="1")
    orders.snapshot("s")
    append_records(orders, c="1", a="2")
    orders.merge()
    interrupt_restore(orders, monkeypatch, "s", log=how)
    for call in (orders.merge, lambda: append_records(orders, x="1")):
        with pytest.raises(Damaged, match=r"cannot finish the pending restore.*Run repair\(\)"):
            call()
    repaired = orders.repair()
    assert repaired.epoch == (1 if how == "truncate" else 0)
    assert repaired.done == [
        "the pending restore was abandoned, and the log was left unchanged",
        "the latest table was rebuilt",
    ]
    assert (sorted(read_live(orders)), orders.status().intent, orders.verify().problems) == (sorted(keys), None, [])
    append_records(orders, x="1")
    assert orders.merge().inserted == 1


@pytest.mark.soak
def test_new_restore_replaces_restore_of_lost_snapshot(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log is truncated, so recovery needs another snapshot."""
    orders = create_truncated_topic(lake)
    append_records(orders, d="1")
    orders.snapshot("later")
    append_records(orders, c="2", d="2", e="1")
    orders.merge()
    interrupt_restore(orders, monkeypatch, "later")
    with pytest.raises(Damaged, match="cannot finish the pending restore"):
        orders.merge()
    assert orders.restore("s").ends == {0: 2, 1: 0}
    assert (read_live(orders), orders.status().intent, orders.verify().problems) == (dict.fromkeys("ab", "1"), None, [])
    append_records(orders, x="1")
    assert orders.merge().inserted == 1
