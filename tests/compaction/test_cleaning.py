"""Log compaction removes superseded records without changing the latest table."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from typing import Any

import pytest

from jobs.clean import main
from lakelog import Lake, Merged, Topic
from lakelog.api.operations import merge
from lakelog.compaction import bitmaps, removals, rewrite
from lakelog.errors import LogIncomplete, OffsetOutOfRange
from tests.compaction.topics import AT_ONCE, DAY, read_latest
from tests.conftest import NOON, CliResult, Clock
from tests.tables import read_versions


def read_log(topic: Topic) -> list[Any]:
    return topic.read().select("partition", "offset", "key", "timestamp", "tombstone").collect()


def fold(rows: list[Any], *, versioned: bool) -> dict[bytes, tuple[int, int, bool]]:
    """Compute each key's latest (partition, offset, tombstone) in plain Python."""
    best: dict[bytes, Any] = {}
    for row in rows:
        key, rank = bytes(row["key"]), (row["timestamp"] if versioned else 0, row["offset"])
        if key not in best or best[key][0] < rank:
            best[key] = (rank, row["partition"], row["offset"], row["tombstone"])
    return {key: winner for key, (_, *winner) in best.items()}  # type: ignore[misc]


def select_live(folded: dict[bytes, tuple[int, int, bool]]) -> dict[bytes, int]:
    return {key: offset for key, (_, offset, tombstone) in folded.items() if not tombstone}


def make_records(numbers: list[int], *, deletes: float, seed: int) -> list[dict[str, Any]]:
    rng = random.Random(seed)
    return [
        {
            "key": b"k%d" % number,
            "value": None if rng.random() < deletes else b"v%d" % place,
            "timestamp": NOON - rng.randrange(1, 1000),
        }
        for place, number in enumerate(numbers)
    ]


@pytest.mark.long
def test_clean_broadcasts_one_row_for_64_offsets(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    broadcast = []

    def count_rows(rows: Any, count: int) -> Any:
        assert rows.count() == count
        broadcast.append(count)
        return bitmaps.hint_join(rows, count)

    for module in (removals, rewrite):
        monkeypatch.setattr(module, "hint_join", count_rows)
    topic = lake.create_topic("t", key="INT", value="INT", settings=AT_ONCE)
    topic.append([{"key": key, "value": None if key in (63, 64, 191) else key} for key in range(200)])
    topic.append([{"key": key, "value": 0} for key in (0, 127, 128)])
    topic.merge()
    topic.roll()
    for removed in ({0, 127, 128}, {0, 127, 128, 63, 64, 191}):
        topic.clean()
        assert {row["offset"] for row in read_log(topic)} == set(range(203)) - removed
        clock.tick(DAY)
    assert broadcast == [4, 3, 3, 3], "the winners and the removed records of each clean"


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["timestamp", "offset"])
def test_clean_keeps_only_winners_and_active_segment(lake: Lake, clock: Clock, strategy: str) -> None:
    versioned = strategy == "timestamp"
    topic = lake.create_topic("t", partitions=2, settings={**AT_ONCE, "compaction.strategy": strategy})
    rng = random.Random(3)
    for seed in range(3):
        topic.append(make_records([rng.randrange(30) for _ in range(60)], deletes=0.3, seed=seed))
        rolled = topic.roll()
    topic.append(make_records([1, 1, 2], deletes=0, seed=9))
    rows = read_log(topic)
    before = fold(rows, versioned=versioned)
    ends = {part.partition: part.log_end_offset for part in topic.status().partitions}

    planned = topic.clean(dry_run=True)
    cleaned = topic.clean()

    assert {**planned.to_dict(), "dry_run": False} == cleaned.to_dict(), "the dry run matches the real run"
    winners = {(partition, offset) for partition, offset, _ in before.values()}
    active = {(row["partition"], row["offset"]) for row in rows if row["offset"] >= rolled.segments[row["partition"]]}
    left = read_log(topic)
    assert {(row["partition"], row["offset"]) for row in left} == winners | active
    assert len(left) == len(winners | active) == len(rows) - cleaned.records < len(rows) - 60
    assert fold(left, versioned=versioned) == before
    assert read_latest(topic) == select_live(before)
    assert cleaned.stamped == sum(tombstone for _, _, tombstone in before.values()) > 3
    assert {part.partition: part.log_end_offset for part in topic.status().partitions} == ends
    assert topic.verify().problems == []

    tables = read_versions(lake.root, "t")
    again = topic.clean()
    assert (again.records, again.stamped, again.expired) == (0, 0, 0)
    assert read_versions(lake.root, "t") == tables, "a clean with nothing to do writes nothing"

    clock.tick(DAY)
    expired = topic.clean()
    assert expired.expired == cleaned.stamped
    assert fold(read_log(topic), versioned=versioned) == {key: row for key, row in before.items() if not row[2]}
    assert read_latest(topic) == select_live(before)
    assert topic.deleted().count() == 0
    assert topic.verify().problems == []

    # A record older than an expired delete still loses under a versioned rule, but wins under offset ordering.
    dead = sorted(key for key, (_, _, tombstone) in before.items() if tombstone)[:2]
    late = topic.append([{"key": key, "value": b"late", "timestamp": 0, "partition": before[key][0]} for key in dead])
    merged = topic.merge()
    reported = (
        [{"partition": before[key][0], "key": key.decode(), "lost_to": before[key][1]} for key in dead]
        if versioned
        else []
    )
    named = [
        {name: example[name] for name in ("partition", "key", "lost_to")}
        for example in merged.late_after_delete_examples
    ]
    assert sorted(named, key=lambda one: one["key"]) == reported
    late_ranges = {part: range(*span) for part, span in late.offsets.items()}
    assert all(example["offset"] in late_ranges[example["partition"]] for example in merged.late_after_delete_examples)
    assert merged.late_after_delete == (2 if versioned else 0)
    assert set(read_latest(topic)) == set(select_live(before)) | (set() if versioned else set(dead))
    assert topic.verify().problems == []


@pytest.mark.long
def test_restore_after_clean(lake: Lake) -> None:
    topic = lake.create_topic("t", settings=AT_ONCE)
    topic.append([{"key": b"a", "value": b"1"}, {"key": b"b", "value": b"1"}])
    topic.merge()
    topic.snapshot("before", keep="90 days")
    topic.append([{"key": b"a", "value": b"2"}, {"key": b"b", "value": None}, {"key": b"c", "value": b"1"}])
    topic.roll()
    topic.clean()
    assert [row["offset"] for row in topic.read().collect()] == [2, 3, 4]

    topic.restore("before")

    assert read_latest(topic) == {b"a": 0, b"b": 1}
    topic.append([{"key": b"c", "value": b"3"}])
    topic.merge()
    assert set(read_latest(topic)) == {b"a", b"b", b"c"}
    assert topic.verify().problems == []


@pytest.mark.long
def test_cli_and_job_roll_idle_segments(
    lake: Lake, cli: Callable[..., CliResult], capsys: pytest.CaptureFixture[str]
) -> None:
    """The segment is never rolled explicitly, but its records are years old by the system clock."""
    topic = lake.create_topic("t", settings=AT_ONCE)
    topic.append([{"key": b"a", "value": b"1", "timestamp": NOON}, {"key": b"a", "value": b"2", "timestamp": NOON}])
    before = read_versions(lake.root, "t")
    answer = cli(f"--root {lake.root} clean t --dry-run")
    assert (answer.code, answer.out.splitlines()) == (
        0,
        [
            "t: would clean: 1 record to remove; log 4 bytes -> 2 bytes",
            "  partition 0: cleaned (dirty-ratio), dirty ratio 100% of 4 bytes",
            "    segment [0, 2): 1 superseded, 1 kept",
        ],
    )
    assert read_versions(lake.root, "t") == before

    assert main(["--root", lake.root, "--topic", "t"]) == 0
    assert '"superseded": 1' in capsys.readouterr().out
    assert [row["offset"] for row in topic.read().collect()] == [1]
    topic.append([{"key": b"a", "value": b"3", "timestamp": NOON}])
    answer = cli(f"--root {lake.root} clean t --json")
    assert (answer.code, json.loads(answer.out)["partitions"][0]["to_dirty"]) == (0, 3)
    assert [row["offset"] for row in topic.read().collect()] == [2]
    assert main(["--root", lake.root, "--topic", "nope"]) == 5


@pytest.mark.long
def test_clean_closes_an_old_active_segment(lake: Lake, clock: Clock) -> None:
    topic = lake.create_topic("t", settings={**AT_ONCE, "segment.ms": str(DAY)})
    topic.append([{"key": b"a", "value": b"1"}, {"key": b"a", "value": b"2"}])
    assert topic.clean().records == 0, "the active segment is never cleaned"
    clock.tick(DAY + 1)

    planned = topic.clean(dry_run=True)
    cleaned = topic.clean()

    assert {**planned.to_dict(), "dry_run": False} == cleaned.to_dict()
    assert cleaned.records == 1
    assert [row["offset"] for row in topic.read().collect()] == [1]


@pytest.mark.long
def test_unmerged_records_are_not_cleaned(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", settings={"segment.bytes": 14, "min.cleanable.dirty.ratio": 0})
    for value in (b"1" * 20, b"2" * 20):
        topic.append([{"key": b"a", "value": value}])
    merge_topic, later = merge.merge_topic, iter([b"3" * 20, b"4" * 20, b"5" * 20])

    def overtaken(context) -> Merged:
        merged = merge_topic(context)
        for value in later:
            topic.append([{"key": b"a", "value": value}, {"key": b"k" + value[:1], "value": value}])
        return merged

    monkeypatch.setattr(merge, "merge_topic", overtaken)
    assert topic.clean(force=True).records == 1
    monkeypatch.undo()
    assert [row["offset"] for row in topic.read().orderBy("offset").collect()] == [1, *range(2, 8)]
    topic.merge()
    assert read_latest(topic) == {b"a": 6, b"k3": 3, b"k4": 5, b"k5": 7}
    assert topic.verify().problems == []


@pytest.mark.soak
def test_removed_barrier_forces_bootstrap(lake: Lake) -> None:
    """The record after the barrier has a lower version, so a reader that missed the barrier would ignore it."""
    config = {"compaction.strategy": "column", "compaction.strategy.column": "v", "min.cleanable.dirty.ratio": "0"}
    topic = lake.create_topic("t", key="STRING", value="v INT", settings=config)
    topic.append([{"key": "a", "value": {"v": 5}}])
    topic.merge()
    topic.snapshot("s", keep="9 days")
    position = topic.bootstrap("s").position
    topic.truncate("s")
    topic.append([{"key": "a", "tombstone": True}])
    topic.append([{"key": "a", "value": {"v": 3}}])
    topic.merge()
    assert topic.validate(position).answer == "VALID", "the log still has the barrier"
    topic.roll()
    assert topic.clean().records == 1
    assert [row["v"] for row in topic.latest().collect()] == [3]

    assert topic.validate(position).answer == "SNAPSHOT"
    with pytest.raises(OffsetOutOfRange, match="deletes below 2 were removed"):
        topic.read(since=position)
    with pytest.raises(LogIncomplete):
        topic.restore("s", log="keep")
    verified = topic.verify()
    assert (verified.problems, verified.share, verified.base) == ([], 0.0, None), (
        "no snapshot covers the removed records, which is not an error"
    )
    (reported,) = topic.repair().done
    assert "could not be recomputed" in reported and "take a snapshot" in reported

    topic.snapshot("later")
    verified = topic.verify()
    assert (verified.problems, verified.share, verified.keys) == ([], 1.0, 1)
    assert topic.validate(position).snapshot == "later"
    assert topic.truncate("later").to_offsets == {0: 3}
    assert [row["v"] for row in topic.latest().collect()] == [3]
