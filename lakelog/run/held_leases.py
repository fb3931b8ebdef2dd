"""Keep leases between the cycles of a continuous run, so that an idle cycle commits nothing.

A lease belongs to the topic's next recorded run. An idle cycle uses it and keeps its report in memory. A cycle that did
something is recorded like any run, which releases the lease, and the next lease is acquired at once.
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from lakelog.errors import LakelogError
from lakelog.model.results import Run
from lakelog.run.engines import Engines
from lakelog.run.interrupt import Signals
from lakelog.run.leases.lease import Lease, Reports
from lakelog.run.leases.runs_table import get_runs_table
from lakelog.run.reporting.freshness import read_last_runs
from lakelog.run.run import RunRequest
from lakelog.run.run_all import Bookkeeper
from lakelog.storage.reader import open_table

# Shorter than the lease of a single run, so that another machine soon takes over from a killed process.
LEASE_MS = 5 * 60_000
# An idle topic is recorded this often, which renews its lease and tells `status` that the process is alive.
IDLE_RECORD_MS = 2 * 60_000


class HeldLeases(Bookkeeper):
    """The leases of a process that runs its topics every ``interval_ms``."""

    def __init__(self, interval_ms: int) -> None:
        self._interval_ms = interval_ms
        self._leases: dict[str, Lease] = {}
        self._run_ids: dict[str, str] = {}
        self._reports: dict[str, Run] = {}
        self._recorded: dict[str, Run] = {}

    def adapt(self, request: RunRequest) -> RunRequest:
        """Return a request for the topic's next run."""
        run_id = self._run_ids.setdefault(request.name, uuid.uuid4().hex)
        return replace(request, run=run_id, lease_ms=LEASE_MS)

    def recall_reports(self) -> Reports:
        """Return the last report that this process has recorded for each topic."""
        return {report.run: report.to_dict() for report in self._recorded.values()}

    def acquire(self, engines: Engines, requests: Sequence[RunRequest]) -> dict[str, Lease]:
        """Acquire the leases that are not held yet, and return those of all requests that have one."""
        if missing := [request for request in requests if request.name not in self._leases]:
            self._leases |= _add_last_reports(engines, super().acquire(engines, missing))
        return {request.name: self._leases[request.name] for request in requests if request.name in self._leases}

    def record(self, engines: Engines, results: Sequence[Run], signals: Signals) -> list[Run]:
        """Record the runs that did something, and the idle ones that are due."""
        now = engines.cheapest.clock()
        # Idle topics are recorded together, in one commit.
        is_idle_due = any(self._is_due(result, now) for result in results if result.is_idle)
        due = [result for result in results if is_idle_due or not result.is_idle]
        recorded = {result.topic: result for result in self._record(engines, due, signals)}
        for result in results:
            self._reports[result.topic] = recorded.get(result.topic, result)
            if result.topic in self._leases:
                self._leases[result.topic] = replace(self._leases[result.topic], report=result.to_dict())
        return [self._reports[result.topic] for result in results]

    def _is_due(self, result: Run, now: int) -> bool:
        held = self._leases.get(result.topic)
        # A first success, or one after a failure, changes what `status` shows.
        if held is None or held.report.get("outcome") != result.outcome:
            return True
        if bool(held.report.get("pause")) != bool(result.pause):
            return True
        if held.report.get("waiting_for", {}) != result.waiting_for:
            return True
        period_ms = min(IDLE_RECORD_MS, (result.max_staleness_ms or 2 * IDLE_RECORD_MS) // 2)
        return not held.since <= now < held.since + period_ms - self._interval_ms

    def _record(self, engines: Engines, results: Sequence[Run], signals: Signals) -> list[Run]:
        recorded = super().record(engines, results, signals) if results else []
        for result in recorded:
            self._leases.pop(result.topic, None)
            self._run_ids.pop(result.topic, None)
            if result.recorded is True:
                self._recorded[result.topic] = result
        return recorded

    def hold(self, engines: Engines, requests: Sequence[RunRequest]) -> None:
        """Acquire the leases for the next cycle, unless that cycle will be recorded anyway."""
        if self._interval_ms < IDLE_RECORD_MS:
            self.acquire(engines, [self.adapt(request) for request in requests])

    def release(self, engines: Engines, signals: Signals, *, keep: Collection[str] = ()) -> None:
        """Release all leases but those to ``keep``, by recording each topic's last report under its lease."""
        reports = []
        for topic, held in self._leases.items():
            if topic not in keep and (last := self._reports.get(topic)) is not None:
                if last.run != held.run:
                    # Its work has been recorded. Without steps, the next run cannot rely on its findings.
                    schedule = last.schedule.copy()
                    schedule.pop("idle_until", None)
                    last = replace(last, steps=[], counts={}, octets={}, retries=[], seconds=0.0, schedule=schedule)
                reports.append(replace(last, run=held.run, lease=held.number, recorded=True))
        self._record(engines, reports, signals)


def _add_last_reports(engines: Engines, leases: Mapping[str, Lease]) -> dict[str, Lease]:
    """Give the leases that follow a killed process their topic's last report. Without one, maintenance would be due."""
    completed = dict(leases)
    if orphans := [topic for topic, held in leases.items() if held.number > 1 and not held.report]:
        lake = engines.cheapest
        with contextlib.suppress(LakelogError):
            last_runs = read_last_runs(open_table(lake.session, get_runs_table(lake.root)))
            completed |= {
                name: replace(leases[name], report=last_runs[name].report) for name in orphans if name in last_runs
            }
    return completed
