"""Concurrent merges, rebuilds and repairs of the latest table, and stale commit metadata."""

from __future__ import annotations

import shutil
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.api.binding.access import get_context
from lakelog.errors import Conflict, Damaged, LogIncomplete, VersionMismatch
from lakelog.latest import merge, rebuild, upsert
from lakelog.log import bronze, guard
from lakelog.metadata.progress import read_progress, read_stored_progress
from lakelog.publishing import publish
from lakelog.recovery.repair import repair
from tests.table_sizes import set_table_size

if TYPE_CHECKING:
    from lakelog import Lake, Topic


def make_record(key: str, partition: int, value: str = "v") -> dict[str, Any]:
    return {"key": key, "value": value, "partition": partition}


def inject_competing_write(monkeypatch: pytest.MonkeyPatch, module: Any, name: str, act: Any) -> list[Any]:
    """Run a competing action just before the first call of a function, and capture its result."""
    original, seen = getattr(module, name), []

    def first(*args: Any, **kwargs: Any) -> Any:
        if not seen:
            seen.append(None)
            seen[0] = act()
        return original(*args, **kwargs)

    monkeypatch.setattr(module, name, first)
    return seen


def read_live(topic: Topic) -> dict[str, str]:
    return {row["key"]: row["value"] for row in topic.latest().collect()}


@pytest.mark.long
@pytest.mark.parametrize("way", ["tiny", "offsets", "overwrite"])
def test_merges_of_different_partitions_both_finish(lake: Lake, monkeypatch: pytest.MonkeyPatch, way: str) -> None:
    """A merge of partition 1 commits just before a bounded merge of partition 0.

    The two appends raced, so a bounded merge may take them in either order. The first merge saw only one of them.
    """
    topic, other = lake.create_topic("t", key="STRING", value="STRING", partitions=2), lake.topic("t")
    topic.append([make_record("a", 0), make_record("b", 1)])
    topic.merge()
    set_table_size(monkeypatch, "tiny" if way == "tiny" else "large")
    monkeypatch.setattr(upsert, "OVERWRITE_THRESHOLD", 0 if way == "overwrite" else 10)
    first, go_on, answers = threading.Event(), threading.Event(), {}
    write = upsert.tables.replace

    def paused(*args: Any, **kwargs: Any) -> Any:
        if threading.current_thread() is merging:
            first.set()
            assert go_on.wait(300)
        elif not go_on.is_set():
            go_on.set()
            merging.join(300)
        return write(*args, **kwargs)

    merging = threading.Thread(target=lambda: answers.update(other=other.merge()))
    monkeypatch.setattr(upsert.tables, "replace", paused)

    def append_and_begin_to_merge() -> None:
        other.append([make_record("b", 1, "w")])
        merging.start()
        assert first.wait(300)

    inject_competing_write(monkeypatch, guard, "insert", append_and_begin_to_merge)
    topic.append([make_record("a", 0, "w")])
    merged = topic.merge(max_records=1)
    assert answers["other"].to_offsets == {0: 1, 1: 2}, "the other merge advanced only partition 1"
    assert merged.to_offsets == {0: 2, 1: 2}
    assert read_progress(get_context(topic).log).marks == read_stored_progress(lake.spark, topic.silver).marks, (
        "the metadata matches the rows"
    )
    topic.append([make_record("d", 0), make_record("d", 1)])
    topic.merge()
    assert (topic.status().unmerged_records, read_live(topic)) == (0, {"a": "w", "b": "w", "d": "v"})
    assert topic.verify().problems == []


@pytest.mark.long
def test_control_rows_override_stale_metadata(lake: Lake) -> None:
    """Older releases could write metadata that lags behind the rows. It must not block merges."""
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    note = read_progress(get_context(topic).log).to_commit_metadata()
    topic.append([make_record("a", 0), make_record("b", 1)])
    topic.merge()
    lake.spark.conf.set("spark.databricks.delta.commitInfo.userMetadata", note or "")
    try:
        lake.spark.sql(
            f"MERGE INTO {topic.silver.sql()} t USING (SELECT 1 AS x) s ON t.key = 'a'"
            " WHEN MATCHED THEN UPDATE SET tombstone = false"
        )
    finally:
        lake.spark.conf.unset("spark.databricks.delta.commitInfo.userMetadata")
    assert read_progress(get_context(topic).log).marks != read_stored_progress(lake.spark, topic.silver).marks
    topic.append([make_record("c", 0)])
    assert topic.merge().inserted == 1
    assert read_live(topic) == {"a": "v", "b": "v", "c": "v"}


@pytest.mark.long
@pytest.mark.parametrize(
    "config",
    [{}, {"compaction.strategy": "timestamp"}],
    ids=["same rule", "other rule"],
)
def test_rebuild_does_not_move_progress_backwards(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, config: dict[str, str]
) -> None:
    """If the version type changes, the schema is replaced too."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a", 0)])
    topic.merge()
    topic.configure(config)
    other = lake.topic("t")

    def merge_more() -> Any:
        other.append([make_record("b", 0)])
        return other.merge(rebuild=bool(config))

    seen = inject_competing_write(monkeypatch, upsert.tables, "overwrite", merge_more)
    rebuilt = topic.merge(rebuild=True)
    assert seen[0].to_offsets == {0: 2}
    assert (rebuilt.to_offsets, read_live(topic)) == ({0: 2}, {"a": "v", "b": "v"})


@pytest.mark.long
def test_rebuild_does_not_undo_concurrent_changes(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """An erasure, restore or merge after the log end was read makes the rebuild retry or fail."""
    topic, other = lake.create_topic("t", key="STRING", value="STRING"), lake.topic("t")
    topic.append([make_record("person", 0), make_record("b", 0)])
    topic.merge()
    topic.snapshot("s")
    topic.append([make_record("bad", 0)])
    topic.merge()
    with monkeypatch.context() as patch:
        inject_competing_write(patch, rebuild, "prepare_rebuild", lambda: other.restore("s"))
        topic.merge(rebuild=True)
    assert read_live(topic) == {"person": "v", "b": "v"}

    def merge_more() -> Any:
        other.append([make_record("c", 0)])
        return other.merge()

    version = topic.status().silver_version
    with monkeypatch.context() as patch:
        inject_competing_write(patch, rebuild, "prepare_rebuild", merge_more)
        with pytest.raises(VersionMismatch):
            topic.merge(rebuild=True, expected_version=version)
    assert read_live(topic) == {"person": "v", "b": "v", "c": "v"}
    with monkeypatch.context() as patch:
        seen = inject_competing_write(patch, rebuild, "prepare_rebuild", lambda: other.erase("person"))
        with pytest.raises(LogIncomplete):
            topic.merge(rebuild=True)
    assert (seen[0].removed["silver"], read_live(topic)) == (1, {"b": "v", "c": "v"})
    with monkeypatch.context() as patch:
        patch.setattr(repair, "_check_silver", lambda *args: (["something"], False))
        inject_competing_write(patch, rebuild, "prepare_rebuild", lambda: other.erase("b"))
        topic.repair()
    assert (read_live(topic), topic.verify().problems) == ({"c": "v"}, [])


@pytest.mark.soak
@pytest.mark.parametrize("lost", ["another topic's", "gone"])
def test_repair_of_missing_table_does_not_undo_concurrent_changes(
    lake: Lake, monkeypatch: pytest.MonkeyPatch, lost: str
) -> None:
    """Another repair finishes first and writes continue, leaving the slower repair nothing to do."""
    topic, other = lake.create_topic("t", key="STRING", value="STRING"), lake.topic("t")
    topic.append([make_record("a", 0)])
    topic.merge()
    shutil.rmtree(topic.silver.path or "")
    if lost == "another topic's":
        lake.create_topic("u", key="STRING", value="a INT", settings={"compaction.strategy": "timestamp"})
        shutil.copytree(Path(lake.root, "u", "silver"), topic.silver.path or "")

    def repair_and_go_on() -> None:
        assert other.repair().done == ["the latest table was rebuilt"]
        other.append([make_record("b", 0)])
        other.merge()

    inject_competing_write(monkeypatch, rebuild, "prepare_rebuild", repair_and_go_on)
    assert topic.repair().done == []
    assert (topic.status().unmerged_records, read_live(topic), topic.verify().problems) == (0, {"a": "v", "b": "v"}, [])


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, {"compaction.strategy": "timestamp"}),
        ({}, {"compaction.strategy": "column", "compaction.strategy.column": "at"}),
        ({"compaction.strategy": "timestamp"}, {"compaction.strategy": "header", "compaction.strategy.header": "n"}),
    ],
)
def test_repair_during_pending_rule_change(lake: Lake, before: dict[str, str], after: dict[str, str]) -> None:
    """Versions remembered under the old rule have a different type and must be ignored."""
    topic = lake.create_topic("t", key="STRING", value="at TIMESTAMP, n INT", settings=before)

    def put(key: str, number: int) -> None:
        value = {"at": f"2026-01-0{number}T00:00:00Z", "n": number}
        topic.append([{"key": key, "value": value, "timestamp": number, "headers": [["n", number]]}])

    put("a", 2)
    put("a", 1)
    topic.merge()
    topic.configure(after)
    # There is no problem to report if both rules give the same rows.
    topic.repair()
    topic.merge(rebuild=True)
    assert {row["n"] for row in topic.latest().collect()} == {2}
    put("b", 3)
    topic.merge()
    topic.configure(dict.fromkeys(after) | before)
    lake.spark.sql(f"DELETE FROM {topic.bronze.sql()} WHERE partition = 0 AND segment >= 0 AND offset = 1")
    assert topic.repair().problems != []
    assert topic.status().intent is None
    put("c", 4)
    topic.merge()
    assert ({row["key"] for row in topic.latest().collect()}, topic.verify().problems) == ({"a", "b", "c"}, [])


@pytest.mark.long
def test_damaged_latest_table_is_never_rebuilt_silently(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a", 0), make_record("b", 0)])
    topic.merge()
    shutil.rmtree(topic.silver.path or "")
    for verb in (lake.topic("t").merge, lambda: lake.create_topic("t", key="STRING", value="STRING")):
        with pytest.raises((Damaged, Exception)) as caught:
            verb()
        assert "Run repair()" in str(caught.value) or "already exists" in str(caught.value)
        assert not has_silver(topic)
    assert lake.topic("t").merge(rebuild=True).inserted == 2
    assert read_live(topic) == {"a": "v", "b": "v"}
    # Control rows that were manually deleted or duplicated.
    for damage in (
        f"DELETE FROM {topic.silver.sql()} WHERE bucket = -1",
        f"INSERT INTO {topic.silver.sql()} SELECT * FROM {topic.silver.sql()}",
    ):
        lake.spark.sql(damage)
        with pytest.raises(Damaged, match=r"Run repair\(\)"):
            topic.merge()
        assert topic.merge(rebuild=True).inserted == 2
        assert (read_live(topic), topic.verify().problems) == ({"a": "v", "b": "v"}, [])


def has_silver(topic: Topic) -> bool:
    return Path(topic.silver.path or "", "_delta_log").is_dir()


@pytest.mark.long
def test_merge_reads_log_that_was_idle_beyond_retention(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """A concurrent append supersedes the pinned version, which Delta would then reject as too old."""
    topic, other = lake.create_topic("t", key="STRING", value="STRING", partitions=1), lake.topic("t")
    kept = (
        "'delta.logRetentionDuration' = 'interval 1 seconds', 'delta.deletedFileRetentionDuration' = 'interval 1"
        " seconds'"
    )
    lake.spark.sql(f"ALTER TABLE {topic.bronze.sql()} SET TBLPROPERTIES ({kept})").collect()
    topic.append([make_record("a", 0)])
    time.sleep(3)
    seen = inject_competing_write(monkeypatch, bronze, "read_range", lambda: other.append([make_record("b", 0)]))
    assert (topic.merge().to_offsets, seen[0].offsets) == ({0: 1}, {0: (1, 2)})
    assert (topic.merge().to_offsets, read_live(topic)) == ({0: 2}, {"a": "v", "b": "v"})


@pytest.mark.long
@pytest.mark.parametrize("size", ["tiny", "large"])
def test_column_added_meanwhile_keeps_its_values(lake: Lake, monkeypatch: pytest.MonkeyPatch, size: str) -> None:
    """A merge or a publish that has loaded the earlier types would drop the values of the new column for good."""
    set_table_size(monkeypatch, size)
    config = {"publish.table": True, "deletion.vectors": True}
    topic, other = lake.create_topic("t", key="id INT", value="a INT", settings=config), lake.topic("t")
    topic.append([{"id": 1, "a": 1}])
    topic.merge()
    topic.publish()

    def add_column(name: str, value: str, key: int) -> None:
        other.configure(value=value)
        other.append([{"id": key, name: key}])

    inject_competing_write(monkeypatch, merge, "read_progress", lambda: add_column("b", "a INT, b INT", 2))
    topic.merge()
    inject_competing_write(
        monkeypatch, publish, "read_state", lambda: (add_column("c", "a INT, b INT, c INT", 3), other.merge())
    )
    with pytest.raises(Conflict, match="columns changed"):
        topic.publish()

    rows = lake.spark.read.format("delta").load(topic.publish().table).orderBy("id").collect()
    assert list(map(tuple, rows)) == [(1, 1, None, None), (2, None, 2, None), (3, None, None, 3)]
