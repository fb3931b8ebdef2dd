"""Partition selection from segment sizes and timestamps, without Spark."""

from __future__ import annotations

from dataclasses import replace

import pytest

from lakelog.compaction.removals import RemovalCounts, Removals
from lakelog.compaction.rewrite import plan_commits
from lakelog.model.cleaning_policy import (
    Decision,
    PartitionLog,
    Segment,
    apply_byte_limit,
    decide,
    group_segments,
)
from lakelog.model.config import TopicConfig

DAY = 86_400_000


def make_log(*segments: tuple[int, int, int], checkpoint: int = 0) -> PartitionLog:
    """Build a log of closed (end, records, bytes) segments with timestamp 1, and an empty active segment."""
    base, built = 0, []
    for end, records, size in segments:
        built.append(Segment(base, end, records, size, 1, 1))
        base = end
    return PartitionLog(0, 0, base, base, checkpoint, (*built, Segment(base, base, 0, 0, None, -1)))


def test_zero_byte_records_are_dirty() -> None:
    """In Kafka every record has a size. A delete of an empty key must count too, or it might never be cleaned."""
    always = TopicConfig({"min.cleanable.dirty.ratio": "0"})
    empty = decide(make_log((3, 2, 20), (4, 1, 0), checkpoint=3), always, now=DAY)
    assert (empty.selected, empty.reason, empty.cleanable_octets, empty.clean_octets) == (True, "dirty-ratio", 1, 20)
    none = decide(make_log((3, 2, 20), (4, 0, 0), checkpoint=3), always, now=DAY)
    assert (none.selected, none.reason) == (False, "nothing-dirty")
    late = TopicConfig({"max.compaction.lag.ms": "1000"})
    overdue = decide(make_log((3, 2, 2000), (4, 1, 0), checkpoint=3), late, now=DAY)
    assert (overdue.selected, overdue.reason) == (True, "max-compaction-lag")


def test_dirty_ratio_counts_bytes() -> None:
    half = TopicConfig({"min.cleanable.dirty.ratio": "0.5"})
    assert not decide(make_log((2, 2, 30), (4, 2, 30), checkpoint=2), half, now=DAY).selected, (
        "greater than, not at least"
    )
    assert decide(make_log((2, 2, 30), (4, 2, 31), checkpoint=2), half, now=DAY).selected


def decide_bounded(*args: PartitionLog, most: int) -> list[Decision]:
    always = TopicConfig({"min.cleanable.dirty.ratio": "0"})
    logs = {place: replace(partition_log, partition=place) for place, partition_log in enumerate(args)}
    return list(
        apply_byte_limit(
            {index: decide(partition_log, always, now=DAY) for index, partition_log in logs.items()}, logs, most
        ).values()
    )


def test_bounded_clean_always_makes_progress() -> None:
    sixties = [(end, 1, 60) for end in range(1, 9)]
    ends: list[int] = []
    while not ends or ends[-1] < 8:
        ends.append(decide_bounded(make_log(*sixties, checkpoint=ends[-1] if ends else 3), most=100)[0].to)
    assert ends == [4, 5, 6, 7, 8]
    assert decide_bounded(make_log(*sixties, checkpoint=3), most=10)[0].to == 4, "at least one segment"
    assert decide_bounded(make_log(*sixties, checkpoint=3), most=120)[0].to == 5


def test_commits_are_bounded_by_bytes_and_segments() -> None:
    places = [
        (partition, segment)
        for partition, size in ((0, 30), (1, 60))
        for segment in make_log((2, 2, size), (4, 2, size), (6, 2, size)).closed
    ]

    def runs(size: int, count: int) -> list[list[tuple[int, int]]]:
        return [
            [(partition, segment.base) for partition, segment in run] for run in group_segments(places, size, count)
        ]

    assert runs(1000, 4) == [[(0, 0), (0, 2), (0, 4), (1, 0)], [(1, 2), (1, 4)]]
    assert runs(90, 4) == [[(0, 0), (0, 2), (0, 4)], [(1, 0)], [(1, 2)], [(1, 4)]]
    assert runs(10, 4) == [[place] for place in ((0, 0), (0, 2), (0, 4), (1, 0), (1, 2), (1, 4))], (
        "at least one segment"
    )


def test_segments_that_keep_their_head_get_own_commits_in_log_order() -> None:
    large = 1 << 30
    segments = make_log((10, 10, 30), (20, 10, large), (30, 10, large), (40, 10, large), (50, 10, 30)).closed
    firsts = {0: 9, 10: 16, 20: 29, 30: 35, 40: 49}
    removals = Removals({(0, base): RemovalCounts(first=first) for base, first in firsts.items()})
    commits = plan_commits([(0, segment) for segment in segments], removals, max_bytes=9 * large, max_segments=9)
    assert [[segment.base for _, segment in commit] for commit in commits] == [[0], [10, 20], [30, 40]]


def test_partition_over_budget_is_skipped() -> None:
    """Otherwise its clean segments would be rewritten without reducing its dirty ratio."""
    dirtiest, other = decide_bounded(
        make_log((1, 1, 60), (2, 1, 60)), make_log((1, 1, 60), (2, 1, 60), checkpoint=1), most=120
    )
    assert (dirtiest.selected, dirtiest.to) == (True, 2)
    assert (other.selected, other.reason) == (False, "max-bytes")


def set_segment_timestamp(log: PartitionLog, base: int, largest_ms: int) -> PartitionLog:
    """Return the log with one segment's largest timestamp changed."""
    return replace(
        log,
        segments=tuple(
            replace(segment, largest_ms=largest_ms) if segment.base == base else segment for segment in log.segments
        ),
    )


CLEAN, HALF, NOTHING = (
    make_log((2, 2, 30), (4, 2, 30)),
    make_log((2, 2, 30), (4, 2, 30), checkpoint=2),
    make_log((2, 2, 30), (4, 2, 30), checkpoint=4),
)
ALWAYS, YOUNG = {"min.cleanable.dirty.ratio": "0"}, {"min.cleanable.dirty.ratio": "0", "min.compaction.lag.ms": "10"}


@pytest.mark.parametrize(
    ("config", "given", "force", "decided", "why"),
    [
        (ALWAYS, CLEAN, False, (True, "dirty-ratio", 0, 4), (None, None, "active")),
        (ALWAYS, HALF, False, (True, "dirty-ratio", 2, 4), (None, None, "active")),
        (ALWAYS, NOTHING, False, (False, "nothing-dirty", 4, 4), ("not-selected", "not-selected", "active")),
        (
            {"min.cleanable.dirty.ratio": "0.5"},
            HALF,
            False,
            (False, "below-ratio", 2, 4),
            ("not-selected", "not-selected", "active"),
        ),
        ({"min.cleanable.dirty.ratio": "0.5"}, HALF, True, (True, "forced", 2, 4), (None, None, "active")),
        (
            {"min.cleanable.dirty.ratio": "1"},
            CLEAN,
            False,
            (False, "below-ratio", 0, 4),
            ("not-selected", "not-selected", "active"),
        ),
        (
            {**ALWAYS, "cleanup.policy": "delete"},
            CLEAN,
            True,
            (False, "policy", 0, 4),
            ("not-selected", "not-selected", "active"),
        ),
        (
            YOUNG,
            set_segment_timestamp(CLEAN, 2, DAY - 9),
            False,
            (True, "dirty-ratio", 0, 2),
            (None, "min-compaction-lag", "active"),
        ),
        (YOUNG, set_segment_timestamp(CLEAN, 2, DAY - 10), False, (True, "dirty-ratio", 0, 4), (None, None, "active")),
        (
            YOUNG,
            set_segment_timestamp(HALF, 2, DAY - 9),
            False,
            (False, "nothing-dirty", 2, 2),
            ("not-selected", "min-compaction-lag", "active"),
        ),
        (
            YOUNG,
            set_segment_timestamp(CLEAN, 0, DAY + 5),
            False,
            (False, "nothing-dirty", 0, 0),
            ("min-compaction-lag", "min-compaction-lag", "active"),
        ),
        (YOUNG, set_segment_timestamp(HALF, 0, DAY + 5), False, (True, "dirty-ratio", 2, 4), (None, None, "active")),
        (
            {**YOUNG, "max.compaction.lag.ms": "20"},
            set_segment_timestamp(CLEAN, 0, DAY),
            False,
            (False, "nothing-dirty", 0, 0),
            ("min-compaction-lag", "min-compaction-lag", "active"),
        ),
        (
            {"max.compaction.lag.ms": str(DAY - 2)},
            HALF,
            False,
            (True, "max-compaction-lag", 2, 4),
            (None, None, "active"),
        ),
        (
            {"max.compaction.lag.ms": str(DAY - 1)},
            HALF,
            False,
            (False, "below-ratio", 2, 4),
            ("not-selected", "not-selected", "active"),
        ),
    ],
)
def test_selection_and_skip_reasons(
    config: dict[str, str],
    given: PartitionLog,
    force: bool,
    decided: tuple[bool, str, int, int],
    why: tuple[str | None, ...],
) -> None:
    """Both lag comparisons are strict: newer than now - min lag, and older than now - max lag."""
    decision = decide(given, TopicConfig(config), now=DAY, force=force)
    assert (decision.selected, decision.reason, decision.first_dirty, decision.to) == decided
    assert tuple(decision.get_skip_reason(segment, given.active) for segment in given.segments) == why
