"""A deleted value leaves a quiet topic."""

import pytest

from lakelog.model.config import MAX_LAG, TopicConfig, parse
from tests.compaction.topics import DAY
from tests.erasure.people import deliver, init_people


@pytest.mark.parametrize(
    ("given", "lag"),
    [
        ({}, 30 * DAY),
        ({"snapshot.retention.ms": -1}, 30 * DAY),
        ({"snapshot.retention.ms": 90 * DAY}, 90 * DAY),
        ({"min.compaction.lag.ms": str(60 * DAY)}, 60 * DAY),
        ({MAX_LAG: 5}, 5),
    ],
)
def test_the_lag_keeps_the_time_for_reverts(given, lag):
    assert TopicConfig(parse(given)).number(MAX_LAG) == lag


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_scheduled_runs_remove_a_deleted_value(lake, clock, tmp_path):
    deliver(tmp_path / "in", "d1.csv", "1,one,1,I", "2,secret,1,I", "2,secret,2,D")
    settings = {"min.cleanable.dirty.ratio": 1, "maintenance.interval.ms": 0}
    config = init_people(lake, tmp_path / "in", settings=settings)
    topic = lake.topic("people")
    for days, is_stored in [(0, True), (29, True), (2, True), (2, False)]:
        clock.tick(days * DAY)
        lake.run(config)
        assert ["secret" in str(rows.collect()) for rows in (topic.read(), topic.deleted())] == [is_stored] * 2
