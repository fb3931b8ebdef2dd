"""Repeat a run in one process and one Spark session: ``run --every``.

Each cycle reads lakelog.toml and makes the same run as ``run --all``. Only the bookkeeping differs (`HeldLeases`).
"""

from __future__ import annotations

import contextlib
import gc
import os
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from lakelog.api.binding.lake_context import LakeContext, system_clock
from lakelog.errors import Conflict, InvalidConfig, LakelogError
from lakelog.model.hints import configure_hint
from lakelog.model.records import as_datetime
from lakelog.model.results import DONE, INTERRUPTED, WAITING, Run
from lakelog.model.waiting import wait_in_steps
from lakelog.project.settings import Settings
from lakelog.run.engines import Engines
from lakelog.run.held_leases import HeldLeases
from lakelog.run.interrupt import Interrupted
from lakelog.run.leases import runs_table
from lakelog.run.preparation import Caller, PreparedRun, RunOptions, add_databases, prepare_run
from lakelog.run.reporting.alerts import Alerts
from lakelog.run.reporting.cycles import Cycle, parse_interval_ms
from lakelog.run.restarts import FailureWatch, notify_watchdog
from lakelog.run.run import RunRequest, Watcher, build_unstarted, write_files
from lakelog.run.run_all import RunSummary, run_all, summarize
from lakelog.storage import own_session
from lakelog.storage.local_spark.crashes import hide_py4j_logs
from lakelog.storage.local_spark.startup import LASTING_SESSION
from lakelog.storage.session import collect_java_garbage, has_launcher

# The pause after a failure doubles up to this many seconds.
MAX_BACKOFF_SECONDS = 120.0
# A table that has not changed is audited again after this many seconds, because expectations can depend on the time.
AUDIT_INTERVAL_SECONDS = 3600.0
# Delta lists a local log for each commit. With this many files, about a week of cycles, that takes seconds per cycle.
MAX_LOG_FILES = 250_000
LOG_CHECK_SECONDS = 86_400.0

# Busy cycles between full JVM collections. Spark's own run on a timer, so fast cycles would pile up garbage in between.
COLLECTION_CYCLES = 8
# Each batch and each step shows that the process is not hung.
WATCHDOG = Watcher(
    during=lambda step: contextlib.nullcontext(lambda done, total: notify_watchdog()),
    after=lambda step: notify_watchdog(),
)


@dataclass
class _TopicState:
    """What the process remembers of a topic between cycles. Times are those of `time.monotonic`."""

    report: Run | None = None
    failures: int = 0
    retry_at: float = 0.0
    audited: int | None = None
    audited_at: float = 0.0
    check_log_at: float = 0.0


class ContinuousRun:
    """Runs cycles until it is stopped.

    Args:
        load_settings: Reads the configuration.
        options: What to run, and how often.
        caller: Shows the cycles, and says when to stop.
        lake: A lake to use instead of the one in the settings.
    """

    def __init__(
        self,
        load_settings: Callable[[], Settings],
        options: RunOptions,
        caller: Caller,
        lake: LakeContext | None = None,
    ) -> None:
        self._load_settings = load_settings
        self._options = options
        self._caller = caller
        self._lake = lake
        self._owns_session = lake is None and not has_launcher()
        self._interval = parse_interval_ms(options.every) / 1000
        self._leases = HeldLeases(round(self._interval * 1000))
        self._alerts = Alerts(caller.warn)
        self._failures = FailureWatch()
        self._settings: Settings | None = None
        self._connectors: set[str] = set()
        self._engines: Engines | None = None
        self._topics: dict[str, _TopicState] = {}
        self._busy_cycles = 0
        self._warnings: set[str] = set()
        self._earlier_warnings: set[str] = set()
        # The retries of a cycle that cannot start.
        self._start_state = _TopicState()
        self._summary = RunSummary(0, None, [])

    def run(self) -> RunSummary:
        """Run cycles, and return each topic's last report. A requested stop has exit code 0.

        Raises:
            LakelogError: The first cycle could not start.
        """
        signals = self._caller.signals
        try:
            with hide_py4j_logs():
                while True:
                    next_start = time.monotonic() + self._interval
                    if crash := self.run_cycle():
                        return self._finish(crash)
                    if self._wait_until(max(next_start, self._start_state.retry_at)):
                        break
        except BaseException as caught:
            signals.defer()
            if not isinstance(signals.as_error(caught), Interrupted):
                self._release()
                raise
        return self._finish(None)

    @own_session.open_scope()
    def run_cycle(self) -> LakelogError | None:
        """Run the topics that are due and report them. Return an error if only a new process can continue."""
        signals = self._caller.signals
        started = time.monotonic()
        self._earlier_warnings = self._warnings
        self._warnings = set()
        signals.resume()
        try:
            summary = self._run_topics(self._prepare())
            self._schedule(self._start_state, has_failed=False)
        except BaseException as caught:
            if self._settings is None or isinstance(signals.as_error(caught), Interrupted):
                raise
            summary = self._fail_all(self._settings, self._caller.convert_error(caught))
            self._schedule(self._start_state, has_failed=True)
        signals.defer()
        if signals.received is not None or any(report.outcome == INTERRUPTED for report in summary.runs):
            self._remember(summary, started)
            raise KeyboardInterrupt
        crash = None if summary.error is None else self._check_spark()
        self._report(summary, started)
        notify_watchdog()
        if not all(report.is_idle for report in summary.runs):
            self._collect_garbage()
        return crash or self._check_failures(summary)

    def _collect_garbage(self) -> None:
        # Python rarely looks for reference cycles, and those of Py4J keep Spark's plans and shuffle files alive.
        gc.collect()
        if pyarrow := sys.modules.get("pyarrow"):
            pyarrow.default_memory_pool().release_unused()
        self._busy_cycles += 1
        started = None if self._engines is None else self._engines.started
        # A JVM that someone else has started may be large, and shared with other jobs.
        if started is not None and self._owns_session and self._busy_cycles % COLLECTION_CYCLES == 0:
            collect_java_garbage(started.spark)

    def _prepare(self) -> PreparedRun:
        settings = self._reload()
        watched = _watch_databases(replace(settings, spark={**LASTING_SESSION, **settings.spark}))
        # Loading continues if the directory of the report or the metrics disappears later.
        options = self._options if self._settings is None else replace(self._options, report=None, metrics=None)
        prepared = prepare_run(watched, options, self._caller, self._warn_once, self._engines, lake=self._lake)
        self._settings = settings
        self._engines = prepared.engines
        lake = prepared.engines.cheapest
        self._alerts.recall(settings.webhook, lake.root, lake.session)
        return prepared

    def _reload(self) -> Settings:
        """Read lakelog.toml. Keep the settings that cannot change in a running process, or all if it is invalid."""
        current = self._settings
        try:
            loaded = self._load_settings()
            if current is not None and current.file is not None and loaded.file != current.file:
                raise InvalidConfig(f"{current.file} is no longer found.")
        except LakelogError as error:
            if current is None:
                raise
            self._warn_once(f"{error} The run continues with the previous settings.")
            return current
        if current is None:
            self._connectors = _list_connectors(loaded)
            return loaded
        settings = replace(loaded, root=current.root, master=current.master, memory=current.memory, spark=current.spark)
        if settings != loaded:
            self._warn_once(f"{loaded.file}: changes to root and [session] take effect when the run is restarted.")
        if self._owns_session and _list_connectors(settings) - self._connectors:
            self._warn_once(f"{loaded.file}: a new source needs a Spark connector. Restart the run to load it.")
        if settings != current:
            self._caller.inform(f"{loaded.file} has changed, and applies from now on.")
            for state in self._topics.values():
                state.retry_at = 0.0
        return settings

    def _warn_once(self, text: str) -> None:
        if text not in self._earlier_warnings:
            self._caller.warn(text)
        self._warnings.add(text)

    def _run_topics(self, prepared: PreparedRun) -> RunSummary:
        engines = prepared.engines
        signals = self._caller.signals
        names = [request.name for request in prepared.requests]
        self._leases.release(engines, signals, keep=names)
        self._topics = {name: self._topics.get(name) or self._add_topic(engines, name) for name in names}
        now = time.monotonic()
        for name, state in self._topics.items():
            if state.check_log_at <= now:
                state.check_log_at = now + LOG_CHECK_SECONDS
                self._check_log_size(name)
        requests = [self._adapt(item) for item in prepared.requests if self._topics[item.name].retry_at <= now]
        resting = {name: state.report for name, state in self._topics.items() if state.report and state.retry_at > now}
        with engines.apply_session_conf():
            summary = run_all(engines, requests, signals, bookkeeper=self._leases, resting=resting)
        if signals.received is None and signals.late is None:
            # A topic that waits for a retry is left to other processes, so that someone can run it by hand.
            succeeded = {report.topic for report in summary.runs if report.outcome == DONE}
            with contextlib.suppress(Exception):
                self._leases.hold(engines, [request for request in requests if request.name in succeeded])
        return add_databases(summary, prepared.plans, self._caller)

    def _add_topic(self, engines: Engines, name: str) -> _TopicState:
        with contextlib.suppress(LakelogError):
            if not engines.cheapest.open_registered(name).config.number("maintenance.interval.ms"):
                hint = configure_hint(name, "maintenance.interval.ms", "86400000")
                self._caller.warn(f"{name}: maintenance is off, so small files will slow down each cycle. Run {hint}.")
        return _TopicState()

    def _check_log_size(self, name: str) -> None:
        folder = None if self._settings is None else self._settings.get_local_directory()
        with contextlib.suppress(OSError):
            if folder is not None and (count := len(os.listdir(folder / name / "silver/_delta_log"))) > MAX_LOG_FILES:
                self._caller.warn(
                    f"{name}: the Delta log of {folder / name / 'silver'} has {count:,} files, which slows down each"
                    " cycle. To keep two days of time travel and unnamed snapshots, run"
                    f" {configure_hint(name, 'snapshot.retention.ms', '172800000')}."
                )

    def _adapt(self, request: RunRequest) -> RunRequest:
        state = self._topics[request.name]
        is_recent = time.monotonic() - state.audited_at < AUDIT_INTERVAL_SECONDS
        return replace(
            self._leases.adapt(request),
            sources=[source.watch(is_continuous=True) for source in request.sources],
            watcher=WATCHDOG,
            audited=state.audited if is_recent else None,
        )

    def _fail_all(self, settings: Settings, error: LakelogError) -> RunSummary:
        """Report a cycle that could not start, as when the lake is unreachable."""
        now = system_clock()
        reports = [build_unstarted(settings.root or "", name, error, now) for name in self._topics]
        return RunSummary(error.exit_code, error.to_dict(), [replace(report, recorded=False) for report in reports])

    def _check_spark(self) -> LakelogError | None:
        """After a failure, return a retryable error if the session no longer works. A JVM cannot be started twice."""
        if self._engines is None:
            return None
        self._engines.allow_restart()
        if self._engines.started is None:
            return None
        try:
            self._engines.started.spark.sql("SELECT 1").collect()
        except Exception:
            error = LakelogError(
                "Spark has stopped, so the run cannot continue. Nothing is lost.",
                fix="Start the run again; if it keeps stopping, give Spark more memory.",
                name="SPARK_CRASHED",
            )
            error.exit_code = Conflict.exit_code
            error.retryable = True
            return error
        return None

    def _check_failures(self, summary: RunSummary) -> LakelogError | None:
        """Return an error if a topic, or the part of a cycle that belongs to none, keeps failing."""
        now = time.monotonic()
        errors = [self._failures.add(run.topic, run.error, run.exit_code, now) for run in summary.runs]
        if not any(run.error for run in summary.runs):
            errors.append(self._failures.add("The cycle", summary.error, summary.exit_code, now))
        return next(filter(None, errors), None)

    def _remember(self, summary: RunSummary, started: float) -> None:
        """Keep each topic's newest report, and schedule the retries."""
        for report in summary.runs:
            state = self._topics[report.topic]
            state.report = report
            # A run that waits has not tried its sources, so it does not end a series of failures.
            if report.outcome != WAITING:
                self._schedule(state, has_failed=report.error is not None)
            audit = report.step("check")
            if report.error is not None:
                state.audited = None
            elif audit is not None and audit.outcome == DONE:
                state.audited = audit.report["version"]
                state.audited_at = started
        reports = [state.report for state in self._topics.values() if state.report is not None]
        self._summary = replace(summarize(reports), databases=summary.databases)
        if self._summary.error is None:
            self._summary = replace(self._summary, exit_code=summary.exit_code, error=summary.error)

    def _schedule(self, state: _TopicState, *, has_failed: bool) -> None:
        state.failures = state.failures + 1 if has_failed else 0
        state.retry_at = time.monotonic() + self._compute_backoff(state) if has_failed else 0.0

    def _compute_backoff(self, state: _TopicState) -> float:
        doubled = self._interval * 2.0 ** min(state.failures - 1, 20)
        return max(self._interval, min(doubled, MAX_BACKOFF_SECONDS))

    def _report(self, summary: RunSummary, started: float) -> None:
        succeeded = [item.topic for item in summary.runs if item.outcome == DONE and item.pause is None]
        recovered = [name for name in succeeded if self._topics[name].failures]
        self._remember(summary, started)
        self._write_files()
        cycle = Cycle(
            ended_at=as_datetime(system_clock()),
            runs=[report for report in summary.runs if not report.is_idle],
            seconds=round(time.monotonic() - started, 3),
            recovered=recovered,
            retry_seconds={
                report.topic: self._compute_backoff(self._topics[report.topic])
                for report in summary.runs
                if report.error is not None
            },
        )
        if summary.error is not None and not any(report.error for report in self._summary.runs):
            self._warn_once(summary.error["message"])
        if cycle.runs or cycle.recovered:
            self._caller.show_cycle(cycle)
        if self._settings is not None:
            root = self._settings.root or ""
            self._alerts.send(self._settings.webhook, root, self._summary.runs, self._summary.error)

    def _write_files(self) -> None:
        """Write the files in the form that a single run gives them."""
        reports = self._summary.runs
        result = reports[0] if self._options.topic is not None and reports else self._summary
        write_files(result, reports, self._options.report, self._options.metrics if reports or result.error else None)

    def _wait_until(self, deadline: float) -> bool:
        """Sleep, and return whether to stop. A signal leaves Spark running, which may be needed to release leases."""

        def sleep(seconds: float) -> bool:
            time.sleep(seconds)
            notify_watchdog()
            return self._caller.signals.late is not None or self._caller.should_stop()

        return wait_in_steps(sleep, deadline - time.monotonic())

    @own_session.open_scope()
    def _release(self) -> None:
        """Release the leases. If the lake is unreachable they expire, and the exit code must not depend on that."""
        if self._engines is not None:
            with contextlib.suppress(Exception):
                self._leases.release(self._engines, self._caller.signals)

    def _record_unstarted(self) -> None:
        """Record the failure of a cycle that could not start, so that the next process announces the recovery."""
        failed = [report for report in self._summary.runs if report.error is not None and report.recorded is False]
        if failed:
            recorded = runs_table.record(failed[0].root, failed, None)
            reports = [replace(item, recorded=recorded) if item in failed else item for item in self._summary.runs]
            self._summary = replace(self._summary, runs=reports)

    def _finish(self, crash: LakelogError | None) -> RunSummary:
        self._release()
        if crash is not None:
            self._record_unstarted()
        self._write_files()
        self._caller.signals.dismiss()
        if crash is None:
            return replace(self._summary, exit_code=0, error=None)
        return replace(self._summary, exit_code=crash.exit_code, error=self._caller.convert_error(crash).to_dict())


def _watch_databases(settings: Settings) -> Settings:
    """Watch the directories of databases, which are read before their topics have sources."""
    databases = {name: item.watch() for name, item in settings.databases.items()}
    return replace(settings, databases=databases)


def _list_connectors(settings: Settings) -> set[str]:
    """Name the connectors that a local session loads when it starts."""
    needs = settings.with_sources(settings.list_all_sources()).with_locations([settings.root or ""])
    return {name for name, is_needed in (("kafka", needs.kafka), ("s3", needs.s3)) if is_needed}
