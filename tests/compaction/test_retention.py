"""Segment retention and `delete_records`, including blockers and pending operations."""

from __future__ import annotations

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.compaction import truncate
from lakelog.errors import InvalidRequest, OffsetOutOfRange, Refused
from lakelog.log import state
from lakelog.metadata.tail import read_log_end
from lakelog.model.log_state import TRUNCATE, Intent
from lakelog.storage import table_properties
from tests.compaction.topics import read_latest
from tests.conftest import Clock
from tests.races.operations.snapshots import at_snapshot, named
from tests.races.operations.state import LATER, MERGED, WAITING, appended, holds, latest, wanted
from tests.recovery.crashes import SimulatedCrash
from tests.recovery.crashes import run as run_interrupted
from tests.tables import read_versions

DAY = 86_400_000


@pytest.mark.long
def test_retention_deletes_old_segments(lake: Lake, clock: Clock) -> None:
    topic = lake.create_topic("t", settings={"cleanup.policy": "delete", "retention.ms": str(DAY)})
    topic.append([{"key": None, "value": b"1"}, {"key": b"b", "value": b"1"}])
    topic.roll()
    clock.tick(2 * DAY)
    topic.append([{"key": b"c", "value": b"1"}])
    topic.merge()

    dry = topic.clean(dry_run=True)
    assert [(part.from_start, part.to_start) for part in dry.partitions] == [(0, 2)]
    status = topic.status()
    assert (status.partitions[0].log_start_offset, status.cleaning.past_retention_bytes) == (0, 3)
    assert status.cleaning.to_clean == "3 bytes past retention"
    cleaned = topic.clean()
    for result in (dry, cleaned):
        assert (result.records, result.past_retention, result.octets_before, result.octets_after) == (0, 2, 5, 2)
        assert [(part.base, part.end, part.past_retention) for part in result.partitions[0].segments] == [
            (0, 2, 2),
            (2, 3, 0),
        ]
    assert topic.status().cleaning.past_retention_bytes == 0
    verified = topic.verify()
    assert (verified.ok, verified.keys, verified.share) == (True, 0, 0.0), "no snapshot covers the removed records"
    assert "was not recomputed. Take a snapshot" in verified.unproved
    assert "could not be recomputed" in topic.repair().done[0]
    topic.snapshot("base")
    topic.append([{"key": b"d", "value": b"1"}])
    topic.merge()
    assert (topic.verify().keys, topic.verify().unproved) == (3, None), "verification starts from the snapshot"
    assert "no other snapshot holds" in topic.delete_snapshot("base", dry_run=True).warning

    assert [row["offset"] for row in topic.read().collect()] == [2, 3]
    assert topic.status().partitions[0].log_start_offset == 2
    assert set(read_latest(topic)) == {b"b", b"c", b"d"}, "the latest table stays"
    with pytest.raises(OffsetOutOfRange):
        topic.read(offset=0).collect()


@pytest.mark.long
@pytest.mark.required
def test_delete_records_validates_and_moves_log_start(lake: Lake) -> None:
    topic = lake.create_topic("t", settings={"cleanup.policy": "compact,delete"})
    topic.append([{"key": b"%d" % number, "value": b"1"} for number in range(5)])
    topic.merge()
    before = read_versions(lake.root, "t")
    with pytest.raises(OffsetOutOfRange):
        topic.delete_records(0, 6)
    with pytest.raises(OffsetOutOfRange):
        topic.delete_records(0, -2)
    with pytest.raises(InvalidRequest, match="no partition 1"):
        topic.delete_records(1, 0)
    with pytest.raises(InvalidRequest, match="max_bytes"):
        topic.clean(max_bytes=0)
    assert read_versions(lake.root, "t") == before

    planned = topic.delete_records(0, 3, dry_run=True)
    assert (planned.records, planned.from_offset, planned.to_offset, topic.start().offsets[0]) == (3, 0, 3, 0)
    assert (topic.delete_records(0, 3).records, topic.delete_records(0, 2).to_offset) == (3, 3)
    assert [row["offset"] for row in topic.read().collect()] == [3, 4]
    assert len(read_latest(topic)) == 5

    kept = topic.snapshot("monday", keep="90 days")
    topic.append([{"key": b"x", "value": b"1"}])
    with pytest.raises(Refused) as raised:
        topic.delete_records(0, -1)
    assert raised.value.name == "LOG_HELD", kept
    topic.configure({"cleanup.policy": "compact"})
    with pytest.raises(Refused) as policy:
        topic.delete_records(0, -1)
    assert policy.value.name == "POLICY_VIOLATION"


@pytest.mark.long
def test_groups_and_snapshots_block_retention(lake: Lake, clock: Clock) -> None:
    topic = lake.create_topic(
        "t", settings={"cleanup.policy": "compact,delete", "retention.ms": DAY, "min.cleanable.dirty.ratio": 1}
    )
    topic.append([{"key": b"a", "value": b"1"}])
    topic.merge()
    topic.commit("slow", topic.start())
    kept = topic.snapshot("kept", keep="90 days")
    topic.append([{"key": b"b", "value": b"1"}, {"key": b"c", "value": b"1"}])
    topic.roll()
    clock.tick(2 * DAY)
    topic.append([{"key": b"d", "value": b"1"}])
    topic.merge()
    reader = "the group slow is at offset 0 of partition 0"
    snapshot = f"the snapshot kept (epoch 0, end offsets 0: {kept.ends[0]}) needs the log from offset 1 of partition 0"

    for blocked in ([reader, snapshot], [snapshot]):
        planned, cleaned = topic.clean(dry_run=True), topic.clean()
        assert {**planned.to_dict(), "dry_run": False} == cleaned.to_dict()
        assert (cleaned.blocked, cleaned.partitions[0].blocked_by, cleaned.past_retention) == (
            sorted(blocked),
            blocked,
            0,
        )
        assert (cleaned.partitions[0].to_start, topic.read().count()) == (0, 4)
        topic.forget("slow")
    topic.delete_snapshot("kept")
    cleaned = topic.clean()
    assert (cleaned.blocked, cleaned.past_retention, cleaned.partitions[0].to_start) == ([], 3, 3)
    assert [row["offset"] for row in topic.read().collect()] == [3]

    # Every kind of read names the snapshot to load, with and without Spark.
    topic.snapshot("later", keep="9 days")
    native = Lake(lake.root, clock=clock).topic("t")
    message = (
        r"offset 0 is out of range: the log of partition 0 holds offsets \[3, 4\)\."
        r" Load the snapshot later \(epoch 0, end offsets 0: 4\)"
    )
    early = topic.start()
    early = type(early)({0: 0}, early.epoch, early.uuid)
    for read in (
        lambda: topic.read(since=early),
        lambda: topic.read(0, 0),
        lambda: topic.read(offset=0),
        lambda: native.read(0, 0),
        lambda: native.read(offset=0),
    ):
        with pytest.raises(OffsetOutOfRange, match=message) as raised:
            read()
        assert (raised.value.details["snapshot"], raised.value.details["start"], raised.value.details["end"]) == (
            "later",
            3,
            4,
        )
    for beyond in (lambda: topic.read(0, 5), lambda: native.read(0, 5)):
        with pytest.raises(OffsetOutOfRange, match=r"holds offsets \[3, 4\)\.$") as raised:
            beyond()
        assert "snapshot" not in raised.value.details


@pytest.mark.soak
def test_clean_finishes_pending_restore_first(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table_properties, "CREATE_TIMEOUT_SECONDS", 0)
    named(lake)
    topic = lake.topic("t")
    topic.configure({"cleanup.policy": "compact,delete", "retention.ms": DAY})
    run_interrupted(lake, "truncate", 3, monkeypatch)
    assert topic.status().intent is not None, "the restore is pending"
    clock.tick(3 * DAY)
    cleaned = lake.topic("t").clean()
    topic = lake.topic("t")
    assert (topic.status().intent, topic.status().epoch, latest(topic)) == (None, 1, wanted(MERGED))
    assert cleaned.past_retention == sum(map(len, MERGED.values())), (
        "the snapshot covers all records left by the restore"
    )
    assert topic.start().offsets == topic.ends() == {index: len(batch) for index, batch in MERGED.items()}
    aside = {(row["partition"], row["offset"]) for row in topic.quarantined().collect()}
    assert aside == {
        (index, len(MERGED[index]) + place) for index, batch in WAITING.items() for place in range(len(batch))
    }
    at_snapshot(topic)
    appended(topic, LATER)
    holds(topic, MERGED, LATER)


@pytest.mark.long
def test_next_write_finishes_interrupted_removal(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", settings={"cleanup.policy": "delete", "retention.ms": DAY})
    topic.append([{"key": b"%d" % number, "value": b"1"} for number in range(4)])
    topic.roll()
    clock.tick(2 * DAY)
    topic.append([{"key": b"d", "value": b"1"}])
    topic.merge()

    def gone(*args: object, **kwargs: object) -> int:
        raise SimulatedCrash

    for start in (2, 4):
        with monkeypatch.context() as patched, pytest.raises(SimulatedCrash):
            patched.setattr(truncate, "remove_below", gone)
            topic.delete_records(0, 2) if start == 2 else topic.clean()
        topic = lake.topic("t")
        assert topic.start().offsets == {0: start}
        topic.append([{"key": b"e", "value": b"1"}])
        assert (topic.status().intent, topic.verify().problems) == (None, [])


@pytest.mark.long
def test_dry_run_leaves_operation_pending(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", settings={"cleanup.policy": "compact,delete"})
    topic.append([{"key": "ann", "value": b"1"}, {"key": "bob", "value": b"1"}])
    topic.merge()
    end = read_log_end(get_context(topic).log, pin=True)
    assert state.change_state(
        get_context(topic).log, end, {0: end.tails[0].state.next("b", intent=Intent(TRUNCATE, "i"))}, "intent", now=0
    )
    before = read_versions(lake.root, "t")
    assert topic.delete_records(0, 1, dry_run=True).records == 1
    assert topic.erase("ann", dry_run=True).removed["log"] == 1
    intent = read_log_end(get_context(topic).log).intent
    assert (read_versions(lake.root, "t"), intent and intent.id) == (before, "i")
