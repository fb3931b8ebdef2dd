"""The heartbeat renews a lease while a step runs or blocks."""

from __future__ import annotations

import json
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.run import steps
from lakelog.run.engines import Engines
from lakelog.run.interrupt import Signals
from lakelog.run.leases import heartbeat, lease
from lakelog.run.leases.holder import LeaseHolder
from lakelog.run.leases.lease import Lease
from lakelog.run.leases.runs_table import get_runs_table, to_arrow
from lakelog.run.run import QUIET, RunRequest, execute
from lakelog.storage.deltars import table as native_table
from lakelog.storage.deltars.table import Table
from tests.job import runs

NOW = 1_800_000_000_000


class Clock:
    """A millisecond clock that runs ``rate`` times as fast as real time."""

    def __init__(self, rate: int) -> None:
        self.begun, self.rate = time.monotonic(), rate

    def __call__(self) -> int:
        return NOW + int((time.monotonic() - self.begun) * 1000) * self.rate


def rows(root: Path) -> list[tuple[int, int]]:
    """Return the sorted (number, expiry) of each lease row."""
    lease_rows = DeltaTable(root / "_lakelog" / "runs").to_pyarrow_dataset().to_table().to_pylist()
    return sorted((json.loads(row["report"])["number"], int(row["ended_at"].timestamp() * 1000)) for row in lease_rows)


def keep(
    root: Path, own_lease: Lease, *, rate: int = 1, seconds: float = 5.0, leases: int = 99
) -> list[tuple[int, int]]:
    """Run the heartbeat for ``seconds`` or until there are ``leases`` rows, and return the rows."""
    with heartbeat.keep_alive(
        SimpleNamespace(root=str(root), clock=Clock(rate), session=None), own_lease, lease_ms=200
    ):  # type: ignore[arg-type]
        until = time.monotonic() + seconds
        while len(rows(root)) < leases and time.monotonic() < until:
            time.sleep(0.02)
    return rows(root)


def test_lease_is_renewed_until_step_ends(tmp_path: Path) -> None:
    root = runs.make(tmp_path / "lake")
    own_lease = Lease("orders", 3, "r", LeaseHolder.here(), NOW, NOW + 200)
    native_table.append(get_runs_table(str(root)), to_arrow(own_lease.row()))
    lease_rows = keep(root, own_lease, seconds=30, leases=4)
    assert [number for number, _ in lease_rows] == [3] * len(lease_rows) and len(lease_rows) >= 4
    assert len({until for _, until in lease_rows}) == len(lease_rows)
    time.sleep(0.5)
    assert rows(root) == lease_rows, "the step has ended"


def test_no_renewal_after_takeover_or_hang(tmp_path: Path) -> None:
    root = runs.make(tmp_path / "lake")
    own_lease = Lease("orders", 3, "r", LeaseHolder.here(), NOW, NOW + 200)
    for number, topic in ((3, "orders"), (4, "orders"), (9, "other")):
        native_table.append(
            get_runs_table(str(root)),
            to_arrow(Lease(topic, number, "x", LeaseHolder.here(), NOW, NOW + 200).row()),
        )
    assert len(keep(root, own_lease, seconds=0.5)) == 3
    assert (
        len(
            keep(
                root,
                Lease("other", 9, "r", LeaseHolder.here(), NOW, NOW + 200),
                rate=10 * lease.HUNG_AFTER_MS,
                seconds=0.5,
            )
        )
        == 3
    )


def test_no_heartbeat_for_remote_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A local lake at the same path is a different lake."""
    root = runs.make(tmp_path / "lake")
    monkeypatch.setattr(heartbeat, "resolve_local_path", lambda spark, location: None)
    assert keep(root, Lease("orders", 3, "r", LeaseHolder.here(), NOW, NOW + 200), seconds=0.5) == []


def test_in_progress_error_describes_lease() -> None:
    other = Lease("orders", 3, "r", LeaseHolder("here", 12), NOW, NOW + 1000)
    assert "It expires at 2027-01-15 08:00:01 UTC unless renewed" in str(
        lease.build_in_progress_error(other, NOW, waited=False)
    )
    expired = str(lease.build_in_progress_error(other, NOW + 1000, waited=True))
    assert "It expired at 2027-01-15 08:00:01 UTC, but the process is still running" in expired
    assert expired.endswith("If that process is hung, stop it.")


@pytest.mark.long
def test_step_without_progress_keeps_lease(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    lake = Lake(lake.spark, lake.root)
    lake.create_topic("orders", key="STRING", value="STRING")
    seen: list[int] = []

    def merge(work: Any, tell: Any) -> steps.StepResult:
        until = time.monotonic() + 30
        while len(set(seen)) < 3 and time.monotonic() < until:
            latest_lease = lease.read_newest(Table(get_runs_table(lake.root))).get("orders")
            assert latest_lease is not None and latest_lease.number == 1
            seen.append(latest_lease.until)
        return steps.merge(work, tell)

    monkeypatch.setitem(steps.STEPS, "merge", merge)
    signals = Signals()
    request = RunRequest("orders", (), steps.NO_LOOKUP, QUIET, signals.as_error, lease_ms=2_000)
    report = execute(Engines.of(get_context(lake)), request, signals)
    assert (report.exit_code, report.lease) == (0, 1), report.error
    assert len(set(seen)) >= 3 and seen == sorted(seen)
