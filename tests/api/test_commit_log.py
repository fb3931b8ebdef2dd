"""A CommitLog never skips records: once it has missed some, it can neither read on nor append."""

from __future__ import annotations

import pytest

from lakelog import CommitLog, ExpectedOffsetMismatch, FencedEpoch, InvalidRequest, Lake, OffsetOutOfRange
from tests.conftest import Clock
from tests.tables import read_versions

DAY = 86_400_000


def make_records(*keys: str, **kwargs: object) -> list[dict[str, object]]:
    return [{"key": key, "value": "1", **kwargs} for key in keys]


@pytest.mark.long
def test_truncated_position_keeps_failing(lake: Lake) -> None:
    """Only truncation of the commit log's own partition matters."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    log, other = CommitLog(topic), CommitLog(topic, 1)
    assert log.bootstrap().count() == other.bootstrap().count() == 0
    topic.append(make_records("a", "b", "c", partition=0))
    topic.snapshot("s")
    topic.truncate("s")
    before = read_versions(lake.root, "t")
    for _ in range(2):
        with pytest.raises(OffsetOutOfRange, match="holds offsets"):
            log.catch_up()
        assert log.position == 0
    with pytest.raises(ExpectedOffsetMismatch):
        log.append(make_records("d"))
    assert (read_versions(lake.root, "t"), log.position) == (before, 0)
    assert log.bootstrap().count() == 0
    assert log.append(make_records("d")).offsets == {0: (3, 4)}
    assert (other.catch_up().count(), other.append(make_records("e")).offsets) == (0, {1: (0, 1)})


@pytest.mark.long
def test_expired_delete_is_not_skipped(lake: Lake, clock: Clock) -> None:
    topic = lake.create_topic(
        "t", key="STRING", value="STRING", settings={"min.cleanable.dirty.ratio": 0, "delete.retention.ms": DAY}
    )
    topic.append(make_records("k"))
    log = CommitLog(topic)
    assert [row["key"] for row in log.bootstrap().collect()] == ["k"]
    topic.append([{"key": "k", "value": None}])
    topic.roll()
    topic.append(make_records("z"))
    topic.clean(force=True)
    clock.tick(2 * DAY)
    topic.clean(force=True)
    for _ in range(2):
        with pytest.raises(OffsetOutOfRange, match="deletes below"):
            log.catch_up()
    assert log.position == 1
    assert [row["key"] for row in log.bootstrap().collect()] == ["z"]


@pytest.mark.long
def test_append_fails_once_offset_checks_are_disabled(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    log = CommitLog(topic)
    assert log.bootstrap().count() == 0
    other = lake.topic("t")
    other.append(make_records("missed"))
    for setting in (
        {"check.expected.offsets": False},
        {"check.expected.offsets": None, "check.expected.offsets.scope": "key"},
    ):
        other.configure(setting)
        before = read_versions(lake.root, "t")
        with pytest.raises(InvalidRequest, match=r"check\.expected\.offsets"):
            log.append(make_records("mine"))
        assert (read_versions(lake.root, "t"), log.position) == (before, 0)
    other.configure({"check.expected.offsets.scope": None})
    assert [row["key"] for row in log.catch_up().collect()] == ["missed"]
    assert log.append(make_records("mine")).offsets == {0: (1, 2)}


@pytest.mark.long
def test_recreated_topic_is_detected(lake: Lake) -> None:
    """The new topic may have the same end offset and epoch."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append(make_records("a"))
    log = CommitLog(topic)
    assert log.bootstrap().count() == 1
    other = Lake(lake.spark, lake.root, clock=lake.clock)
    other.delete_topic("t")
    other.create_topic("t", key="STRING", value="STRING").append(make_records("x"))
    before = read_versions(lake.root, "t")
    for verb in (log.catch_up, lambda: log.append(make_records("b"))):
        with pytest.raises(FencedEpoch, match="deleted and recreated since it was read"):
            verb()
    assert (read_versions(lake.root, "t"), log.position) == (before, 1)
    assert [row["key"] for row in log.bootstrap().collect()] == ["x"]
    assert log.append(make_records("b")).offsets == {0: (1, 2)}


def test_invalid_partition_or_records_are_rejected(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    for partition in ("0", None, 1, 0.5, True):
        with pytest.raises(InvalidRequest, match="there is no partition"):
            CommitLog(topic, partition)  # type: ignore[arg-type]
    log = CommitLog(topic)
    log.bootstrap()
    for wrong in ([5], 5, ["key"], {"key": "a"}):
        with pytest.raises(InvalidRequest, match="a list of records"):
            log.append(wrong)  # type: ignore[arg-type]
