"""Erasure in a catalog schema, where snapshot copies are found by table name even if unregistered."""

from __future__ import annotations

import pytest

from lakelog import Lake, Topic
from lakelog.api.binding.access import get_context
from lakelog.maintenance import maintain
from lakelog.metadata import snapshot_registry
from tests.compaction.topics import DAY, append, read_people
from tests.conftest import Clock


@pytest.fixture
def mine(lake: Lake, clock: Clock) -> Lake:
    """Create a lake in a new catalog schema."""
    name = lake.root.split("/")[-2]
    lake.spark.sql(f"CREATE SCHEMA {name}")
    return Lake(lake.spark, f"spark_catalog.{name}", clock=clock)


def create_with_old_snapshot(lake: Lake) -> Topic:
    """Create a topic with a snapshot that has outlived silver's retention but is not copied yet."""
    topic = lake.create_topic("people", key="STRING", value="mail STRING", settings={"snapshot.retention.ms": 1})
    append(topic, ann="a1", bob="b1")
    topic.snapshot("s", keep="90 days")
    append(topic, ann="a2")
    topic.merge()
    return topic


def read_copy_keys(topic: Topic) -> dict[str, set[str]]:
    """Return the keys of each snapshot copy in the catalog."""
    listed = [row["tableName"] for row in topic.spark.sql(f"SHOW TABLES IN {topic.root}").collect()]
    names = [name for name in listed if name.startswith("people_snapshot_") and name.count("_") == 2]
    return {
        name: {row["key"] for row in topic.spark.table(f"{topic.root}.{name}").collect()} - {None} for name in names
    }


@pytest.mark.soak
def test_unregistered_copy_is_reported_and_dropped(mine: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    """An unrelated table and another topic's view with matching names are left alone."""
    topic, others = create_with_old_snapshot(mine), ("people_snapshot_ffffffffffff", "people_snapshot_eeeeeeeeeeee")
    mine.spark.sql(f"CREATE TABLE {mine.root}.{others[0]} USING delta AS SELECT 'x' AS key")
    mine.create_topic(others[1], key="STRING", value="STRING")
    with monkeypatch.context() as patch:
        patch.setattr(snapshot_registry, "register_copy", lambda *args: False)
        assert maintain.promote(get_context(topic).log, now=clock.now) == []
    (lost,) = set(read_copy_keys(topic)) - set(others)

    assert topic.erase("ann").snapshots == ["s"]
    clock.tick(40 * DAY)
    again = topic.erase("ann")
    assert (again.complete, [holder.where for holder in again.held]) == (
        False,
        [f"the table {mine.root}.{lost}, a copy of a snapshot"],
    )
    assert topic.maintain().dropped == [], "a recent copy may be about to be registered"
    assert "ann" in read_copy_keys(topic)[lost]

    monkeypatch.setattr(maintain, "COPY_GRACE_MS", 0)
    assert topic.maintain().dropped == [lost.removeprefix("people_")]
    assert (topic.erase("ann").complete, read_people(topic, at="s"), set(others) <= set(read_copy_keys(topic))) == (
        True,
        {"bob": "b1"},
        True,
    )

    with monkeypatch.context() as patch:
        patch.setattr(snapshot_registry, "register_copy", lambda *args: False)
        topic.snapshot("t", keep="90 days")
        append(topic, bob="b2")
        topic.merge()
        assert maintain.promote(get_context(topic).log, now=clock.now) == []
    assert len(read_copy_keys(topic)) == 4
    mine.delete_topic("people")
    assert set(read_copy_keys(topic)) == set(others), "deleting the topic drops all its copies"
    assert mine.topic(others[1]).latest().count() == 0


@pytest.mark.soak
def test_resumed_erase_drops_replaced_copy(mine: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = create_with_old_snapshot(mine)
    assert topic.maintain().promoted == ["s"]
    (old,) = read_copy_keys(topic)
    monkeypatch.setattr(maintain, "COPY_GRACE_MS", 0)

    class CutOff(Exception):
        """Simulates a crash between two steps."""

    def cut_off(*args: object) -> bool:
        raise CutOff

    with monkeypatch.context() as patch:
        patch.setattr(maintain, "drop_copy", cut_off)
        with pytest.raises(CutOff):
            topic.erase("ann")
    assert (read_copy_keys(topic)[old], topic.status().intent) == ({"ann", "bob"}, "erase")
    topic.merge()
    assert (topic.status().intent, list(read_copy_keys(topic).values())) == (None, [{"bob"}])
    assert read_people(topic, at="s") == {"bob": "b1"}
