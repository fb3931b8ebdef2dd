"""Snapshots and epochs after a table was restored or deleted manually."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest

from lakelog.erasure import erase
from lakelog.errors import Damaged, FencedEpoch, NotFound
from lakelog.storage import tables
from tests.snapshots.topics import DAY, append_records, create_topic, read_live
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake
    from tests.conftest import Clock


@pytest.mark.soak
def test_silver_rewound_below_log_start_is_damaged(lake: Lake) -> None:
    """A merge cannot catch up, because the records merged since were truncated from the log."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    early = orders.merge().version
    append_records(orders, b="1", c="1")
    orders.merge()
    orders.snapshot("s")
    orders.truncate("s")
    append_records(orders, d="1")
    lake.spark.sql(f"RESTORE TABLE {orders.silver.sql()} TO VERSION AS OF {early}").collect()
    before = read_versions(lake.root, "t")
    with pytest.raises(
        Damaged,
        match=r"rolled back to offset 1 of partition 0, but the log starts at offset 3.*Restore the topic",
    ):
        orders.merge()
    assert read_versions(lake.root, "t") == before
    orders.restore("s", log="keep")
    orders.merge()
    assert read_live(orders) == {"a": "1", "b": "1", "c": "1", "d": "1"}


@pytest.mark.long
def test_lost_snapshot_is_not_confused_with_reused_version(lake: Lake) -> None:
    """A recreated latest table restarts at version 0, so the snapshot's version holds different data."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("good", keep="90 days")
    append_records(orders, b="1")
    orders.merge()
    assert orders.silver.path is not None
    shutil.rmtree(orders.silver.path)
    orders.merge(rebuild=True)
    for key in ("c", "d"):
        append_records(orders, **{key: "1"})
        orders.merge()
    before = read_versions(lake.root, "t")
    shown = lambda: lake.sql("SELECT * FROM t", at="good").collect()  # noqa: E731
    for call in (
        lambda: orders.latest("good").collect(),
        shown,
        lambda: orders.restore("good"),
        lambda: orders.truncate("good"),
    ):
        with pytest.raises(NotFound, match="the snapshot good is lost") as error:
            call()
        assert error.value.name == "SNAPSHOT_NOT_FOUND"
    assert (read_versions(lake.root, "t"), len(read_live(orders))) == (before, 4)
    assert orders.maintain().promoted == []
    assert orders.erase("d").removed["log"] == 1, "a lost snapshot does not block an erasure"
    assert len(read_live(orders)) == 3
    orders.delete_snapshot("good")
    assert orders.snapshot("good").created


@pytest.mark.soak
def test_recreated_silver_gives_new_snapshot(lake: Lake) -> None:
    """The rebuild count is lost with the table, and the new generation must not repeat an old one."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.merge()
    orders.merge(rebuild=True)
    for key in ("b", "c"):
        append_records(orders, **{key: "1"})
        orders.merge()
    old = orders.snapshot("s", keep="90 days")
    assert orders.silver.path is not None
    shutil.rmtree(orders.silver.path)
    orders.merge(rebuild=True)
    new = orders.snapshot("s")
    assert (new.created, new.id, new.kept_until) == (True, old.id, old.kept_until) and new.version != old.version
    assert read_live(orders, "s") == {"a": "1", "b": "1", "c": "1"}
    assert not orders.snapshot().created
    assert len(orders.snapshots()) == 1


@pytest.mark.long
@pytest.mark.parametrize("how", ["repair", "restore"])
def test_epoch_is_never_reused(lake: Lake, how: str) -> None:
    """A manual RESTORE removes an epoch that a reader and a writer have already seen."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("s")
    append_records(orders, b="old", c="old")
    orders.merge()
    orders.snapshot("later")
    version = int(tables.read_history(lake.spark, orders.bronze, 1)[0]["version"])
    assert orders.restore("s").epoch == 1
    append_records(orders, x="of epoch 1")
    there = orders.position()
    lake.spark.sql(f"RESTORE TABLE {orders.bronze.sql()} TO VERSION AS OF {version}").collect()
    assert (orders.repair() if how == "repair" else orders.restore("later")).epoch == 2
    append_records(orders, y="of epoch 2")
    assert orders.validate(there).answer == "SNAPSHOT", "offset 1 now holds a different record"
    with pytest.raises(FencedEpoch):
        orders.append([{"key": "z", "value": "1"}], epoch=1)


@pytest.mark.soak
@pytest.mark.parametrize("when", ["before", "meanwhile"])
def test_erase_does_not_hide_manual_restore(
    lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch, when: str
) -> None:
    """The tombstone of k has expired, so an older latest table would show k forever."""
    orders = create_topic(lake, min_cleanable_dirty_ratio="0", delete_retention_ms=str(DAY))
    append_records(orders, k="old", a="1")
    early = orders.merge().version
    append_records(orders, k=None)
    orders.roll()
    append_records(orders, b="1")
    orders.merge()
    orders.clean(force=True)
    clock.tick(2 * DAY)
    assert orders.clean(force=True).expired == 1
    kept = orders.snapshot("s")

    def brought_back(*_: object, **__: object) -> None:
        lake.spark.sql(f"RESTORE TABLE {orders.silver.sql()} TO VERSION AS OF {early}").collect()

    if when == "before":
        brought_back()
        before = read_versions(lake.root, "t")
        with pytest.raises(Damaged, match="has all deletes only from offset"):
            orders.erase("a")
        assert read_versions(lake.root, "t") == before
    else:
        snapshots = erase._erase_from_snapshots
        monkeypatch.setattr(erase, "_erase_from_snapshots", lambda *args: (snapshots(*args), brought_back()))
        orders.erase("a")
    with pytest.raises(Damaged, match="has all deletes only from offset"):
        orders.merge()
    orders.restore(kept.name)
    orders.merge()
    assert read_live(orders) == {"b": "1"} | ({"a": "1"} if when == "before" else {})
