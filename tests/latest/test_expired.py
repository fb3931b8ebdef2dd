"""Verify and repair with expired tombstones, removed from both tables or only from the log."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from lakelog.compaction.tombstones import TombstoneUpdate
from tests.compaction.topics import NEVER_IDLE
from tests.latest.topics import CLEANED, append_records, read_live

if TYPE_CHECKING:
    from lakelog import Lake, Topic

pytestmark = pytest.mark.long

AT_ONCE = {**CLEANED, "delete.retention.ms": 0}
VERSIONED = {**AT_ONCE, "compaction.strategy": "timestamp"}


def force_clean(topic: Topic, times: int = 1) -> None:
    topic.merge()
    topic.roll()
    for _ in range(times):
        topic.clean(force=True)


def append_with_timestamps(topic: Topic, **values: tuple[int, str | None]) -> None:
    """Append values or deletes with the given timestamps."""
    topic.append(
        [
            {"key": key, "timestamp": at, **({"value": value} if value else {"tombstone": True})}
            for key, (at, value) in values.items()
        ]
    )


def test_expired_delete_below_restored_log_start_is_not_missing(lake: Lake) -> None:
    """The delete is below the log start, outside every segment, so the log does not record its expiry."""
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=AT_ONCE)
    append_records(topic, k="1", a="1")
    append_records(topic, k=None)
    topic.snapshot("s", keep="9 days")
    append_records(topic, a="2")
    force_clean(topic)
    topic.restore("s")
    for key in "bc":
        append_records(topic, **{key: "1"})
        force_clean(topic, 2)
    assert topic.latest().count() == 3
    assert (topic.verify().problems, topic.repair().problems) == ([], [])
    assert read_live(topic) == {"a": "1", "b": "1", "c": "1"}


def test_key_rewritten_after_its_delete_expired_verifies(lake: Lake) -> None:
    """The base snapshot still has the delete, whose timestamp is later than the new record's."""
    config = {**VERSIONED, "tombstone.version.retention.ms": 0}
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=config)
    append_with_timestamps(topic, k=(1, "1"))
    append_with_timestamps(topic, k=(10, None))
    topic.snapshot("s", keep="9 days")
    topic.truncate("s")
    append_with_timestamps(topic, b=(1, "1"))
    force_clean(topic, 3)
    append_with_timestamps(topic, k=(5, "5"))
    topic.merge()
    assert read_live(topic) == {"b": "1", "k": "5"}
    verified = topic.verify()
    assert (verified.problems, "snapshot s" in str(verified.base)) == ([], True)
    assert topic.repair().problems == []
    # Real damage is still detected.
    lake.spark.sql(f"UPDATE {topic.silver.sql()} SET value = '6' WHERE key = 'k'")
    assert topic.verify().problems == ["1 key whose content differs between the latest table and the log"]


def test_delete_removed_only_from_the_log_still_applies(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Cleaning is interrupted between its two commits while the log has a late record for the key."""
    topic = lake.create_topic(
        "t", key="STRING", value="STRING", settings={**VERSIONED, **NEVER_IDLE, "tombstone.version.retention.ms": -1}
    )
    append_with_timestamps(topic, k=(10, "10"), a=(1, "1"))
    append_with_timestamps(topic, k=(20, None))
    force_clean(topic)
    append_with_timestamps(topic, k=(15, "late"))
    topic.merge()

    def cut_off(*args: Any) -> int | None:
        raise OSError("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr(TombstoneUpdate, "write", cut_off)
        with pytest.raises(OSError, match="interrupted"):
            topic.clean(force=True)
    assert {row["offset"] for row in topic.read().collect()} == {1, 3}, "the delete, at offset 2, has left the log"
    assert (topic.verify().problems, topic.repair().problems, read_live(topic)) == ([], [], {"a": "1"})
    lake.spark.sql(f"DELETE FROM {topic.silver.sql()} WHERE key = 'a'")
    assert topic.verify().problems == ["1 key missing from the latest table"]
    assert topic.repair().done == ["the latest table was rebuilt"]
    assert (topic.verify().problems, read_live(topic)) == ([], {"a": "1"})
    force_clean(topic, 2)
    append_with_timestamps(topic, k=(16, "late too"))
    assert (topic.merge().late_after_delete, read_live(topic), topic.verify().problems) == (1, {"a": "1"}, [])
