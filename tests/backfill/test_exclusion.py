"""Two backfills of one topic, on storage without locks."""

import pytest

from lakelog import Conflict
from lakelog.backfill import exclusion
from lakelog.backfill.rebuild import Rebuild
from lakelog.run.leases.lease import LEASE_LOST, LEASE_MS, RUN_IN_PROGRESS
from tests.backfill.project import Project
from tests.interleaving import run_before_first_call

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]


def test_a_second_backfill_is_refused_and_one_that_has_stalled_does_not_switch(lake, clock, tmp_path, monkeypatch):
    monkeypatch.setattr(exclusion, "get_lock_path", lambda spark, table: None)
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    project.source["select"] = "id, line, email, amount * 100 AS amount"

    def overlap():
        assert project.stop(Conflict).name == RUN_IN_PROGRESS
        project.run()
        clock.tick(LEASE_MS + 1)
        project.backfill(dry_run=True)

    run_before_first_call(monkeypatch, Rebuild, "prepare", overlap)
    assert project.stop(Conflict).name == LEASE_LOST
    project.backfill()
    assert project.read() == [(1, 1000)]
