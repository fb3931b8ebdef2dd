"""Restore with a truncated or a replayed log, and its errors."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Lake, Position
from lakelog.api.binding.access import get_context
from lakelog.errors import Conflict, Damaged, FencedEpoch, InvalidRequest, LogIncomplete, NotFound, Refused
from lakelog.recovery.restore import restore
from lakelog.storage import table_properties
from tests.snapshots.topics import DAY, append_records, create_topic, read_live
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Topic


def read_quarantine(topic: Topic) -> list[tuple[Any, ...]]:
    """List the quarantine as (partition, offset, epoch, key, value, tombstone, reason)."""
    rows = topic.quarantined().orderBy("epoch", "partition", "offset").collect()
    return [
        tuple(row[name] for name in ("partition", "offset", "epoch", "key", "value", "tombstone", "reason"))
        for row in rows
    ]


def test_restore_truncates_log_and_quarantines_records(lake: Lake) -> None:
    orders = create_topic(lake)
    orders.append(
        [{"key": "a", "value": "1", "partition": 0}, {"key": "b", "value": "1", "partition": 1}], token="first"
    )
    good = orders.snapshot("good", keep="90 days")
    orders.append(
        [{"key": "a", "value": "2", "partition": 0}, {"key": "b", "value": None, "partition": 1}], token="second"
    )
    orders.snapshot()
    orders.append([{"key": "c", "value": "1", "partition": 1}])
    silver = orders.status().silver_version
    before = read_versions(lake.root, "t")
    orders.commit("ahead", orders.position())
    orders.commit("behind", Position({0: 1, 1: 0}, 0, orders.uuid))
    planned = orders.restore("good", dry_run=True)
    assert planned.readers == ["ahead"]
    assert (planned.records, planned.added, planned.changed, planned.removed) == (3, 1, 1, 0)
    assert (planned.leaving, planned.later, planned.epoch, planned.anew) == ({0: (1, 2), 1: (1, 3)}, ["0@2,2"], 1, [])
    assert read_versions(lake.root, "t") == before

    restored = orders.restore("good")
    assert (restored.to, restored.id, restored.epoch, restored.ends) == ("good", good.id, 1, {0: 1, 1: 1})
    assert read_live(orders) == read_live(orders, "good") == {"a": "1", "b": "1"}
    assert (orders.ends(), orders.status().epoch, orders.status().unmerged_records) == ({0: 1, 1: 1}, 1, 0)
    assert read_quarantine(orders) == [
        (0, 1, 0, "a", "2", False, "RESTORED"),
        (1, 1, 0, "b", None, True, "RESTORED"),
        (1, 2, 0, "c", "1", False, "RESTORED"),
    ]
    assert orders.verify().problems == []
    assert read_live(orders, silver) == {"a": "2"}, "other versions stay readable"
    assert [snapshot.id for snapshot in orders.snapshots()] == ["0@1,1", "0@2,2"]
    stored = table_properties.read(lake.spark, orders.silver) or {}
    assert stored["delta.deletedFileRetentionDuration"] == f"interval {91 * DAY // 1000} seconds", (
        "the retention is reapplied after RESTORE"
    )

    with pytest.raises(FencedEpoch):
        orders.append([{"key": "x", "value": "1"}], epoch=0)
    # Only the tokens of records that are still in the log are deduplicated.
    assert orders.append(
        [{"key": "a", "value": "1", "partition": 0}, {"key": "b", "value": "1", "partition": 1}], token="first"
    ).repeated
    again = orders.append(
        [{"key": "a", "value": "2", "partition": 0}, {"key": "b", "value": None, "partition": 1}], token="second"
    )
    assert (again.repeated, again.offsets) == (False, {0: (1, 2), 1: (1, 2)})
    assert orders.merge(max_records=1).records in (1, 2)
    orders.merge()
    assert read_live(orders) == {"a": "2"}
    assert {(row["offset"], row["epoch"]) for row in orders.read(partition=0).collect()} == {(0, 0), (1, 1)}
    assert orders.snapshot().id == "1@2,2"
    assert orders.verify().problems == []

    # Truncated records can be requeued, in order and only once.
    assert orders.requeue(partition=1, first=2, dry_run=True).records == 1
    assert (orders.requeue(partition=1, first=2).offsets, len(read_quarantine(orders))) == ({1: (2, 3)}, 2)
    assert orders.requeue(partition=1, first=2).records == 0
    orders.merge()
    assert read_live(orders) == {"a": "2", "c": "1"}


@pytest.mark.long
def test_bootstrap_after_restoring_back_and_forward(lake: Lake) -> None:
    """The first restore truncates the second snapshot's records. A consumer that read in between must reload."""
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("first")
    append_records(orders, b="1")
    second = orders.snapshot("second")
    orders.restore("first")
    append_records(orders, c="1")
    between = orders.position()
    restored = orders.restore("second")
    assert (restored.returning, restored.epoch, read_live(orders)) == ({0: (1, 2)}, 2, {"a": "1", "b": "1"})
    assert orders.validate(between).answer == "SNAPSHOT"
    append_records(orders, d="1")
    begun = orders.bootstrap()
    followed = {row["key"]: row["value"] for row in begun.rows.filter("NOT tombstone").collect()}
    tail = orders.read(since=begun.position)
    assert followed | {row["key"]: row["value"] for row in tail.records.collect()} == {"a": "1", "b": "1", "d": "1"}
    orders.merge()
    assert (read_live(orders), orders.verify().problems, second.id) == ({"a": "1", "b": "1", "d": "1"}, [], "0@2,0")


@pytest.mark.long
def test_keep_rewinds_silver_and_merge_replays(lake: Lake) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1", b="1")
    orders.snapshot("s")
    append_records(orders, a=None, b="2")
    orders.merge()
    append_records(orders, c="1")
    planned = orders.restore("s", log="keep", dry_run=True)
    restored = orders.restore("s", log="keep")
    assert (planned.replay, planned.replay_records) == (restored.replay, restored.replay_records) == ({0: (2, 5)}, 3)
    assert (restored.epoch, restored.leaving, read_live(orders)) == (0, {}, {"a": "1", "b": "1"})
    assert (orders.status().unmerged_records, orders.status().epoch) == (3, 0)
    assert orders.merge().records == 3
    assert (read_live(orders), orders.verify().problems) == ({"b": "2", "c": "1"}, [])
    # If an earlier restore truncated the target's records, they return to the log.
    late = orders.snapshot("late")
    orders.restore("s")
    append_records(orders, d="1")
    orders.merge()
    with pytest.raises(LogIncomplete, match="diverges from the snapshot at offset 2 because"):
        orders.restore(late, log="keep")
    back = orders.restore("late")
    assert (back.replay, back.replay_records) == ({}, 0)
    assert (back.anew, back.ends, back.epoch) == ([], {0: 5, 1: 0}, 2)
    assert (read_live(orders), [part.log_start_offset for part in orders.status().partitions]) == (
        {"b": "2", "c": "1"},
        [0, 0],
    )
    append_records(orders, e="1")
    orders.merge()
    assert read_live(orders) == {"b": "2", "c": "1", "e": "1"}
    assert orders.ends() == {0: 6, 1: 0}


@pytest.mark.long
def test_invalid_restore_writes_nothing(lake: Lake) -> None:
    orders = create_topic(lake, **{"compaction.strategy": "timestamp"})
    append_records(orders, a="1")
    orders.snapshot("s")
    append_records(orders, a="2")
    orders.merge()
    orders.configure({"compaction.strategy": "offset"})
    before = read_versions(lake.root, "t")
    with pytest.raises(
        Refused, match=r"built with the ordering rule timestamp, but the topic now uses offset\. .* configure the topic"
    ) as changed:
        orders.restore("s")
    assert changed.value.name == "RULE_CHANGED"
    for to in ("nosuch", 77, "2001-01-01"):
        with pytest.raises(NotFound) as missing:
            orders.restore(to)
        assert missing.value.name == "SNAPSHOT_NOT_FOUND"
    for wrong in ({"to": "s", "log": "cut"}, {"to": None}, {"to": "now"}):
        with pytest.raises(InvalidRequest):
            orders.restore(**wrong)
    assert read_versions(lake.root, "t") == before
    orders.configure({"compaction.strategy": "timestamp"})
    orders.restore("s")
    assert read_live(orders) == {"a": "1"}


@pytest.mark.long
def test_types_and_settings_are_not_rewound(lake: Lake) -> None:
    orders = lake.create_topic("t", key="STRING", value="n INT", partitions=1)
    orders.append([{"key": "a", "value": {"n": 1}}])
    orders.snapshot("narrow")
    orders.configure({"segment.ms": 5000}, value="n BIGINT, m STRING")
    orders.append([{"key": "a", "value": {"n": 2**40, "m": "x"}}])
    orders.merge()
    orders.restore("narrow")
    assert orders.describe().value == "struct<n:bigint,m:string>"
    assert [tuple(row)[:3] for row in orders.latest().collect()] == [("a", 1, None)]
    assert [(row["value"]["n"], row["value"]["m"]) for row in orders.quarantined().collect()] == [(2**40, "x")]
    assert orders.config.number("segment.ms") == 5000
    assert (orders.requeue().records, orders.merge().updated) == (1, 1)
    assert [tuple(row)[:3] for row in orders.latest().collect()] == [("a", 2**40, "x")]


@pytest.mark.long
def test_restore_recovers_from_manual_bronze_restore(lake: Lake) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("s")
    append_records(orders, a="2")
    orders.merge()
    bronze = read_versions(lake.root, "t")["bronze"]
    append_records(orders, a="3")
    lake.spark.sql(f"RESTORE TABLE {orders.bronze.sql()} TO VERSION AS OF {bronze - 1}")
    for call in (
        lambda: append_records(orders, b="1"),
        lambda: orders.restore("s", log="keep"),
        lambda: orders.snapshot(),
    ):
        with pytest.raises(Damaged):
            call()
    assert orders.restore("s", dry_run=True).epoch == 1
    restored = orders.restore("s")
    assert (restored.epoch, read_live(orders), orders.ends()) == (1, {"a": "1"}, {0: 1, 1: 0})
    append_records(orders, b="1")
    orders.merge()
    assert (read_live(orders), orders.verify().problems) == ({"a": "1", "b": "1"}, [])


def test_next_write_finishes_restore_and_fences_stale_merge(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("s")
    append_records(orders, a="2")

    def cut_off(*args: Any, **kwargs: Any) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, contextlib.suppress(KeyboardInterrupt):
        patch.setattr(restore, "finish", cut_off)
        orders.restore("s")
    other = Lake(lake.spark, lake.root, clock=lake.clock).topic("t")
    assert other.status().intent == "restore"
    with pytest.raises(Conflict, match="the operation restore is in progress or was interrupted"):
        other.restore("s", dry_run=True)
    # Simulate a stale merge. Silver is already at the snapshot, so only the fence can stop it.
    from lakelog.latest import upsert
    from lakelog.metadata.progress import LogPosition, read_progress

    known = read_progress(get_context(orders).log)
    version = read_versions(lake.root, "t")["bronze"] - 1
    append_records(other, b="1")
    late = upsert.prepare_upsert(
        get_context(orders).log,
        known,
        {0: LogPosition(2, 0, "x"), 1: LogPosition(0, 0, None)},
        bronze_version=version,
        now=0,
    ).commit()
    assert late is None, "the control rows changed after the merge read them"
    other.merge()
    assert (read_live(other), other.status().epoch, other.ends()) == ({"a": "1", "b": "1"}, 1, {0: 2, 1: 0})
    assert [row[:5] for row in read_quarantine(other)] == [(0, 1, 0, "a", "2")]
    assert other.verify().problems == []


@pytest.mark.long
def test_lake_restore_covers_topics_with_snapshot(lake: Lake) -> None:
    """Topics that are already restored are skipped, so an interrupted call can be repeated."""
    orders, other = create_topic(lake), lake.create_topic("u", key="STRING", value="STRING")
    lake.create_topic("v", key="STRING", value="STRING")
    append_records(orders, a="1")
    append_records(other, a="1")
    for handle in (orders, other):
        handle.snapshot("friday")
        append_records(handle, a="2")
        handle.merge()
    orders.restore("friday")
    restored = lake.restore("friday")
    assert [(result.topic, result.repeated, result.epoch) for result in restored] == [("t", True, 1), ("u", False, 1)]
    assert (read_live(orders), read_live(other)) == ({"a": "1"}, {"a": "1"})
    with pytest.raises(NotFound) as missing:
        lake.restore("monday")
    assert missing.value.name == "SNAPSHOT_NOT_FOUND"


@pytest.mark.long
def test_snapshot_and_restore_read_no_data_rows(lake: Lake) -> None:
    """Both succeed with corrupt data files, so their cost cannot depend on the number of keys."""
    orders = create_topic(lake)
    append_records(orders, a="1", b="1")
    orders.merge()
    append_records(orders, c="1")
    version = orders.merge().version
    append_records(orders, d="1")
    orders.merge()
    files = {path: path.read_bytes() for path in Path(orders.silver.path or "").glob("bucket=0/*.parquet")}
    for path in files:
        path.write_bytes(b"nothing to be read" * 100)
    early = orders.snapshot("early", at=version)
    orders.snapshot("late")
    assert [snapshot.name for snapshot in orders.snapshots()] == ["early", "late"]
    assert orders.describe_snapshot("early").id == early.id
    orders.restore("early")
    for path, content in files.items():
        path.write_bytes(content)
    assert read_live(orders) == {"a": "1", "b": "1", "c": "1"}
    assert orders.verify().problems == []


@pytest.mark.long
def test_restore_to_a_version_from_before_a_clean_can_be_verified(lake: Lake) -> None:
    """The clean removed a record of that version, so the log restarts, and a snapshot has to take its place."""
    orders = lake.create_topic("t", key="STRING", value="STRING")
    append_records(orders, a="1")
    version = orders.merge().version
    append_records(orders, a="2")
    orders.roll()
    orders.clean(force=True)
    assert orders.restore(version).anew == [0]
    verified = orders.verify()
    assert (read_live(orders), verified.problems, verified.keys) == ({"a": "1"}, [], 1)
