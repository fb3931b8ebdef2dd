"""Truncate the log below a snapshot, unless a consumer group or another snapshot still needs it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Damaged, LogIncomplete, OffsetOutOfRange, Position, Refused
from tests.log.topics import append_records, collect_records, create_orders
from tests.snapshots.topics import DAY
from tests.tables import read_versions

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog import Lake, Topic
    from tests.conftest import Clock


def read_live(topic: Topic) -> set[tuple[int, str, str]]:
    return {(row["_partition"], row["key"], row["value"]) for row in topic.latest().collect()}


def list_segments(topic: Topic) -> set[tuple[int, int]]:
    """Return the (partition, segment) pairs that have rows in bronze."""
    rows = topic.spark.read.format("delta").load(str(topic.bronze)).filter("segment >= 0 AND partition >= 0")
    return {(row["partition"], row["segment"]) for row in rows.select("partition", "segment").distinct().collect()}


@pytest.mark.long
def test_truncate_to_snapshot(lake: Lake, spark: SparkSession) -> None:
    topic = create_orders(lake, **{"segment.bytes": 14})
    for number in range(3):
        append_records(topic, (0, f"a{number}", "12345678"), (0, "same", str(number)), (1, "b", str(number)))
    good = topic.snapshot("good")
    append_records(topic, (0, "c", "1"), (1, "b", None))
    before, position = read_live(topic), topic.position()
    assert list_segments(topic) >= {(0, 0), (0, 2), (0, 4)}

    dry = topic.truncate("good", dry_run=True)
    assert (dry.dry_run, dry.from_offsets, dry.to_offsets, dry.records, dry.blockers) == (
        True,
        {0: 0, 1: 0},
        {0: 6, 1: 3},
        9,
        [],
    )
    assert dry.octets > 0 and dry.segments >= 3
    assert topic.start().offsets == {0: 0, 1: 0}
    truncated = topic.truncate("good")
    assert (truncated.dry_run, truncated.records, truncated.to_offsets) == (False, 9, dict(good.ends))

    assert topic.start().offsets == {0: 6, 1: 3} and topic.ends() == {0: 7, 1: 4}
    assert collect_records(topic.read()) == [(0, 6, "c", "1"), (1, 3, "b", None)]
    assert list_segments(topic) == {(0, 6), (1, max(segment for index, segment in list_segments(topic) if index == 1))}
    operations = [row["operation"] for row in spark.sql(f"DESCRIBE HISTORY {topic.bronze.sql()} LIMIT 5").collect()]
    assert "WRITE" in operations, "entire segments are dropped with an empty overwrite"
    assert before <= read_live(topic) | {(1, "b", "2")}
    verified = topic.verify()
    assert (verified.problems, verified.keys) == ([], 6) and verified.base is not None and "good" in verified.base
    with pytest.raises(OffsetOutOfRange):
        topic.read(0, 5)
    with pytest.raises(OffsetOutOfRange, match="good"):
        topic.read(since=Position({0: 5, 1: 3}, 0))
    with pytest.raises(LogIncomplete):
        topic.merge(rebuild=True)
    assert [row[2] for row in collect_records(topic.read(since=Position(dict(good.ends), 0)).records)] == ["c", "b"]
    append_records(topic, (0, "d", "1"), expected_offset=7)
    assert topic.merge().records == 1
    assert collect_records(topic.read(since=position).records) == [(0, 7, "d", "1")]
    assert topic.verify().problems == []
    again = read_versions(lake.root, topic.name)
    assert topic.truncate("good").records == 0
    assert read_versions(lake.root, topic.name) == again, "truncation is idempotent"
    status = topic.status()
    assert (status.records, [part.log_start_offset for part in status.partitions], status.intent) == (3, [6, 3], None)


@pytest.mark.long
def test_truncate_rejects_snapshot_of_another_rule(lake: Lake) -> None:
    """The snapshot may lack records that would win under the current rule."""
    topic = create_orders(lake, 1)
    append_records(topic, (0, "a", "1"))
    topic.snapshot("s")
    topic.configure({"compaction.strategy": "timestamp"})
    topic.merge(rebuild=True)
    append_records(topic, (0, "b", "1"))
    before = read_versions(lake.root, topic.name)
    for dry_run in (True, False):
        with pytest.raises(Refused, match="rule offset, but the topic now uses timestamp") as raised:
            topic.truncate("s", dry_run=dry_run)
        assert raised.value.name == "RULE_CHANGED"
    assert read_versions(lake.root, topic.name) == before
    topic.delete_snapshot("s")
    topic.snapshot("t")
    assert topic.truncate("t").to_offsets == {0: 2}


@pytest.mark.long
def test_emptied_log_keeps_its_end_offset(lake: Lake) -> None:
    topic = create_orders(lake, 1)
    append_records(topic, (0, "a", "1"), (0, "b", "1"))
    topic.snapshot("all")
    assert topic.truncate("all").to_offsets == {0: 2}

    fresh = lake.topic("orders")
    assert (fresh.ends(), fresh.start().offsets, fresh.read().collect()) == ({0: 2}, {0: 2}, [])
    append_records(fresh, (0, "c", "1"), expected_offset=2)
    assert fresh.merge().records == 1
    assert read_live(fresh) == {(0, "a", "1"), (0, "b", "1"), (0, "c", "1")}
    assert fresh.verify().problems == []
    begin = fresh.bootstrap()
    assert begin.position.offsets == {0: 3} and fresh.validate(begin.position).answer == "VALID"


@pytest.mark.long
@pytest.mark.required
def test_consumer_group_blocks_truncation(lake: Lake, clock: Clock) -> None:
    topic = create_orders(lake, 1, **{"offsets.retention.ms": 1000})
    append_records(topic, (0, "a", "1"), (0, "b", "1"))
    topic.commit("slow", Position({0: 1}, 0))
    topic.commit("fast", topic.position())
    topic.snapshot("s")
    before = read_versions(lake.root, topic.name)

    planned = topic.truncate("s", dry_run=True)
    assert planned.blockers == ["the group slow is at offset 1 of partition 0"]
    with pytest.raises(Refused) as raised:
        topic.truncate("s")
    assert raised.value.name == "LOG_HELD" and "the group slow" in str(raised.value)
    assert str(raised.value) == f"{topic.name}: {planned.refusal}"
    assert raised.value.effect == "Nothing was changed."
    assert raised.value.fix.startswith("Wait for the groups")
    assert read_versions(lake.root, topic.name) == before

    assert [(group.group, group.records, group.offsets, group.expired) for group in topic.lag().groups] == [
        ("slow", 1, {0: 1}, False),
        ("fast", 0, {0: 0}, False),
    ]
    clock.tick(1000)
    assert [group.expired for group in topic.lag().groups] == [True, True]
    topic.commit("slow", Position({0: 1}, 0))
    assert topic.truncate("s", dry_run=True).blockers, "a new commit blocks again"
    assert topic.forget("slow") and not topic.forget("slow")
    assert topic.truncate("s").records == 2
    assert topic.committed("slow") is None and topic.committed("fast") == topic.position()
    with pytest.raises(OffsetOutOfRange):
        topic.commit("late", Position({0: 0}, 0))
    assert [group.group for group in topic.lag().groups] == ["fast"]
    assert topic.lag().cleaning is None and topic.lag(cleaning=True).cleaning == topic.status().cleaning


@pytest.mark.long
def test_named_snapshot_blocks_truncation_until_expiry(lake: Lake, clock: Clock) -> None:
    topic = create_orders(lake, 1)
    append_records(topic, (0, "a", "1"))
    topic.snapshot("old", keep="1 day")
    append_records(topic, (0, "b", "1"))
    topic.snapshot("new", keep="90 days")
    before = read_versions(lake.root, topic.name)

    planned = topic.truncate("new", dry_run=True)
    assert planned.blockers == [
        "the snapshot old (epoch 0, end offsets 0: 1) needs the log from offset 1 of partition 0"
    ]
    assert (planned.records, planned.to_offsets) == (2, {0: 2})
    with pytest.raises(Refused, match="the snapshot old ") as raised:
        topic.truncate("new")
    assert (raised.value.name, str(raised.value)) == ("LOG_HELD", f"{topic.name}: {planned.refusal}")
    assert read_versions(lake.root, topic.name) == before
    clock.tick(DAY - 1)
    assert topic.truncate("new", dry_run=True).blockers == planned.blockers
    clock.tick(1)
    assert [snapshot.name for snapshot in topic.snapshots()] == ["old", "new"], "expired but not yet deleted"
    assert (topic.truncate("new", dry_run=True).blockers, topic.truncate("new").records) == ([], 2)
    assert topic.start().offsets == {0: 2}


@pytest.mark.soak
def test_uncovered_log_is_not_truncated_further(lake: Lake) -> None:
    """Truncation is allowed again under the delete policy, or after a new snapshot."""
    topic = create_orders(lake, 1)
    for name in ("low", "high"):
        append_records(topic, (0, name, "1"))
        topic.snapshot(name, keep="0 days")
    topic.truncate("high")
    assert topic.delete_snapshot("high").warning is not None
    append_records(topic, (0, "c", "1"))
    before = read_versions(lake.root, topic.name)
    for dry_run in (True, False):
        with pytest.raises(
            Damaged,
            match=r"partition 0 starts at offset 2 \(.* from offset 0, were deleted\), and no snapshot holds them",
        ) as damaged:
            topic.truncate("low", dry_run=dry_run)
        assert damaged.value.details == {"expected": 0, "actual": 2}
    assert read_versions(lake.root, topic.name) == before
    gone = (
        "the log of partition 0 starts at offset 2 (earlier records, from offset 0, were deleted), and no snapshot"
        " covers the missing records, so the latest table cannot be verified. If you trust it, take a snapshot so that"
        " later merges can be verified"
    )
    verified = topic.verify()
    assert (verified.problems, verified.keys, verified.unproved) == ([gone], 0, None)

    topic.configure({"cleanup.policy": "compact,delete"})
    verified = topic.verify()
    assert (
        (verified.problems, verified.keys) == ([], 0)
        and verified.unproved is not None
        and "starts at offset 2" in verified.unproved
    )
    assert topic.truncate("low").records == 0, "there are no records below that snapshot"
    topic.configure({"cleanup.policy": None})
    topic.snapshot("healed")
    verified = topic.verify()
    assert (verified.problems, verified.keys, verified.unproved) == ([], 3, None) and "healed" in str(verified.base)
    assert topic.truncate("low").records == 0
    assert topic.truncate("healed").records == 1
    assert read_live(topic) == {(0, "low", "1"), (0, "high", "1"), (0, "c", "1")}


@pytest.mark.long
def test_groups_are_isolated_by_topic(lake: Lake) -> None:
    first_topic, second_topic = create_orders(lake, 1), lake.create_topic("payments", key="STRING", value="STRING")
    append_records(first_topic, (0, "a", "1"))
    first_topic.commit("g", first_topic.position())
    second_topic.commit("g", second_topic.position())
    second_topic.commit("h", second_topic.position())

    assert (first_topic.committed("g"), second_topic.committed("g")) == (
        first_topic.position(),
        second_topic.position(),
    )
    assert [group.group for group in second_topic.lag().groups] == ["g", "h"]
    assert Path(lake.root, "_lakelog", "positions", "_delta_log").is_dir()
    lake.delete_topic("payments")
    again = lake.create_topic("payments", key="STRING", value="STRING")
    assert (again.committed("g"), again.lag().groups) == (None, []), "a recreated topic inherits no groups"
    again.commit("g", again.position())
    assert again.committed("g") == again.position()


@pytest.mark.long
def test_verify_reports_differing_keys(lake: Lake, spark: SparkSession) -> None:
    topic = create_orders(lake, 1)
    append_records(topic, *[(0, f"k{number}", "1") for number in range(40)])
    topic.merge()
    assert topic.verify(sample=0.25).problems == [] and 0 < topic.verify(sample=0.25).keys < 40
    silver = topic.silver.sql()
    spark.sql(f"UPDATE {silver} SET value = 'x' WHERE key = 'k7'")
    spark.sql(f"DELETE FROM {silver} WHERE key = 'k8'")

    verified = topic.verify()
    assert verified.problems == [
        "1 key missing from the latest table",
        "1 key whose content differs between the latest table and the log",
    ]
    named: list[dict[str, Any]] = sorted(verified.differences, key=lambda one: one["key"])
    assert named == [
        {"partition": 0, "key": "k7", "difference": "changed", "expected": 7, "found": 7},
        {"partition": 0, "key": "k8", "difference": "missing", "expected": 8, "found": None},
    ]
    assert verified.to_json()
