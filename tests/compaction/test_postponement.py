"""A run postpones a clean that would remove little, and cleans after it has published."""

from __future__ import annotations

from dataclasses import replace

import pytest

from lakelog import Lake
from lakelog.errors import Conflict, Damaged
from lakelog.model.cleaning_policy import PartitionLog, Segment, decide
from lakelog.model.config import TopicConfig
from lakelog.run import steps
from lakelog.run.steps import StepResult
from tests.compaction.topics import DAY
from tests.job.idle_lakes import unpack
from tests.job.runs import run

LAG = {"max.compaction.lag.ms": str(30 * DAY)}
# A first load with a week of changes, and the next week's changes in the active segment.
LOAD = Segment(base=0, end=1000, records=1000, octets=50_000, first_ms=DAY, largest_ms=8 * DAY)
WEEK = Segment(base=1000, end=1100, records=100, octets=5000, first_ms=9 * DAY, largest_ms=9 * DAY)
LOG = PartitionLog(partition=0, start=0, end=1100, active=1000, checkpoint=0, segments=(LOAD, WEEK))


def start_at(first_ms):
    return replace(LOG, segments=(replace(LOAD, first_ms=first_ms), WEEK))


@pytest.mark.parametrize(
    ("log", "settings", "live_keys", "now", "reason"),
    [
        pytest.param(LOG, LAG, 950, 10 * DAY, "postponed", id="few removable records"),
        pytest.param(LOG, LAG, 550, 10 * DAY, "postponed", id="half are removable"),
        pytest.param(LOG, LAG, 549, 10 * DAY, "dirty-ratio", id="most are removable"),
        pytest.param(LOG, LAG, 950, 31 * DAY, "postponed", id="the end of the lag"),
        pytest.param(LOG, LAG, 950, 31 * DAY + 1, "max-compaction-lag", id="past the lag"),
        pytest.param(LOG, LAG, None, 10 * DAY, "dirty-ratio", id="an explicit clean"),
        pytest.param(LOG, {"max.compaction.lag.ms": str(2**63 - 1)}, 950, 10 * DAY, "dirty-ratio", id="no lag"),
        pytest.param(LOG, {**LAG, "min.cleanable.dirty.ratio": "0.5"}, 950, 10 * DAY, "dirty-ratio", id="own ratio"),
        pytest.param(start_at(None), LAG, 950, 10 * DAY, "dirty-ratio", id="no timestamp"),
        pytest.param(start_at(0), LAG, 950, 10 * DAY, "dirty-ratio", id="an ignored timestamp"),
        pytest.param(start_at(999 * DAY), LAG, 950, 10 * DAY, "dirty-ratio", id="a future timestamp"),
        pytest.param(replace(LOG, start=900), LAG, 950, 10 * DAY, "dirty-ratio", id="live keys below the start"),
    ],
)
def test_only_a_clean_that_the_lag_will_force_is_postponed(log, settings, live_keys, now, reason):
    decision = decide(log, TopicConfig(settings), now=now, live_keys=live_keys)
    assert (decision.reason, decision.selected) == (reason, reason != "postponed")


def test_a_ratio_of_the_lake_counts_as_the_topics_own():
    config = TopicConfig(LAG, {"log.cleaner.min.cleanable.ratio": "0.5"})
    assert decide(LOG, config, now=10 * DAY, live_keys=950).reason == "dirty-ratio"


@pytest.mark.parametrize("is_raised", [False, True], ids=["returned", "raised"])
@pytest.mark.parametrize(
    ("failing", "expected"),
    [
        (["check"], ["check", "clean"]),
        (["publish"], ["check", "publish", "clean"]),
        (["publish", "clean"], ["check", "publish", "clean"]),
        (["clean"], ["check", "publish", "clean"]),
        (["snapshot"], []),
    ],
)
def test_a_run_cleans_after_a_failed_audit_or_publish(failing, expected, is_raised, tmp_path, monkeypatch):
    errors = dict(zip(failing, [Conflict("the first"), Damaged("the second")], strict=False))

    def build_step(error):
        def step(work, on_progress):
            if error is not None and is_raised:
                raise error
            return StepResult("skipped" if error is None else "failed", error=error)

        return step

    for name in list(steps.STEPS):
        monkeypatch.setitem(steps.STEPS, name, build_step(errors.get(name)))
    report = run(Lake(str(unpack(tmp_path) / "lake")), "prices")

    assert [step.step for step in report.steps] == ["append", "merge", "snapshot", *expected]
    assert [step.step for step in report.steps if step.outcome == "failed"] == failing
    assert (report.exit_code, report.error["message"]) == (Conflict.exit_code, "the first")
