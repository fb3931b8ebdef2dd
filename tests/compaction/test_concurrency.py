"""Cleaning and record deletion when another writer changes the topic after planning."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from lakelog.api.operations.compaction import truncation
from lakelog.compaction import clean, retention, truncate
from lakelog.errors import Conflict
from lakelog.log import state
from tests.interleaving import run_before_first_call

if TYPE_CHECKING:
    from lakelog import Lake, Topic
    from tests.conftest import Clock

DAY = 86_400_000
AT_ONCE = {"min.cleanable.dirty.ratio": 0}
# As long as the minimum segment size.
LONG = "12345678901234"


def append_records(topic: Topic, *keys: str) -> None:
    topic.append([{"key": key, "value": LONG} for key in keys])


def restore_and_append(lake: Lake, to: Any, *keys: str) -> None:
    """Restore the topic from another handle, then append."""
    other = lake.topic("t")
    other.restore(to)
    append_records(other, *keys)


def read_log(topic: Topic) -> list[tuple[str, int]]:
    return [(row["key"], row["offset"]) for row in topic.read().orderBy("offset").collect()]


def read_keys(topic: Topic) -> set[str]:
    return {row["key"] for row in topic.latest().collect()}


@pytest.mark.soak
@pytest.mark.parametrize("verb", ["delete_records", "retention"])
def test_stale_log_start_is_rejected_after_restore(
    lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch, verb: str
) -> None:
    """The planned offset is past the restored log's end, and would remove unmerged records of the new epoch."""
    topic = lake.create_topic(
        "t", key="STRING", value="STRING", settings={"cleanup.policy": "compact,delete", "retention.ms": str(DAY)}
    )
    append_records(topic, "a", "b")
    early = topic.merge().version
    append_records(topic, *"cdefgh")
    topic.merge()
    topic.roll()
    clock.tick(2 * DAY)
    run_before_first_call(
        monkeypatch, retention, "advance_log_start", lambda: restore_and_append(lake, early, "x", "y")
    )
    with pytest.raises(Conflict, match="another writer changed the log state"):
        topic.delete_records(0, -1) if verb == "delete_records" else topic.clean()
    topic = lake.topic("t")
    assert (topic.start().offsets, topic.ends()) == ({0: 0}, {0: 4})
    assert read_log(topic) == [("a", 0), ("b", 1), ("x", 2), ("y", 3)]
    topic.merge()
    assert read_keys(topic) == {"a", "b", "x", "y"}


@pytest.mark.soak
def test_clean_sees_restore_after_retention(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    """Records appended after the restore have offsets that were already merged before it."""
    config = {**AT_ONCE, "cleanup.policy": "compact,delete", "retention.ms": str(DAY), "segment.bytes": 14}
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=config)
    append_records(topic, "a")
    clock.tick(2 * DAY)
    append_records(topic, "b")
    early = topic.merge().version
    for key in "ccc":
        append_records(topic, key)
    move = retention.advance_log_start

    def overtaken(*args: Any, **kwargs: Any) -> int:
        gone = move(*args, **kwargs)
        restore_and_append(lake, early, "x")
        append_records(lake.topic("t"), "y")
        return gone

    monkeypatch.setattr(retention, "advance_log_start", overtaken)
    topic.clean(force=True)
    topic = lake.topic("t")
    assert read_log(topic) == [("b", 1), ("x", 2), ("y", 3)]
    topic.merge()
    assert read_keys(topic) == {"a", "b", "x", "y"}


@pytest.mark.soak
def test_state_change_aborts_rewrite(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={**AT_ONCE, "segment.bytes": 14})
    append_records(topic, "a")
    topic.merge()
    topic.snapshot("s")
    for key in "aab":
        append_records(topic, key)
    change = state.change_state

    def overtaken(log: Any, end: Any, states: Any, kind: str, **kwargs: Any) -> bool:
        result = change(log, end, states, kind, **kwargs)
        if kind == "clean":
            monkeypatch.setattr(state, "change_state", change)
            restore_and_append(lake, "s", "x")
        return result

    monkeypatch.setattr(state, "change_state", overtaken)
    cleaned = topic.clean(force=True)
    assert "changed the log state during the clean" in str(cleaned.partitions[0].error)
    topic = lake.topic("t")
    assert read_log(topic) == [("a", 0), ("x", 1)]
    topic.merge()
    assert (read_keys(topic), topic.verify().problems) == ({"a", "x"}, [])


@pytest.mark.soak
@pytest.mark.parametrize("where", ["execute", "_mark_cleaned"])
def test_rule_change_aborts_clean(lake: Lake, monkeypatch: pytest.MonkeyPatch, where: str) -> None:
    """The plan would keep the records that win under the old rule."""
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=AT_ONCE)
    topic.append([{"key": "a", "value": "new", "timestamp": 2}, {"key": "a", "value": "old", "timestamp": 1}])
    topic.roll()

    def other() -> None:
        topic = lake.topic("t")
        topic.configure({"compaction.strategy": "timestamp"})
        topic.merge(rebuild=True)

    run_before_first_call(monkeypatch, clean, where, other)
    with pytest.raises(Conflict, match="rule"):
        topic.clean(force=True)
    topic = lake.topic("t")
    assert read_log(topic) == [("a", 0), ("a", 1)]
    assert topic.clean(force=True).records == 1
    assert read_log(topic) == [("a", 0)]
    assert topic.verify().problems == []


@pytest.mark.long
def test_restore_after_planning_aborts_clean(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The plan would remove the record that wins again after the restore."""
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=AT_ONCE)
    append_records(topic, "a")
    early = topic.merge().version
    append_records(topic, "a")
    topic.roll()
    run_before_first_call(monkeypatch, clean, "_mark_cleaned", lambda: restore_and_append(lake, early, "x"))
    with pytest.raises(Conflict, match="changed the log state during the clean"):
        topic.clean(force=True)
    assert read_log(topic) == [("a", 0), ("x", 1)]


@pytest.mark.long
def test_records_that_the_latest_table_lacks_are_not_deleted(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """After the operation's own merge, another writer rewinds the latest table, or appends."""
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"cleanup.policy": "compact,delete"})
    append_records(topic, "a")
    early = topic.merge().version
    append_records(topic, "b")
    topic.snapshot("s")
    run_before_first_call(monkeypatch, truncate, "truncate", lambda: lake.topic("t").restore(early, log="keep"))
    with pytest.raises(Conflict, match="rewound the latest table"):
        topic.truncate(to_snapshot="s")
    merge = truncation.merge_all

    def merge_and_append(context: Any) -> None:
        merge(context)
        append_records(lake.topic("t"), "c")

    monkeypatch.setattr(truncation, "merge_all", merge_and_append)
    topic.delete_snapshot("s")
    with pytest.raises(Conflict, match="not merged yet"):
        topic.delete_records(0, -1)
    assert read_log(topic) == [("a", 0), ("b", 1), ("c", 2)]
