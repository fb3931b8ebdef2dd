"""Run several topics in one Spark session, with one commit for their leases and one for their records."""

from __future__ import annotations

import contextlib
import threading
import time
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from lakelog.errors import Conflict, LakelogError
from lakelog.model.results import INTERRUPTED, WAITING, Result, Run, Snapshot
from lakelog.model.results.databases import DatabaseReport
from lakelog.run.engines import Engines
from lakelog.run.interrupt import Interrupted, Signals
from lakelog.run.leases import lease
from lakelog.run.ordering import RunOrder
from lakelog.run.run import RunRequest, build_unstarted, execute, record
from lakelog.sources.protocol import ProgressCallback

# Finished runs are recorded, which releases their leases, once this many seconds have passed since the last record.
RECORD_INTERVAL_SECONDS = 300.0


@dataclass(frozen=True)
class RunSummary(Result):
    """The report of each topic's run. ``exit_code`` and ``error`` are those of the most serious failure.

    ``snapshots`` are those of ``--snapshot``, or empty if every topic already had one. ``databases`` has the
    topics that were created for the tables of ``[databases]``, and the tables that were skipped.
    """

    exit_code: int
    error: dict[str, Any] | None
    runs: list[Run]
    snapshots: list[Snapshot] = field(default_factory=list)
    databases: list[DatabaseReport] = field(default_factory=list)


class Bookkeeper:
    """Acquires the leases of runs, and records their reports."""

    def recall_reports(self) -> lease.Reports:
        """Return the reports that need not be read back from the runs table."""
        return lease.NO_REPORTS

    def acquire(self, engines: Engines, requests: Sequence[RunRequest]) -> dict[str, lease.Lease]:
        """Acquire the leases of the topics that exist and are free. The runs of the others report why they are not."""
        lake = engines.cheapest
        with contextlib.suppress(LakelogError):
            existing = lake.list_topics()
            run_ids = {request.name: request.run for request in requests if request.name in existing}
            known = self.recall_reports()
            leases = lease.acquire_free(lake, run_ids, lease_ms=requests[0].lease_ms, known=known) if run_ids else {}
            return {name: held for name, held in leases.items() if held.run == run_ids[name]}
        return {}

    def record(self, engines: Engines, results: Sequence[Run], signals: Signals) -> list[Run]:
        """Store reports, which releases their leases. Return them with ``recorded`` filled in."""
        return record(engines, results, signals)


def run_all(
    engines: Engines,
    requests: Sequence[RunRequest],
    signals: Signals,
    *,
    bookkeeper: Bookkeeper | None = None,
    resting: Mapping[str, Run] | None = None,
) -> RunSummary:
    """Run topics in order, `Engines.parallel` at a time. A failed topic does not stop the others, but a signal does.

    A topic follows those that it depends on; see `RunOrder`, also for ``resting``. Topics that another run holds come
    last. This process then holds no other lease, so that two processes cannot wait for each other.
    """
    if not requests:
        return RunSummary(0, None, [])
    bookkeeper = bookkeeper or Bookkeeper()
    journal = _Journal(engines, signals, bookkeeper)
    error = None
    try:
        leases = bookkeeper.acquire(engines, requests)
        order = RunOrder(engines, requests, leases, resting or {})
        stages = order.list_stages()
        for stage in stages:
            held = [
                replace(request, lease=leases[request.name], waiting_for=order.find_wait(request, journal.results))
                for request in stage
                if request.name in leases
            ]
            engines.for_each(held, lambda own, request: _run_topic(own, request, signals, journal))
        for request in (request for stage in stages for request in stage):
            if request.name not in leases:
                journal.flush()
                waiting_for = order.find_wait(request, journal.results)
                _run_topic(engines, replace(request, waiting_for=waiting_for), signals, journal)
            elif request.wait_ms and _has_waited(journal, request) and not order.find_wait(request, journal.results):
                # The wait for the lease of its lookup has succeeded.
                journal.flush()
                _run_topic(engines, replace(request, run=uuid.uuid4().hex), signals, journal)
        signals.defer()
    except BaseException as caught:
        signals.defer()
        error = requests[0].as_error(caught)
    results = journal.close(requests, error)
    return summarize(results) if error is None else RunSummary(error.exit_code, error.to_dict(), results)


def _has_waited(journal: _Journal, request: RunRequest) -> bool:
    report = journal.results.get(request.name)
    return report is not None and report.outcome == WAITING


class _Journal:
    """The finished runs, and which of them are still to be recorded. Threads may share it."""

    def __init__(self, engines: Engines, signals: Signals, bookkeeper: Bookkeeper) -> None:
        self.engines = engines
        self._signals = signals
        self._bookkeeper = bookkeeper
        self.results: dict[str, Run] = {}
        self._pending: list[Run] = []
        self._flushed = time.monotonic()
        self._lock = threading.RLock()
        self._is_closed = False

    def add(self, result: Run) -> None:
        with self._lock:
            if not self._is_closed:
                self.results[result.topic] = result
                self._pending.append(result)
                if time.monotonic() - self._flushed > RECORD_INTERVAL_SECONDS:
                    self.flush()

    def flush(self) -> None:
        with self._lock:
            if self._pending:
                recorded = self._bookkeeper.record(self.engines, self._pending, self._signals)
                self.results |= {run.topic: run for run in recorded}
            self._pending = []
            self._flushed = time.monotonic()

    def close(self, requests: Sequence[RunRequest], error: LakelogError | None) -> list[Run]:
        """Record what is left, including the topics that ``error`` kept from finishing, and return all reports."""
        with self._lock:
            lake = self.engines.cheapest
            self._is_closed = True
            if error is not None:
                missing = [request for request in requests if request.name not in self.results]
                self._pending += [
                    build_unstarted(lake.root, item.name, error, lake.clock(), item.run) for item in missing
                ]
            self.flush()
            return [self.results[request.name] for request in requests]


def _run_topic(engines: Engines, request: RunRequest, signals: Signals, journal: _Journal) -> None:
    """Run a topic in the thread that receives the signals, or in one beside it."""
    if engines is not journal.engines:
        if signals.received is None:
            journal.add(execute(engines, _pass_on_interrupt(engines, request), signals, defers=False))
        return
    signals.resume()
    result = execute(engines, request, signals)
    journal.add(result)
    if result.outcome == INTERRUPTED:
        raise Interrupted(result.exit_code - 128)


def _pass_on_interrupt(engines: Engines, request: RunRequest) -> RunRequest:
    """Let an interrupt end a run in a thread before its next step. A notebook has no `Signals` that would tell it."""

    def start_step(step: str) -> contextlib.AbstractContextManager[ProgressCallback]:
        if engines.is_interrupted:
            raise KeyboardInterrupt
        return request.watcher.during(step)

    def as_error(caught: BaseException) -> LakelogError:
        # PySpark cancels the running jobs, which is no failure of their topics.
        return request.as_error(KeyboardInterrupt() if engines.is_interrupted else caught)

    return replace(request, watcher=replace(request.watcher, during=start_step), as_error=as_error)


def summarize(runs: list[Run]) -> RunSummary:
    """Combine reports under the exit code of the most serious failure."""
    failed = [result for result in runs if result.error is not None]
    if not failed:
        return RunSummary(0, None, runs)
    # Schedulers often ignore the exit code of a conflict, so it must not hide another failure.
    worst = min(failed, key=lambda result: result.exit_code == Conflict.exit_code)
    names = [result.topic for result in failed]
    message = f"{len(failed)} of {len(runs)} topics failed: {', '.join(names)}."
    return RunSummary(
        worst.exit_code, {"error": (worst.error or {})["error"], "message": message, "topics": names}, runs
    )
