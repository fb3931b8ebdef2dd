"""Create, list, read, compare and delete snapshots."""

from __future__ import annotations

import datetime
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Lake
from lakelog.errors import InvalidConfig, InvalidRequest, NotFound, Refused
from lakelog.metadata import snapshot_registry
from lakelog.storage import table_properties
from tests.sessions import create_session
from tests.snapshots.topics import DAY, append_records, create_topic, read_commit_time, read_live
from tests.tables import read_versions

if TYPE_CHECKING:
    from tests.conftest import Clock


@pytest.mark.long
def test_snapshot_lifecycle(lake: Lake, clock: Clock) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1", b="1")
    first = orders.snapshot("first", keep="90 days", note="before the migration")
    assert (first.id, first.epoch, first.ends, first.created, first.rule) == ("0@2,0", 0, {0: 2, 1: 0}, True, "offset")
    assert first.kept_until == datetime.datetime.fromtimestamp((clock() + 90 * DAY) / 1000, tz=datetime.UTC)
    append_records(orders, a="2", b=None, c="1")
    before = read_versions(lake.root, "t")
    append_records(orders, d="1")
    second = orders.snapshot()
    assert (second.id, second.name, second.kept_until) == ("0@6,0", None, None), "a snapshot merges first"
    assert [snapshot.id for snapshot in orders.snapshots()] == [first.id, second.id]
    assert (
        read_live(orders, "first")
        == read_live(orders, first)
        == read_live(orders, first.id)
        == read_live(orders, first.version)
        == {"a": "1", "b": "1"}
    )
    assert {row["key"]: row["value"] for row in lake.sql("SELECT * FROM t", at="first").collect()} == {
        "a": "1",
        "b": "1",
    }
    shown = {row["key"]: (row["change"], row["before"], row["after"]) for row in orders.diff("first", second).collect()}
    assert shown == {
        "a": ("changed", "1", "2"),
        "b": ("removed", "1", None),
        "c": ("added", None, "1"),
        "d": ("added", None, "1"),
    }
    append_records(orders, d="1")
    orders.merge()
    assert orders.diff(second).collect() == [], "an equal value is not a change"
    assert read_versions(lake.root, "t")["silver"] > before["silver"]
    # Repeating the call creates nothing, and a second name refers to the same state.
    before = read_versions(lake.root, "t")
    assert (
        orders.snapshot("third").id
        == orders.snapshot("third").id
        == orders.snapshot("fourth").id
        == orders.snapshot().id
        == "0@7,0"
    )
    assert [(snapshot.id, snapshot.name) for snapshot in orders.snapshots()] == [
        ("0@2,0", "first"),
        ("0@6,0", None),
        ("0@7,0", "fourth"),
        ("0@7,0", "third"),
    ]
    assert read_versions(lake.root, "t") == before
    assert (orders.describe_snapshot("earliest").name, orders.describe_snapshot("latest").name) == ("first", "third")
    newest = orders.latest_snapshot()
    assert newest is not None and newest.id == "0@7,0"
    assert orders.delete_snapshot("first", dry_run=True).name == "first"
    assert read_live(orders, "first") == {"a": "1", "b": "1"}
    orders.delete_snapshot("first")
    with pytest.raises(
        NotFound, match=r"no snapshot first\. Snapshots: 0@6,0, fourth, third\. You .* a version .* a time like 2026-"
    ) as missing:
        orders.latest("first")
    assert missing.value.name == "SNAPSHOT_NOT_FOUND"
    with pytest.raises(NotFound, match=r"no snapshot first\. Snapshots: 0@6,0, fourth, third\.$"):
        orders.describe_snapshot("first")
    with pytest.raises(NotFound) as unknown:
        lake.sql("SELECT * FROM t", at="first")
    assert unknown.value.name == "SNAPSHOT_NOT_FOUND"


@pytest.mark.long
def test_invalid_snapshot_writes_nothing(lake: Lake) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.snapshot("taken", keep="90 days")
    # Leave a record unmerged to check that a rejected call does not merge.
    append_records(orders, a="2")
    before = read_versions(lake.root, "t")
    for name in ("2026", "2026-05-06", "0@1", "", "a b", "now", "Latest", "x" * 201, "a@1"):
        with pytest.raises(InvalidRequest) as wrong:
            orders.snapshot(name)
        assert wrong.value.name == "INVALID_SNAPSHOT_NAME"
    for keep in ("3 months", "-1 days", "soon", -5):
        with pytest.raises(InvalidRequest, match="keep="):
            orders.snapshot("x", keep=keep)
    with pytest.raises(Refused, match=r"the name taken is taken by the snapshot 0@1,0") as taken:
        orders.snapshot("taken")
    assert (taken.value.name, taken.value.expected, taken.value.actual) == ("SNAPSHOT_EXISTS", "0@2,0", "0@1,0")
    with pytest.raises(InvalidConfig, match=r"snapshot taken is kept until"):
        orders.configure({"snapshot.retention.ms": DAY})
    assert read_versions(lake.root, "t") == before
    assert [snapshot.name for snapshot in orders.snapshots()] == ["taken"]
    orders.delete_snapshot("taken")
    orders.configure({"snapshot.retention.ms": DAY})


@pytest.mark.long
def test_snapshot_of_earlier_version(lake: Lake) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    version = orders.merge().version
    append_records(orders, a="2")
    orders.merge()
    early = orders.snapshot("early", at=version)
    assert (early.id, early.version, early.created) == ("0@1,0", version, True)
    assert read_live(orders, "early") == {"a": "1"}
    with pytest.raises(NotFound):
        orders.snapshot("never", at=99)
    with pytest.raises(NotFound):
        orders.snapshot("never", at="nosuch")


@pytest.mark.long
def test_points_can_be_versions_or_times(lake: Lake) -> None:
    """The three versions: add a; change a and add b; delete b and add c."""
    orders = create_topic(lake)
    seen = []
    for values in ({"a": "1"}, {"a": "2", "b": "1"}, {"b": None, "c": "1"}):
        append_records(orders, **values)
        seen.append(orders.merge().version)
    first, second, _ = seen
    at, later = read_commit_time(orders, first), datetime.datetime.fromisoformat(read_commit_time(orders, second))

    def changes(before: Any, after: Any) -> dict[str, tuple[Any, ...]]:
        rows = orders.diff(before, after).collect()
        return {
            row["key"]: tuple(row[name] for name in ("change", "before", "after", "before_offset", "after_offset"))
            for row in rows
        }

    assert changes(first, second) == {"a": ("changed", "1", "2", 0, 1), "b": ("added", None, "1", None, 2)}
    assert changes(later, at) == {"a": ("changed", "2", "1", 1, 0), "b": ("removed", "1", None, 2, None)}
    assert changes(at, "now") == {"a": ("changed", "1", "2", 0, 1), "c": ("added", None, "1", None, 4)}
    for call in (
        lambda: orders.snapshot("never", at="2020-01-01T00:00Z"),
        lambda: orders.diff("2020-01-01T00:00Z"),
        lambda: orders.restore("2020-01-01T00:00Z"),
    ):
        with pytest.raises(NotFound) as missing:
            call()
        assert missing.value.name == "SNAPSHOT_NOT_FOUND"
    early = orders.snapshot("early", at=at)
    assert (early.id, early.version, early.created, read_live(orders, "early")) == ("0@1,0", first, True, {"a": "1"})
    restored = orders.restore(later)
    assert (restored.to, restored.version, restored.ends, restored.leaving, restored.later) == (
        "0@3,0",
        second,
        {0: 3, 1: 0},
        {0: (3, 5)},
        [],
    )
    assert (read_live(orders), orders.ends(), orders.verify().problems) == ({"a": "2", "b": "1"}, {0: 3, 1: 0}, [])


@pytest.mark.long
def test_retention_covers_longest_keep(lake: Lake, clock: Clock) -> None:
    """Delta cannot time travel past its retention, so that must cover every named snapshot."""
    orders = create_topic(lake)

    def days() -> int:
        lake.topic("t")
        stored = table_properties.read(lake.spark, orders.silver) or {}
        assert stored["delta.logRetentionDuration"] == stored["delta.deletedFileRetentionDuration"]
        return int(stored["delta.logRetentionDuration"].split()[1]) // 86_400

    append_records(orders, a="1")
    orders.snapshot("short", keep="2 days")
    assert days() == 30
    orders.snapshot("long", keep="90 days")
    assert days() == 91
    orders.snapshot("also", keep="60 days")
    assert days() == 91
    lake.configure({"snapshot.retention.ms": 20 * DAY})
    assert days() == 91, "a lake's default does not go below a kept snapshot"
    clock.tick(91 * DAY)
    orders.configure({"snapshot.retention.ms": 10 * DAY})
    assert days() == 10, "all named snapshots have expired"
    append_records(orders, a="2")
    orders.snapshot("ever", keep="forever")
    assert days() == 36_500


@pytest.mark.long
def test_one_concurrent_writer_gets_the_name(lake: Lake) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    orders.merge()
    first = orders.snapshot("zero")
    entry = snapshot_registry.read_entries(lake.spark, lake.root, orders.uuid)[0]
    answers: list[bool] = []

    def write(number: int) -> None:
        raced = snapshot_registry.SnapshotEntry(
            "t", orders.uuid, "race", entry.id, number, 0, entry.rule, entry.created, entry.kept_until, note=str(number)
        )
        answers.append(snapshot_registry.add(create_session(lake.spark), lake.root, raced))

    threads = [threading.Thread(target=write, args=(number,)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(answers) == [False, False, False, True]
    assert [snapshot.name for snapshot in orders.snapshots()] == ["race", "zero"]
    assert first.id == orders.describe_snapshot("race").id


@pytest.mark.long
def test_lake_snapshot_covers_all_topics(lake: Lake) -> None:
    """Topics that already have the snapshot are skipped, so an interrupted call can be repeated."""
    orders = create_topic(lake)
    other = lake.create_topic("u", key="STRING", value="STRING")
    append_records(orders, a="1")
    orders.snapshot("nightly")
    append_records(orders, a="2")
    append_records(other, b="1")
    taken = lake.snapshot("nightly", keep="7 days")
    assert [(snapshot.topic, snapshot.id, snapshot.created) for snapshot in taken] == [
        ("t", "0@1,0", False),
        ("u", "0@1", True),
    ]
    assert [(snapshot.topic, snapshot.name) for snapshot in lake.snapshots()] == [("t", "nightly"), ("u", "nightly")]
    with pytest.raises(Refused) as raised:
        lake.snapshot("nightly")
    assert raised.value.name == "SNAPSHOT_EXISTS"
    lake.delete_topic("u")
    assert [(snapshot.topic, snapshot.name) for snapshot in lake.snapshots()] == [("t", "nightly")]
    lake.create_topic("u", key="STRING", value="STRING")
    assert lake.topic("u").snapshots() == [], "a recreated topic inherits no snapshots"


@pytest.mark.long
def test_automatic_snapshots_by_bytes_and_time(lake: Lake, clock: Clock) -> None:
    orders = create_topic(
        lake, **{"max.record.bytes.between.snapshots": 20, "max.snapshot.interval.ms": 1000, "segment.bytes": 14}
    )
    append_records(orders, aa="12345678")  # 10 bytes; each append starts a segment.
    assert orders.merge().snapshot is None
    append_records(orders, ab="12345678")
    assert orders.merge().snapshot == "0@2,0"
    append_records(orders, ac="12345678")
    assert orders.merge().snapshot is None, "bytes are counted since the last snapshot"
    clock.tick(1000)
    assert orders.merge().snapshot is None, "nothing was merged"
    append_records(orders, ad="1")
    assert orders.merge().snapshot == "0@4,0"
    assert [snapshot.automatic for snapshot in orders.snapshots()] == [True, True]


@pytest.mark.long
def test_rebuild_replaces_snapshot_at_same_offsets(lake: Lake) -> None:
    orders = create_topic(lake, **{"compaction.strategy": "timestamp"})
    orders.append(
        [
            {"key": "a", "value": "new", "timestamp": 2000, "partition": 0},
            {"key": "a", "value": "old", "timestamp": 1000, "partition": 0},
        ]
    )
    orders.snapshot("kept", keep="9 days")
    assert read_live(orders, "kept") == {"a": "new"}
    orders.configure({"compaction.strategy": "offset"})
    orders.merge(rebuild=True)
    again = orders.snapshot("other")
    assert (again.id, again.created, again.rule) == ("0@2,0", True, "offset")
    assert [(snapshot.name, snapshot.rule) for snapshot in orders.snapshots()] == [
        ("kept", "offset"),
        ("other", "offset"),
    ]
    assert read_live(orders, "kept") == read_live(orders, "other") == {"a": "old"}


@pytest.mark.soak
def test_restore_across_rule_change_replaces_snapshot(lake: Lake) -> None:
    orders = create_topic(lake, **{"compaction.strategy": "timestamp"})
    orders.append(
        [
            {"key": "a", "value": name, "timestamp": time, "partition": 0}
            for name, time in (("new", 2000), ("old", 1000))
        ]
    )
    orders.snapshot("before", keep="9 days")
    append_records(orders, b="1")
    for strategy in ("offset", "timestamp"):
        orders.configure({"compaction.strategy": strategy})
        orders.merge(rebuild=True)
        if strategy == "offset":
            between = orders.snapshot("between", keep="9 days")
            assert read_live(orders, "between") == {"a": "old", "b": "1"}
    orders.restore("before", log="keep")
    again = orders.snapshot()
    assert (again.id, again.created, again.rule) == (between.id, True, "timestamp")
    assert read_live(orders, again) == read_live(orders, "between") == {"a": "new", "b": "1"}, (
        "equal end offsets refer to one state"
    )
    assert not orders.snapshot().created
    old = orders.snapshot("by-version", at=between.version)
    assert (old.id, old.created) == (again.id, False)
    assert read_live(orders, again) == read_live(orders, "between") == {"a": "new", "b": "1"}, (
        "an older state does not replace a newer one"
    )


@pytest.mark.long
def test_vacuumed_version_cannot_be_snapshotted(lake: Lake) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    version = orders.merge().version
    before = {path for path in Path(orders.silver.path or "").rglob("*.parquet") if "bucket=-1" not in str(path)}
    append_records(orders, a="2", b="1")
    orders.merge()
    # Simulate OPTIMIZE and a VACUUM with a shorter retention. The control rows are in separate files and survive.
    for path in before:
        path.unlink()
    tables = read_versions(lake.root, "t")
    for name in ("named", None):
        with pytest.raises(NotFound, match=rf"files of version {version} were removed") as missing:
            orders.snapshot(name, at=version, keep=None if name is None else "90 days")
        assert (missing.value.name, orders.snapshots(), read_versions(lake.root, "t")) == (
            "SNAPSHOT_NOT_FOUND",
            [],
            tables,
        )
