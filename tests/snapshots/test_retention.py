"""Named snapshots stay readable and restorable while time passes and old files are vacuumed.

The tests advance lakelog's clock, and backdate the files and commits that Delta takes its times from.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock

import pytest
from deltalake import DeltaTable
from pyspark.sql import Row

from lakelog import Lake
from lakelog.errors import NotFound
from lakelog.latest import silver
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.model.config import TopicConfig
from lakelog.model.durations import parse_delta_interval_ms
from lakelog.model.snapshot_id import SnapshotId
from lakelog.recovery.restore import restore
from lakelog.snapshots.retention import SLACK_MS, compute_retention_ms
from lakelog.storage import table_properties, tables
from tests.snapshots.topics import DAY, append_records, copy_backdated, create_topic, read_live
from tests.tables import read_commits, read_table_version

if TYPE_CHECKING:
    from lakelog import Topic
    from tests.conftest import Clock


def list_data_files(topic: Topic) -> set[str]:
    """List silver's current and old data files."""
    return {
        str(path.name) for path in Path(topic.silver.path or "").rglob("*.parquet") if "_delta_log" not in path.parts
    }


def list_live_files(topic: Topic, first: int) -> set[str]:
    """List the data files of silver's versions from ``first`` onward."""
    last = read_table_version(Path(topic.silver.path or ""))
    return {
        Path(uri).name
        for version in range(first, last + 1)
        for uri in DeltaTable(topic.silver.path or "", version=version).file_uris()
    }


def list_operations(topic: Topic) -> list[str]:
    """List silver's Delta operations, oldest first."""
    return [commit["operation"] for commit in read_commits(Path(topic.silver.path or ""))]


def read_retentions(topic: Topic) -> list[str]:
    """Return silver's log retention and deleted-file retention."""
    stored = table_properties.read(topic.spark, topic.silver) or {}
    return [stored[name] for name in ("delta.logRetentionDuration", "delta.deletedFileRetentionDuration")]


def test_required_retention_is_age_plus_remaining_lifetime() -> None:
    now = 1000 * DAY

    def entry(version: int, kept_until: int | None, copy: str | None = None) -> SnapshotEntry:
        return SnapshotEntry("t", "u", "s", SnapshotId(0, {0: 1}), version, 0, "", 0, kept_until, None, copy)

    def needed(*args: SnapshotEntry) -> int:
        return compute_retention_ms({3: 30 * DAY, 4: 5 * DAY}, args, now=now)

    assert needed() == needed(entry(3, now + 60 * DAY, copy="snapshot_1")) == 0
    assert needed(entry(3, now + 60 * DAY - SLACK_MS)) == 90 * DAY, "includes slack, rounded up to days"
    assert needed(entry(3, now + 60 * DAY - SLACK_MS + 1)) == needed(entry(3, now + 60 * DAY)) == 91 * DAY
    assert needed(entry(3, now - 20 * DAY)) == needed(entry(3, None)) == 31 * DAY, "expired but not yet deleted"
    assert needed(entry(9, now + 60 * DAY)) == 61 * DAY, "a new version has age 0"
    assert (
        needed(entry(4, now + 60 * DAY), entry(3, now + 9 * DAY))
        == 66 * DAY
        == needed(entry(3, now + 9 * DAY), entry(4, now + 60 * DAY))
    )
    assert needed(entry(3, now + silver.UNLIMITED_RETENTION_MS)) == silver.UNLIMITED_RETENTION_MS


@pytest.mark.long
def test_snapshot_survives_manually_lowered_retention(lake: Lake, clock: Clock) -> None:
    orders = create_topic(lake, **{"snapshot.retention.ms": 40 * DAY})
    append_records(orders, a="1")
    orders.snapshot("kept", keep="45 days")
    append_records(orders, a="2")
    version = orders.merge().version
    append_records(orders, a="3")
    orders.merge()
    assert read_retentions(orders) == [f"interval {46 * 86_400} seconds"] * 2
    lake = copy_backdated(lake, clock, 30)
    orders = lake.topic("t")
    assert orders.snapshot("old", at=version, keep="60 days").version == version
    assert read_retentions(orders) == [f"interval {91 * 86_400} seconds"] * 2, "30 days old, 60 remaining"

    short = "'delta.logRetentionDuration' = 'interval 1 days', 'delta.deletedFileRetentionDuration' = 'interval 1 days'"
    lake.spark.sql(f"ALTER TABLE {orders.silver.sql()} SET TBLPROPERTIES ({short})")
    assert (read_live(orders, "kept"), read_live(orders, "old")) == ({"a": "1"}, {"a": "2"}), (
        "regardless of Delta's retention"
    )
    before = list_data_files(orders)
    maintained = orders.maintain()
    assert (maintained.promoted, maintained.expired) == ([], [])
    assert read_retentions(orders) == [f"interval {91 * 86_400} seconds"] * 2, "raised before anything is vacuumed"
    lake.spark.sql(f"VACUUM {orders.silver.sql()}")
    assert list_data_files(orders) >= before
    assert [(snapshot.name, snapshot.form) for snapshot in orders.snapshots()] == [
        ("kept", "version"),
        ("old", "version"),
    ]
    back = orders.restore("kept")
    assert (back.epoch, read_live(orders), read_live(orders, "old")) == (1, {"a": "1"}, {"a": "2"})
    assert orders.verify().problems == []


@pytest.mark.long
def test_vacuum_removes_only_expired_snapshots(lake: Lake, clock: Clock) -> None:
    orders = create_topic(lake, **{"snapshot.retention.ms": DAY})
    append_records(orders, a="1")
    orders.snapshot("kept", keep="90 days")
    append_records(orders, a="2")
    version = orders.snapshot().version
    append_records(orders, a="3")
    orders.snapshot("brief", keep="2 days")
    append_records(orders, a="4")
    orders.snapshot()
    append_records(orders, a="5")
    orders.merge()
    lake = copy_backdated(lake, clock, 30)
    orders = lake.topic("t")
    # An external VACUUM is safe, because the table's retention covers the longest-lived snapshot.
    lake.spark.sql(f"VACUUM {orders.silver.sql()}")
    assert read_live(orders, "kept") == {"a": "1"}

    before, newest = list_data_files(orders), read_table_version(Path(orders.silver.path or ""))
    maintained = orders.maintain()
    assert sorted(maintained.expired) == ["0@2,0", "brief"]
    assert sorted(maintained.promoted) == ["0@4,0", "kept"], (
        "snapshots that outlive the retention are copied, and the newest never expires"
    )
    assert list_data_files(orders) == list_live_files(orders, newest), "files past the retention are vacuumed"
    assert not before <= list_data_files(orders)
    assert read_retentions(orders) == ["interval 86400 seconds"] * 2
    shown = orders.describe_snapshot("kept")
    assert (shown.form, shown.table is not None) == ("table", True)
    assert [snapshot.id for snapshot in orders.snapshots()] == ["0@1,0", "0@4,0"]
    assert (read_live(orders, "kept"), read_live(orders, "0@4,0"), read_live(orders)) == (
        {"a": "1"},
        {"a": "4"},
        {"a": "5"},
    )
    assert {row["value"] for row in lake.sql("SELECT value FROM t", at="kept").collect()} == {"1"}
    assert [row["change"] for row in orders.diff("kept").collect()] == ["changed"]
    for gone in ("0@2,0", "brief", version):
        with pytest.raises(NotFound) as missing:
            orders.latest(gone).collect()
        assert missing.value.name == "SNAPSHOT_NOT_FOUND"
    again = orders.maintain()
    assert (again.expired, again.promoted, again.dropped) == ([], [], [])

    orders.restore("kept")
    assert (read_live(orders), orders.status().epoch, orders.verify().problems) == ({"a": "1"}, 1, [])
    append_records(orders, b="1")
    orders.merge()
    assert read_live(orders) == {"a": "1", "b": "1"}

    def copies() -> list[str]:
        return [name for name in os.listdir(Path(lake.root, "t")) if name.startswith("snapshot_")]

    orders.delete_snapshot("kept")
    assert len(copies()) == 2
    maintained = orders.maintain()
    assert (maintained.expired, len(maintained.dropped), copies()) == (["0@4,0"], 2, []), (
        "it is old, and the log diverged from it in the restore"
    )


@pytest.mark.long
def test_restore_to_shorter_retention_keeps_needed_commits(lake: Lake, clock: Clock) -> None:
    """When Delta writes a checkpoint, it expires old commits using the table's retention at that moment."""
    orders = create_topic(lake, **{"snapshot.retention.ms": DAY})
    append_records(orders, a="1")
    early = orders.merge().version
    append_records(orders, a="2")
    kept = orders.snapshot("kept", keep="90 days").version
    while read_table_version(Path(orders.silver.path or "")) < 11:
        append_records(orders, b="1")
        orders.merge()
    lake = copy_backdated(lake, clock, 30, checkpoints=True)
    orders = lake.topic("t")
    orders.restore(early)
    assert (Path(orders.silver.path or "") / "_delta_log" / f"{kept:020}.json").exists()
    assert (read_live(orders), read_live(orders, "kept")) == ({"a": "1"}, {"a": "2"})
    assert read_retentions(orders) == [f"interval {91 * 86_400} seconds"] * 2
    # The snapshot's own version also predates the longer retention.
    orders.restore("kept")
    assert (read_live(orders), read_live(orders, "kept"), orders.verify().problems) == ({"a": "2"}, {"a": "2"}, [])
    assert "RESTORE" not in list_operations(orders)


@pytest.mark.soak
def test_rewriting_restore_keeps_current_schema(lake: Lake) -> None:
    config = {"snapshot.retention.ms": 1, "deletion.vectors": True}
    orders = lake.create_topic("t", key="STRING", value="n INT", partitions=1, settings=config)
    orders.append([{"key": "a", "value": {"n": 1}}, {"key": "b", "value": {"n": 1}}])
    orders.merge()
    orders.append([{"key": "b", "value": {"n": 2}}])
    early = orders.merge().version
    orders.snapshot("kept", keep="90 days")
    orders.configure(value="n BIGINT, m STRING")
    orders.append([{"key": "a", "value": {"n": 2**40, "m": "x"}}])
    orders.merge()
    orders.restore(early)
    assert "RESTORE" not in list_operations(orders)
    assert orders.describe().value == "struct<n:bigint,m:string>"
    assert sorted(tuple(row)[:3] for row in orders.latest().collect()) == [("a", 1, None), ("b", 2, None)]
    assert sorted(row["n"] for row in orders.latest("kept").collect()) == [1, 2]
    assert (orders.requeue().records, orders.merge().updated) == (1, 1)
    assert sorted(tuple(row)[:3] for row in orders.latest().collect()) == [("a", 2**40, "x"), ("b", 2, None)]
    assert (tables.read_partition_columns(lake.spark, orders.silver), orders.verify().problems) == (("bucket",), [])


@pytest.mark.soak
def test_restore_copies_no_rows_when_retention_suffices(
    lake: Lake,
) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("kept", keep="90 days")
    append_records(orders, b="1")
    orders.merge()
    path = Path(orders.silver.path or "")
    before = set(path.glob("bucket=0/*.parquet"))
    orders.restore("kept")
    assert (read_live(orders), set(path.glob("bucket=0/*.parquet"))) == ({"a": "1"}, before)
    assert list_operations(orders).count("RESTORE") == 1


@pytest.mark.soak
def test_resumed_restore_extends_retention_before_rewrite(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate an older lakelog, which ran RESTORE regardless of the target's retention."""
    orders = create_topic(lake, **{"snapshot.retention.ms": 1})
    append_records(orders, a="1")
    early = orders.merge().version
    append_records(orders, a="2")
    orders.snapshot("kept", keep="90 days")

    def cut_off(*args: Any, **kwargs: Any) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(restore, "finish", cut_off)
        orders.restore(early)
    lake.spark.sql(f"RESTORE TABLE {orders.silver.sql()} TO VERSION AS OF {early}").collect()
    assert read_retentions(orders) == ["interval 1 seconds"] * 2
    append_records(orders, b="1")
    assert list_operations(orders)[-4:] == ["RESTORE", "SET TBLPROPERTIES", "WRITE", "MERGE"]
    assert read_retentions(orders) == [f"interval {91 * 86_400} seconds"] * 2
    orders.merge()
    assert (read_live(orders), read_live(orders, "kept"), orders.verify().problems) == (
        {"a": "1", "b": "1"},
        {"a": "2"},
        [],
    )


def test_past_retention_is_derived_from_history() -> None:
    def stated(days: int, names: tuple[str, ...] = silver.RETENTION_PROPERTIES) -> dict[str, str]:
        return {"properties": json.dumps(dict.fromkeys(names, f"interval {days * 86_400} seconds"))}

    reported: list[tuple[str, dict[str, str]]] = [
        ("CREATE TABLE AS SELECT", stated(1)),
        ("MERGE", {}),
        ("SET TBLPROPERTIES", stated(91)),
        ("SET TBLPROPERTIES", {"properties": '{"delta.enableTypeWidening":"true"}'}),
        ("RESTORE", {"version": "1"}),
        ("SET TBLPROPERTIES", stated(2)),
        ("UNSET TBLPROPERTIES", {"properties": json.dumps(list(silver.RETENTION_PROPERTIES))}),
        ("SET TBLPROPERTIES", stated(3)),
        ("SET TBLPROPERTIES", stated(4, silver.RETENTION_PROPERTIES[:1])),
        ("SET TBLPROPERTIES", stated(5)),
        ("SOMETHING NEW", {}),
        ("OPTIMIZE", {}),
    ]
    history = [
        Row(version=version, operation=operation, operationParameters=metadata)
        for version, (operation, metadata) in enumerate(reported)
    ][::-1]
    now = json.loads(stated(7)["properties"])
    days = [silver.find_retention_at(history, version, now) // DAY for version in range(len(reported))]
    assert days == [1, 1, 91, 91, 1, 2, 0, 3, 0, 5, 7, 7], "after an unknown operation, use the current properties"
    later = history[:-5]
    assert [silver.find_retention_at(later, version, now) // DAY for version in (4, 5, 11)] == [0, 2, 7], (
        "earlier history has expired"
    )
    restored = [Row(version=12, operation="RESTORE", operationParameters={"version": "4"}), *later]
    assert (
        silver.find_retention_at(
            [Row(version=13, operation="SET TBLPROPERTIES", operationParameters=stated(8)), *restored], 12, now
        )
        == 0
    )


@pytest.mark.parametrize("other", ["interval 90 days", "interval 1 hour"])
def test_extending_the_retention_never_shortens_one_that_was_set_by_hand(monkeypatch, other: str) -> None:
    first, second = silver.RETENTION_PROPERTIES
    stored = {first: "interval 90 days", second: other}
    monkeypatch.setattr(table_properties, "read", lambda *_: stored)
    monkeypatch.setattr(table_properties, "change", lambda _spark, _table, wanted: stored.update(wanted))

    changed = silver.sync_properties(Mock(), Mock(), TopicConfig({}), 30 * DAY, raising=True)

    assert changed == (other == "interval 1 hour")
    assert stored[first] == "interval 90 days"
    assert parse_delta_interval_ms(stored[second]) >= 30 * DAY
