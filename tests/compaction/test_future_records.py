"""A record from the future keeps no segment from being cleaned within ``max.compaction.lag.ms``."""

import pytest

from lakelog.model.cleaning_policy import PartitionLog, Segment, decide
from lakelog.model.config import TopicConfig

DAY = 86_400_000
YEAR_2099 = 4_070_908_800_000
SETTINGS = {"max.compaction.lag.ms": 30 * DAY, "min.compaction.lag.ms": DAY, "min.cleanable.dirty.ratio": 1.0}


@pytest.mark.parametrize(("days", "reason"), [(31, "below-ratio"), (32, "max-compaction-lag")])
def test_the_lags_run_from_the_append(days, reason):
    segment = Segment(0, 9, 9, 90, first_ms=YEAR_2099, largest_ms=YEAR_2099, opened_ms=DAY, appended_ms=2 * DAY)
    log = PartitionLog(0, start=0, end=9, active=9, checkpoint=0, segments=(segment,))
    assert decide(log, TopicConfig(SETTINGS), now=days * DAY).reason == reason


@pytest.mark.long
def test_a_segment_that_starts_in_2099_is_rolled_and_cleaned(lake, clock):
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=SETTINGS)
    topic.append([{"key": "a", "value": "secret", "timestamp": YEAR_2099}, {"key": "a", "value": "new"}])
    clock.tick(31 * DAY)
    assert topic.clean().records == 1
    assert [row["value"] for row in topic.read().collect()] == ["new"]
