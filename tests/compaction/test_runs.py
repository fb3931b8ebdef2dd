"""What daily runs remove from the log, and when."""

from __future__ import annotations

import pytest

from tests.compaction.topics import DAY
from tests.job.runs import run

CONFIG = {
    "compaction.strategy": "timestamp",
    "max.compaction.lag.ms": 30 * DAY,
    "maintenance.interval.ms": 0,
    "publish.table": True,
}


@pytest.mark.long
@pytest.mark.required
def test_runs_wait_for_the_lag_and_no_longer(lake, clock):
    topic = lake.create_topic("t", key="INT", value="INT", config=CONFIG)

    def run_after(ms):
        clock.tick(ms)
        report = run(lake, "t")
        assert (report.error, report.published["state"]) == (None, "current")
        return report.step("clean").report["partitions"][0]["reason"]

    def read_offsets():
        return set(topic.read().toArrow()["offset"].to_pylist())

    topic.append([{"key": key, "value": key} for key in range(20)])
    topic.append([{"key": 18, "value": 0}, {"key": 19, "value": None}])
    assert run_after(8 * DAY) == "postponed"
    assert topic.plan_cleaning(roll_idle=True).records == 2, "an explicit clean does not wait"
    assert (run_after(22 * DAY), read_offsets()) == ("postponed", set(range(22)))
    assert (run_after(1), read_offsets()) == ("max-compaction-lag", set(range(22)) - {18, 19})
    assert (run_after(DAY), read_offsets()) == ("nothing-dirty", set(range(22)) - {18, 19, 21})
    assert topic.deleted().count() == 0
