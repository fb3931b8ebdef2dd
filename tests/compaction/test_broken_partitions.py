"""A partition that cannot be read or cleaned is reported, and the others are cleaned."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from lakelog import Lake
from lakelog.compaction import rewrite as cleaner_rewrite
from lakelog.errors import Conflict
from tests.compaction.topics import AT_ONCE, DAY
from tests.conftest import Clock
from tests.storage.deltars.damages import list_data_files

pytestmark = pytest.mark.long


def test_failed_partition_is_excluded_from_counts(lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", partitions=2, settings={**AT_ONCE, "segment.bytes": 14})
    both = [(b"a", b"1" * 20), (b"a", b"2" * 20), (b"d", None), (b"e", b"3" * 20)]
    for key, value in both:
        topic.append([{"key": key, "value": value, "partition": partition} for partition in (0, 1)])
    topic.clean()
    topic.append([{"key": b"e", "value": b"4" * 20, "partition": partition} for partition in (0, 1)])
    topic.append([{"key": b"z", "value": b"5" * 20, "partition": partition} for partition in (0, 1)])
    clock.now += DAY
    planned = topic.clean(dry_run=True)
    assert (planned.records, planned.expired) == (4, 2), "the earlier e and the tombstone, per partition"
    rewrite, asked = cleaner_rewrite.rewrite, []

    def stopped(log: Any, rows: Any, end: Any, run: Any, *args: Any, **kwargs: Any) -> int:
        asked.append(sorted({index for index, _ in run}))
        if 1 in asked[-1]:
            raise Conflict("Commit conflict.")
        return rewrite(log, rows, end, run, *args, **kwargs)

    monkeypatch.setattr(cleaner_rewrite, "rewrite", stopped)
    result = topic.clean()
    assert asked == [[0, 1], [0], [1]], "together first, then separately"
    failed = result.partitions[1]
    assert (failed.error, failed.to_dirty, failed.total("dropped")) == (
        "Commit conflict.",
        failed.from_dirty,
        0,
    )
    assert (result.records, result.expired) == (2, 1)
    assert result.octets_before == planned.octets_before
    assert result.octets_before - result.octets_after == (planned.octets_before - planned.octets_after) // 2
    monkeypatch.undo()
    again = topic.clean()
    assert (again.records, again.expired, again.octets_before, again.octets_after) == (
        2,
        1,
        result.octets_after,
        planned.octets_after,
    )


def test_unreadable_partition_does_not_stop_others(lake: Lake, clock: Clock) -> None:
    config = {
        **AT_ONCE,
        "segment.bytes": 14,
        "cleanup.policy": "compact,delete",
        "retention.ms": 9 * DAY,
        "compaction.strategy": "timestamp",
    }
    topic = lake.create_topic(
        "t", partitions=2, settings={**config, "delete.retention.ms": 0, "tombstone.version.retention.ms": 1}
    )
    for key, value in [(b"a", b"1" * 20), (b"a", b"2" * 20), (b"d", None), (b"e", b"3" * 20)]:
        topic.append(
            [{"key": key, "value": value, "partition": partition, "timestamp": clock.now} for partition in (0, 1)]
        )
    topic.clean()
    clock.tick(1)
    (closed,) = list_data_files(Path(lake.root, "t", "bronze", "partition=0", "segment=1"))
    closed.write_bytes(b"garbage")
    planned = topic.clean(dry_run=True, force=True)
    result = topic.clean(force=True)
    assert {**planned.to_dict(), "dry_run": False} == result.to_dict()
    failed, cleaned = result.partitions
    assert (failed.selected, failed.reason, failed.segments, failed.error_code) == (False, "error", [], 70)
    assert closed.name in str(failed.error)
    assert (cleaned.error, cleaned.reason, cleaned.total("expired"), result.records, result.expired) == (
        None,
        "forced",
        1,
        1,
        1,
    )
    assert result.failure is not None and (result.failure.exit_code, "partition 0: " in str(result.failure)) == (
        70,
        True,
    )
    assert result.metrics["uncleanable-partitions-count"] == 1
    log = topic.read().filter("partition = 1").select("offset", "key").collect()
    assert [(row["offset"], bytes(row["key"])) for row in log] == [(1, b"a"), (3, b"e")]
    assert [row["_partition"] for row in topic.deleted().collect()] == [0], (
        "the unreadable partition keeps its tombstone"
    )
    clock.tick(DAY)
    again = topic.clean(force=True)
    # The check for late records reads all partitions, so no version is dropped while one is unreadable.
    assert (again.forgotten, again.partitions[0].reason) == (0, "error")
