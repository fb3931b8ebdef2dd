"""Size limits on cleaning, no-op cleans, and cleaner metrics."""

from __future__ import annotations

import json
from typing import Any

import pytest

from lakelog import Lake, Topic
from lakelog.api.binding.access import get_context
from lakelog.compaction import clean, version_retention
from lakelog.compaction import rewrite as cleaner_rewrite
from lakelog.errors import Conflict
from lakelog.model.results import CleaningStatus
from lakelog.storage import tables
from tests.conftest import Clock
from tests.tables import read_versions

DAY = 86_400_000
FULL = {"segment.bytes": 14, "min.cleanable.dirty.ratio": 0}


def fill_segments(topic: Topic, *keys: str) -> None:
    """Append one 21-byte record per segment, then roll."""
    for number, key in enumerate(keys):
        topic.append(
            [
                {"key": key.encode(), "value": b"%020d" % number, "partition": partition}
                for partition in range(topic.partitions)
            ]
        )
    topic.roll()


def read_log(topic: Topic) -> list[tuple[int, int, bytes]]:
    rows = topic.read().select("partition", "offset", "key").collect()
    return [(row["partition"], row["offset"], bytes(row["key"])) for row in rows]


@pytest.mark.long
def test_clean_resumes_after_failed_commit(
    lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    topic = lake.create_topic("t", settings={**FULL, "max.compaction.lag.ms": 1000})
    fill_segments(topic, "a", "a", "b", "b", "c", "b", "a")
    clock.tick(8000)
    monkeypatch.setattr(clean, "MAX_COMMIT_BYTES", 50)
    rewrite, runs = cleaner_rewrite.rewrite, []

    def counted(log: Any, removals: Any, end: Any, run: Any) -> int:
        runs.append([segment.base for _, segment in run])
        if len(runs) == 2:
            raise Conflict("Commit conflict.")
        return rewrite(log, removals, end, run)

    monkeypatch.setattr(cleaner_rewrite, "rewrite", counted)
    planned, cleaned = topic.clean(dry_run=True), topic.clean()
    (failed,) = cleaned.partitions
    assert (planned.records, cleaned.records, failed.error, failed.to_dirty) == (4, 2, "Commit conflict.", 0)
    assert [offset for _, offset, _ in read_log(topic)] == [2, 3, 4, 5, 6], "the first commit is kept"
    reported = [
        (segment.base, segment.superseded, segment.superseded_octets, segment.dropped_octets)
        for segment in planned.partitions[0].segments
        if segment.dropped
    ]
    assert reported == [(0, 1, 21, 21), (1, 1, 21, 21), (2, 1, 21, 21), (3, 1, 21, 21)]
    overdue = "t: compaction of partition 0 is overdue by 7 s (max.compaction.lag.ms) and did not run: Commit conflict."
    assert caplog.messages.count(overdue) == 1
    assert topic.verify().problems == []
    again = topic.clean()
    assert runs == [[0, 1], [2, 3], [2, 3]], "at most 50 bytes per commit; only the failed one is repeated"
    assert (again.records, again.failure, again.partitions[0].to_dirty) == (2, None, 7)
    assert caplog.messages.count(overdue) == 1, "no warning after a successful clean"
    assert [offset for _, offset, _ in read_log(topic)] == [4, 5, 6]
    assert topic.verify().problems == []


@pytest.mark.long
def test_one_commit_rewrites_several_partitions(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The number of commits depends on the data size, not on the number of partitions."""
    runs: list[list[tuple[int, int]]] = []
    rewrite = cleaner_rewrite.rewrite

    def noted(log: Any, removals: Any, end: Any, run: Any) -> int:
        runs.append([(index, segment.base) for index, segment in run])
        return rewrite(log, removals, end, run)

    monkeypatch.setattr(cleaner_rewrite, "rewrite", noted)
    topic = lake.create_topic("t", partitions=5, settings=FULL)
    fill_segments(topic, "a", "a", "b")
    before = topic.status().bronze_version
    assert topic.clean().records == 5
    assert runs == [[(partition, 0) for partition in range(5)]]
    assert topic.status().bronze_version - before == 3, (
        "one commit each for the state, the segments and the checkpoints"
    )
    looked_at = [
        row["version"] - json.loads(row["userMetadata"])["checked"]
        for row in tables.read_history(topic.spark, get_context(topic).log.table, 3)
    ]
    assert looked_at == [1, 1, 1], "each commit marks the previous one as checked"
    fill_segments(topic, "b")
    monkeypatch.setattr(clean, "MAX_COMMIT_BYTES", 70)
    monkeypatch.setattr(clean, "MAX_COMMIT_SEGMENTS", 2)
    assert topic.clean().records == 5
    assert runs[1:] == [[(0, 2), (1, 2)], [(2, 2), (3, 2)], [(4, 2)]]
    assert read_log(topic) == [
        (partition, offset, key) for partition in range(5) for offset, key in ((1, b"a"), (3, b"b"))
    ]
    assert topic.verify().problems == []


@pytest.mark.long
def test_bounded_cleans_match_unbounded_clean(lake: Lake) -> None:
    whole, bounded = (lake.create_topic(name, partitions=2, settings=FULL) for name in ("whole", "bounded"))
    for topic in (whole, bounded):
        fill_segments(topic, "a", "b", "a", "c", "b", "a")
    cleaned, steps = whole.clean(), []
    while not steps or any(part.selected for part in steps[-1].partitions):
        planned = bounded.clean(dry_run=True, max_bytes=90)
        steps.append(bounded.clean(max_bytes=90))
        assert {**planned.to_dict(), "dry_run": False} == steps[-1].to_dict()
        dirty = [
            segment
            for part in steps[-1].partitions
            for segment in part.segments
            if part.from_dirty <= segment.base < part.to_dirty
        ]
        assert sum(segment.octets for segment in dirty) <= 90
    assert len(steps) == 4, "252 bytes at 90 per clean, plus a final no-op"
    assert [step.records for step in steps if step.records] and sum(
        step.records for step in steps
    ) == cleaned.records == 6
    assert (
        read_log(bounded)
        == read_log(whole)
        == [(index, offset, key) for index in (0, 1) for offset, key in ((3, b"c"), (4, b"b"), (5, b"a"))]
    )
    assert steps[-1].octets_after == cleaned.octets_after == 126
    assert bounded.verify().problems == []


@pytest.mark.long
def test_cleaner_metrics_before_and_after_clean(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    config = {"segment.bytes": 14, "delete.retention.ms": DAY, "max.compaction.lag.ms": 1000}
    topic = lake.create_topic("t", settings=config)

    def told() -> CleaningStatus | None:
        native, lag = Lake(lake.root, clock=clock).topic("t"), topic.lag(cleaning=True).cleaning
        assert lag == topic.status().cleaning == native.status().cleaning == native.lag(cleaning=True).cleaning
        assert topic.lag().cleaning is None
        return lag

    for value in (b"1" * 20, b"2" * 20):
        topic.append([{"key": b"a", "value": value, "timestamp": clock.now}])
    topic.append([{"key": b"d", "value": None, "timestamp": clock.now}])
    topic.roll()
    assert told() == CleaningStatus(43, 1.0, 0, 0)
    figures = {
        "max-dirty-percent": 100,
        "uncleanable-partitions-count": 0,
        "max-compaction-delay-secs": 0,
        "time-since-last-run-ms": -1,
    }
    cleaned = topic.clean()
    assert (cleaned.metrics, cleaned.partitions[0].reason) == (figures, "dirty-ratio")
    tables = read_versions(lake.root, "t")

    def unwanted(*_: Any, **__: Any) -> None:
        raise AssertionError("records are read")

    with monkeypatch.context() as patched:
        patched.setattr("lakelog.compaction.removals.build_segment_filter", unwanted)
        patched.setattr(version_retention.bronze, "read_records", unwanted)
        assert (topic.clean().records, topic.clean(dry_run=True).records) == (0, 0)
    assert read_versions(lake.root, "t") == tables, "a clean with nothing to do writes nothing"

    clock.tick(DAY)
    after = {"cleaned_age_ms": DAY, "bytes_before": 43, "bytes_after": 22}
    assert told() == CleaningStatus(22, 0.0, 0, 1, **after)
    topic.append([{"key": b"a", "value": b"3" * 20, "timestamp": clock.now}])
    topic.roll()
    clock.tick(5000)
    assert told() == CleaningStatus(43, round(21 / 43, 6), 4000, 1, **{**after, "cleaned_age_ms": DAY + 5000})
    planned, cleaned = topic.clean(dry_run=True), topic.clean()
    figures |= {"max-dirty-percent": 48, "max-compaction-delay-secs": 4, "time-since-last-run-ms": DAY + 5000}
    assert (planned.metrics, cleaned.metrics, cleaned.partitions[0].reason) == (figures, figures, "max-compaction-lag")
    assert (cleaned.records, cleaned.expired, read_log(topic)) == (2, 1, [(0, 3, b"a")])
    reasons = ("superseded_octets", "expired_octets", "unkeyed_octets", "dropped_octets")
    assert [cleaned.partitions[0].total(name) for name in reasons] == [21, 1, 0, 22]
    assert told() == CleaningStatus(21, 0.0, 0, 0, cleaned_age_ms=0, bytes_before=43, bytes_after=21)
