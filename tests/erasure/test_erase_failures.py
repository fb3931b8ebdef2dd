"""Erasure with concurrent writers or an unreadable snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.erasure import erase
from lakelog.errors import LakelogError
from lakelog.snapshots import time_travel
from lakelog.storage import tables
from tests.compaction.topics import append, read_people
from tests.interleaving import run_before_first_call
from tests.quality.folders import rows, write


@pytest.mark.long
def test_slow_erase_spares_new_records(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another writer finishes the erasure and appends the key again."""
    topic = lake.create_topic("people", key="STRING", value="mail STRING")
    append(topic, ann="a1", bob="b1")
    topic.merge()
    run_before_first_call(monkeypatch, erase.truncation, "delete_rows", lambda: append(lake.topic("people"), ann="new"))
    topic.erase("ann")
    assert [(row["key"], row["offset"]) for row in topic.read().collect()] == [("bob", 1), ("ann", 2)]
    topic.merge()
    assert read_people(topic) == {"ann": "new", "bob": "b1"}


@pytest.mark.soak
def test_slow_erase_spares_newly_quarantined_records(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Another writer finishes the erasure and quarantines the key again, before the read or before the DELETE."""
    suites = write(tmp_path / "suites", "t", append=[rows("positive", "_tombstone OR value > 0")])
    topic = lake.create_topic(
        "t", key="STRING", value="INT", settings={"quality.suites": suites, "quality.on.failure": "quarantine"}
    )
    topic.append([{"key": "ann", "value": -1}, {"key": "bob", "value": -1}, {"key": "bob", "value": 1}])
    topic.merge()

    def aside() -> list[tuple[str, int]]:
        return sorted((row["key"], row["value"]) for row in topic.quarantined().collect())

    for step, (owner, name) in enumerate(
        ((erase, "_erase_from_other_tables"), (erase.quarantine, "update_rows")), start=7
    ):
        run_before_first_call(
            monkeypatch, owner, name, lambda step=step: lake.topic("t").append([{"key": "ann", "value": -step}])
        )
        topic.erase("ann")
        assert aside() == [("ann", -step), ("bob", -1)]
    topic.erase("ann")
    assert aside() == [("bob", -1)]


@pytest.mark.long
def test_unreadable_snapshot_blocks_erase(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """One of the snapshot's files is missing. If the erasure has started, deleting the snapshot unblocks it."""
    topic = lake.create_topic("people", key="STRING", value="mail STRING")
    for key, mail in {"ann": "".join(map(str, range(9000))), "bob": "b1"}.items():
        append(topic, **{key: mail})
        topic.merge()
    (old,) = tables.read(lake.spark, topic.silver).filter("key = 'bob'").select("_metadata.file_path").collect()
    topic.snapshot("s", keep="90 days")
    append(topic, ann="a2", bob="b2")
    topic.merge()
    Path(old["file_path"].removeprefix("file:")).unlink()

    with pytest.raises(LakelogError) as raised:
        topic.erase("ann")
    assert topic.status().intent is None
    append(topic, ann="a3")
    assert "snapshot s has missing or corrupt files" in str(raised.value) and "delete_snapshot" in str(raised.value)

    # Simulate the file disappearing after the initial check.
    monkeypatch.setattr(time_travel, "has_matching_rows", lambda log, entry, condition: True)
    monkeypatch.setattr(time_travel, "require_readable", lambda log, entry: None)
    with pytest.raises(LakelogError, match="snapshot s has missing or corrupt files"):
        topic.erase("ann")
    assert topic.status().intent == "erase"
    topic.delete_snapshot("s")
    assert set(topic.erase("ann").removed.values()) == {0}
    assert (read_people(topic), topic.status().intent) == ({"bob": "b2"}, None)
