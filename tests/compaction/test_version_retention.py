"""Retention of the versions of deleted keys."""

from __future__ import annotations

import json
from typing import Any

import pytest

from lakelog import Lake, OffsetOutOfRange
from lakelog.compaction.tombstones import TombstoneUpdate
from lakelog.latest.silver import REMEMBERED
from lakelog.storage import tables
from tests.compaction.topics import NEVER_IDLE
from tests.conftest import Clock

DAY = 86_400_000


def test_delete_holds_after_its_tombstone_has_expired(lake: Lake, clock: Clock) -> None:
    """Neither a late record brings the key back, nor a consumer that starts from before the delete."""
    config = {"compaction.strategy": "timestamp", "delete.retention.ms": 0, "min.cleanable.dirty.ratio": 0}
    topic = lake.create_topic("t", key="STRING", value="INT", settings=config)
    topic.append([{"key": key, "value": 1, "timestamp": 1} for key in ("ann", "bob")])
    before_delete = topic.merge().version
    topic.append([{"key": "ann", "tombstone": True, "timestamp": 3}])
    topic.roll()
    topic.clean()
    clock.tick(1)
    assert topic.clean().expired == 1

    with pytest.raises(OffsetOutOfRange, match="no longer contains all later changes"):
        topic.bootstrap(before_delete)
    topic.append([{"key": "ann", "value": 2, "timestamp": 2}])
    topic.merge()
    assert [row["key"] for row in topic.latest().collect()] == ["bob"]


@pytest.mark.soak
def test_concurrent_merge_of_late_record_keeps_version(
    lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The merge changes only silver's control rows, after the clean has read them and before it commits."""
    config = {"compaction.strategy": "timestamp", "delete.retention.ms": 0, "tombstone.version.retention.ms": DAY}
    topic = lake.create_topic("t", key="STRING", value="INT", settings=config)
    topic.append([{"key": "ann", "tombstone": True, "timestamp": 3}, {"key": "bob", "value": 1, "timestamp": 1}])
    topic.roll()
    for _ in range(2):
        topic.clean(force=True)
        clock.tick(2 * DAY)
    other, write = lake.topic("t"), TombstoneUpdate.write

    def beside(asked: TombstoneUpdate, log: Any) -> Any:
        monkeypatch.setattr(TombstoneUpdate, "write", write)
        other.append([{"key": "ann", "value": 2, "timestamp": 2}])
        assert other.merge().late_after_delete == 1
        return write(asked, log)

    monkeypatch.setattr(TombstoneUpdate, "write", beside)
    assert topic.clean(dry_run=True, force=True).forgotten == 1
    assert topic.clean(force=True).forgotten == 0
    assert topic.verify().problems == [] and {row["key"] for row in topic.latest().collect()} == {"bob"}
    topic.roll()
    assert topic.clean(force=True).forgotten == 1
    assert topic.verify().problems == [] and {row["key"] for row in topic.latest().collect()} == {"bob"}


@pytest.mark.long
@pytest.mark.required
def test_version_is_kept_while_log_has_late_record(lake: Lake, clock: Clock) -> None:
    """Otherwise a rebuild would bring the key back. The version is dropped once the late record is cleaned."""
    config = {"compaction.strategy": "timestamp", "delete.retention.ms": 0, "tombstone.version.retention.ms": DAY}
    config |= NEVER_IDLE
    topic = lake.create_topic("t", key="STRING", value="INT", settings=config)
    topic.append(
        [
            {"key": "ann", "value": 1, "timestamp": 1},
            {"key": "ann", "tombstone": True, "timestamp": 3},
            {"key": "bob", "value": 1, "timestamp": 1},
        ]
    )
    topic.append([{"key": "eve", "value": 1, "timestamp": 1}, {"key": "eve", "tombstone": True, "timestamp": 3}])
    topic.roll()
    topic.clean(force=True)
    clock.tick(1)
    topic.append([{"key": "ann", "value": 2, "timestamp": 2}])
    assert topic.merge().late == 1
    assert topic.clean(force=True).expired == 2
    for _ in range(2):
        clock.tick(2 * DAY)
        planned, cleaned = topic.clean(dry_run=True, force=True), topic.clean(force=True)
        assert planned.forgotten == cleaned.forgotten
        assert topic.verify().problems == [], "the late record of ann is in the active segment"
    (explained,) = topic.explain("ann").partitions
    assert [(record.offset, record.reason) for record in explained.records if record.in_log] == [(5, "older-version")]
    topic.roll()
    cleaned = topic.clean(force=True)
    assert (cleaned.records, cleaned.forgotten) == (1, 1)
    assert topic.repair().problems == [] and topic.verify().problems == []
    assert {row["key"] for row in topic.latest().collect()} == {"bob"}


@pytest.mark.long
def test_expired_tombstone_keeps_only_its_version(lake: Lake, clock: Clock) -> None:
    """Under every versioned rule, a delete's value and headers are kept only until its tombstone expires."""
    rules = {
        "timestamp": {},
        "header": {"compaction.strategy.header": "seq"},
        "column": {"compaction.strategy.column": "n"},
    }
    topics_by_rule = {}
    for name, rule_config in rules.items():
        config = {"compaction.strategy": name, **rule_config, "delete.retention.ms": 0, "min.cleanable.dirty.ratio": 0}
        topics_by_rule[name] = lake.create_topic(name, key="STRING", value="n INT, why STRING", settings=config)
        carried = {"value": {"n": 7, "why": "left"}, "headers": [["seq", {"hex": f"{7:016x}"}], ["by", "ann"]]}
        topics_by_rule[name].append([{"key": "ann", "tombstone": True, "timestamp": 7, **carried}])
        topics_by_rule[name].roll()
        topics_by_rule[name].clean()
    (row,) = tables.read(lake.spark, topics_by_rule["column"].silver).filter("bucket >= 0").collect()
    carries = ([header["key"] for header in row["headers"]], row["value"].asDict())
    assert carries == (["seq", "by"], {"n": 7, "why": "left"}), "the tombstone has its headers and value"
    clock.tick(1)
    for name, topic in topics_by_rule.items():
        assert topic.clean().expired == 1
        (row,) = tables.read(lake.spark, topic.silver).filter("bucket >= 0").collect()
        version = row["version"].timestamp() * 1000 if name == "timestamp" else row["version"]
        assert (row["key"], row["value"], row["headers"], row["tombstone"]) == ("ann", None, None, True), name
        assert (round(version), json.loads(row["control"])) == (7, json.loads(REMEMBERED)), name
        assert (topic.deleted().count(), topic.read().count(), topic.verify().problems) == (0, 0, []), name


@pytest.mark.long
def test_deleted_view_excludes_retained_versions(lake: Lake, clock: Clock) -> None:
    """An upgrade also replaces an older catalog view that shows them."""
    schema = f"spark_catalog.{lake.root.split('/')[-2]}"
    lake.spark.sql(f"CREATE SCHEMA {schema}")
    own_lake = Lake(lake.spark, schema, clock=clock)
    config = {"compaction.strategy": "timestamp", "delete.retention.ms": 0}
    topic = own_lake.create_topic("t", key="STRING", value="INT", settings=config)
    topic.append([{"key": "ann", "tombstone": True, "timestamp": 3}, {"key": "bob", "value": 1, "timestamp": 1}])
    topic.roll()
    topic.clean(force=True)
    assert [row["key"] for row in own_lake.sql("SELECT key FROM t_deleted").collect()] == ["ann"]
    clock.tick(1)
    topic.clean(force=True)
    assert [topic.rows().count(), topic.deleted().count()] == [1, 0]
    assert own_lake.sql("SELECT key FROM t_deleted").collect() == []
    assert lake.spark.sql(f"SELECT key FROM {schema}.t_deleted").collect() == []

    lake.spark.sql(
        f"CREATE OR REPLACE VIEW {schema}.t_deleted AS"
        f" SELECT key FROM {topic.silver.sql()} WHERE bucket > -1 AND tombstone"
    )
    own_lake.upgrade()
    assert lake.spark.sql(f"SELECT key FROM {schema}.t_deleted").collect() == []
    assert own_lake.upgrade().done == []


@pytest.mark.soak
def test_zero_retention_keeps_version_for_late_record(lake: Lake, clock: Clock) -> None:
    """Even with ``tombstone.version.retention.ms=0``, a late record in the log must not bring the key back."""
    config = {"compaction.strategy": "timestamp", "delete.retention.ms": 0, "tombstone.version.retention.ms": 0}
    config |= NEVER_IDLE
    topic = lake.create_topic("t", key="STRING", value="INT", settings=config)
    topic.append([{"key": "ann", "value": 1, "timestamp": 1}, {"key": "ann", "tombstone": True, "timestamp": 3}])
    topic.roll()
    topic.clean(force=True)
    clock.tick(1)
    topic.append([{"key": "ann", "value": 2, "timestamp": 2}])
    assert topic.merge().late == 1
    for _ in range(2):
        topic.clean(force=True)
        assert topic.verify().problems == [] and topic.latest().count() == 0
        clock.tick(1)
    topic.roll()
    cleaned = topic.clean(force=True)
    assert (cleaned.records, cleaned.forgotten) == (1, 1)
    topic.append([{"key": "ann", "value": 2, "timestamp": 2}])
    assert (topic.merge().late_after_delete, topic.latest().count(), topic.verify().problems) == (0, 1, [])
