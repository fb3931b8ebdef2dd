"""Run a topic's pipeline (append from its sources, merge, snapshot, check, publish, clean, maintain).

A run stops at the first failing step, with that error's exit code. After a failed audit or publish, it still cleans.
A second concurrent run of a topic is rejected or waits for the lease. The lease is only advisory: every step is safe to
repeat and to run concurrently.
"""

from __future__ import annotations

import contextlib
import logging
import time
import uuid
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from os import PathLike
from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext, system_clock
from lakelog.api.operations.recovery import integrity
from lakelog.compaction.findings import load_findings
from lakelog.errors import Damaged, LakelogError, NotReady
from lakelog.latest.views import find_reader_view
from lakelog.metadata.progress import read_progress, require_within_log
from lakelog.metadata.tail import read_log_end
from lakelog.model.hints import readdress_commands, repair_hint
from lakelog.model.records import as_datetime
from lakelog.model.results import DONE, FAILED, INTERRUPTED, NOTHING, SKIPPED, WAITING, Pause, Result, Run, Step
from lakelog.model.results.runs import Schedule, TableState
from lakelog.model.retry import follow_retries
from lakelog.model.targets import CURRENT, HISTORY, Target
from lakelog.model.text import hints_for_topic
from lakelog.model.topic_properties import PAUSED
from lakelog.model.warning import log_warning, record_warnings, warn
from lakelog.publishing import state as publishing
from lakelog.recovery.repair.topic_definition import report_reverted, select_reported
from lakelog.run.engines import Engines
from lakelog.run.interrupt import Interrupted, Signals
from lakelog.run.leases import heartbeat, lease, runs_table
from lakelog.run.leases.lease import LEASE_MS, Lease
from lakelog.run.paused import run_unless_paused
from lakelog.run.provenance import get_versions, has_versions, hash_configuration, read_topic_state
from lakelog.run.reporting import attention, report_files
from lakelog.run.reporting.backlog import find_backlog_after_run
from lakelog.run.steps import IDLE_STEPS, MAX_IDLE_MS, STEPS, STEPS_AFTER_FAILURE, RunContext, StepResult
from lakelog.snapshots.take import MAX_REBUILD_COUNT
from lakelog.sources.checkouts import keep_identities
from lakelog.sources.configured import Lookup
from lakelog.sources.protocol import ProgressCallback, Source
from lakelog.storage import commit_cache
from lakelog.storage.table_properties import IDENTITY

# Spark has to replay the log of the runs table to count its files, so only one of this many runs does that.
RUNS_PER_FILE_CHECK = 8
LOGGER = logging.getLogger("lakelog")


@dataclass(frozen=True)
class Watcher:
    """Progress callbacks for a run.

    Attributes:
        during: A context manager around each step. It yields a ``(done, total)`` callback.
        after: Called with each finished step.
        waits: Called with a message when the run has to wait for the lease.
    """

    during: Callable[[str], AbstractContextManager[ProgressCallback]]
    after: Callable[[Step], None]
    waits: Callable[[str], None] = lambda text: None


@contextlib.contextmanager
def _ignore_progress(step: str) -> Iterator[ProgressCallback]:
    yield lambda done, total: None


QUIET = Watcher(_ignore_progress, lambda step: None)


@dataclass(frozen=True)
class RunRequest:
    """One topic's run.

    Attributes:
        name: The topic's name.
        sources: The sources to append from.
        lookup: Where ``sources`` were looked up. The run fails if the topic is not configured there but has been
            loaded from sources before.
        watcher: Progress callbacks.
        as_error: Converts whatever ended the run to a `LakelogError`.
        on_open: Called with the topic before the first step.
        wait_ms: How long to wait for another run of the topic before failing with RUN_IN_PROGRESS.
        lease_ms: How long this run blocks others if it disappears without releasing its lease.
        run: The run's id.
        lease: A lease that the run already holds.
        audited: A version of the latest table that has passed its audit, and needs no other.
        after: The topics to load before this one, in a run of several.
        waiting_for: Those that are not up to date, each with the reason. The sources are then left unread.
    """

    name: str
    sources: Sequence[Source]
    lookup: Lookup
    watcher: Watcher
    as_error: Callable[[BaseException], LakelogError]
    on_open: Callable[[TopicContext], None] = lambda topic: None
    wait_ms: int = 0
    lease_ms: int = LEASE_MS
    run: str = field(default_factory=lambda: uuid.uuid4().hex)
    lease: Lease | None = None
    audited: int | None = None
    after: Sequence[str] = ()
    waiting_for: Mapping[str, str] = field(default_factory=dict)


@dataclass
class _RunState:
    """The state collected during a run, from which its report is built."""

    work: RunContext | None = None
    steps: list[Step] = field(default_factory=list)
    before: TableState = field(default_factory=TableState)
    configuration: str | None = None
    counts: Counter[str] = field(default_factory=Counter)
    octets: dict[str, int] = field(default_factory=dict)
    retries: list[dict[str, str]] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    step: str = ""
    session_conf: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    lease: Lease | None = None
    pause: Pause | None = None

    def record_retry(self, reason: str) -> None:
        """Note a retry of the current step."""
        self.retries.append({"step": self.step, "reason": reason})


@commit_cache.open_run()
def execute(engines: Engines, request: RunRequest, signals: Signals, *, defers: bool = True) -> Run:
    """Run a topic's steps and return the report, which is not recorded yet.

    With ``defers``, a signal that arrives after the last step does not change the outcome.
    """
    lake = engines.cheapest
    state = _RunState(lease=request.lease)
    started = lake.clock()
    start_time = time.monotonic()
    error: LakelogError | None = None
    try:
        try:
            with (
                hints_for_topic(request.name),
                state.session_conf,
                follow_retries(state.record_retry),
                record_warnings(state.warnings),
            ):
                _run_steps(engines, request, state, signals)
        finally:
            if defers:
                signals.defer()
    except BaseException as caught:
        error = request.as_error(caught)
    work = state.work
    after: TableState = {}
    published: dict[Target, dict[str, Any]] = {}
    if work is not None and not signals.session_ended():
        after = state.before if work.is_idle and error is None else _read_state(work)
        published = _read_published(work)
    outcome = DONE if error is None else INTERRUPTED if error.name == "INTERRUPTED" else FAILED
    waiting_for = dict(request.waiting_for) if state.steps and state.pause is None else {}
    if waiting_for and outcome == DONE:
        outcome = WAITING
    result = Run(
        run=request.run,
        topic=request.name,
        root=lake.root,
        outcome=outcome,
        exit_code=0 if error is None else error.exit_code,
        started_at=as_datetime(started),
        ended_at=as_datetime(lake.clock()),
        seconds=round(time.monotonic() - start_time, 3),
        configuration=state.configuration,
        versions=get_versions(None if signals.session_ended() else engines.started),
        before=state.before,
        after=after,
        steps=state.steps,
        counts=dict(state.counts),
        octets=state.octets,
        retries=state.retries,
        error=None if error is None else error.to_dict(),
        recorded=True,
        lease=None if state.lease is None else state.lease.number,
        config=request.lookup.file,
        schedule={} if work is None else _pass_on(work, state.before, after),
        published=published.get(CURRENT),
        history=published.get(HISTORY),
        warnings=state.warnings,
        pause=state.pause,
        waiting_for=waiting_for,
    )
    if work is not None:
        result = _add_alerts(result, work.previous, lake.clock())
    if work is not None and not signals.session_ended():
        is_unread = state.pause or waiting_for
        sources = [source.watch() for source in work.sources] if is_unread else work.sources
        result = replace(
            result,
            backlog=find_backlog_after_run(work.reader, sources, state.steps),
            max_staleness_ms=work.reader.config.number("max.staleness.ms") or None,
            view=find_reader_view(work.reader.log),
        )
    LOGGER.info("%s: run %s ended with outcome %s after %.1f s", result.topic, result.run, outcome, result.seconds)
    return result


def _add_alerts(result: Run, previous: Mapping[str, Any], now: int) -> Run:
    """Add and show the alerts that no earlier run has had."""
    earlier = (previous.get("schedule") or {}).get("sightings", {})
    step = result.step("append")
    sources = step.report["sources"] if step is not None and step.report else []
    alerts, sightings = attention.select_new(list(attention.list_findings(result.topic, sources, now)), earlier, now)
    if result.error is not None or not sources:
        # The run may not have seen everything that still needs attention.
        sightings = earlier | sightings
    for text in alerts:
        log_warning("%s needs attention: %s", result.topic, text)
    schedule = result.schedule.copy()
    if sightings:
        schedule["sightings"] = sightings
    return replace(result, alerts=alerts, schedule=schedule)


def record(engines: Engines, results: Sequence[Run], signals: Signals) -> list[Run]:
    """Store reports in one commit, which also releases their leases. Return them with ``recorded`` filled in."""
    lake = engines.cheapest
    has_ended = signals.session_ended()
    spark = None if has_ended else lake.session
    recorded = runs_table.record(lake.root, results, spark, urgent=has_ended)
    if isinstance(recorded, str) and spark is not None and signals.late is not None:
        # Ctrl-C also kills the JVM, so try again without Spark.
        recorded = runs_table.record(lake.root, results, None)
    is_checked = spark is None or any((result.lease or 0) % RUNS_PER_FILE_CHECK == 0 for result in results)
    if recorded is True and is_checked and signals.received is None and signals.late is None:
        # Only Spark compacts a table with features such as row tracking, which a session's defaults can have added.
        if not lease.compact_if_due(lake) and engines.started is not None:
            lease.compact_if_due(engines.started)
    return [replace(result, recorded=recorded) for result in results]


def build_unstarted(root: str, name: str, error: LakelogError, now: int, run_id: str | None = None) -> Run:
    """Build the report of a run that ended before its first step."""
    return Run(
        run=run_id or uuid.uuid4().hex,
        topic=name,
        # Normalize the root as `Lake` does, so that the metrics keep the same labels.
        root=root.rstrip("/") or root,
        outcome=INTERRUPTED if error.name == "INTERRUPTED" else FAILED,
        exit_code=error.exit_code,
        started_at=as_datetime(now),
        ended_at=as_datetime(now),
        seconds=0.0,
        configuration=None,
        versions=get_versions(None),
        before={},
        after={},
        steps=[],
        counts={},
        octets={},
        retries=[],
        error=error.to_dict(),
        recorded=True,
    )


def _run_steps(engines: Engines, request: RunRequest, state: _RunState, signals: Signals) -> None:
    """Run the steps in order, and raise the error of the first one that fails."""
    lake = engines.cheapest
    commit_cache.watch_settings(runs_table.get_runs_table(lake.root))
    work = _open_topic(engines, request, state)
    request.on_open(work.reader)
    work.sources = work.inspect(lambda topic: keep_identities(topic, request.sources))
    state.lease = state.lease or lease.acquire(
        lake,
        request.name,
        request.run,
        lease_ms=request.lease_ms,
        wait_ms=request.wait_ms,
        on_wait=request.watcher.waits,
    )
    state.work = work
    work.audited = request.audited
    work.waiting_for = request.waiting_for
    log = work.reader.log
    commit_cache.watch(log.spark, log.silver, log.table, runs_table.get_runs_table(lake.root))
    _load_previous_schedule(work, state.lease)
    has_same_tables = _has_idle_tables(work)
    state.configuration = work.inspect(lambda topic: hash_configuration(topic, work.sources))
    work.is_idle = has_same_tables and work.previous["configuration"] == state.configuration
    state.before = work.previous["after"] if work.is_idle else _read_state(work)
    if any(end < state.before["merged"][index] for index, end in state.before.get("ends", {}).items()):
        work.inspect(_require_current_log)
    if _has_older_latest_table(work, state.before):
        _rebuild_latest_table(work)
    if state.before and (findings := (work.previous.get("schedule") or {}).get("cleaning")):
        work.inspect(lambda topic: load_findings(topic.log, findings, state.before["bronze"]))
    first_error: Exception | None = None
    allowed: Collection[str] = STEPS
    for step in STEPS:
        if step not in allowed:
            continue
        if signals.received is not None:
            raise Interrupted(signals.received)
        try:
            _run_step(step, work, engines=engines, request=request, state=state, signals=signals)
        except Exception as error:
            if signals.received is not None:
                raise
            if first_error is not None:
                log_warning("%s: the step %s failed too: %s", request.name, step, error)
            first_error = first_error or error
            details = error.details if step == "append" and isinstance(error, LakelogError) else {}
            is_bad_input = "file" in details or "hazards" in details
            # The input before a bad file or a hazard is merged and published first.
            if not (is_bad_input and _has_pending_changes(work, state)):
                allowed = STEPS_AFTER_FAILURE.get(step, ())
        if state.pause is not None:
            break
    if first_error is not None:
        raise first_error


def _run_step(
    step: str, work: RunContext, *, engines: Engines, request: RunRequest, state: _RunState, signals: Signals
) -> None:
    """Run one step, add its result to ``state``, and raise its error."""
    assert state.lease is not None
    lake = engines.cheapest
    lease_ms = request.lease_ms
    state.step = step
    is_recalled = work.is_idle and step in IDLE_STEPS
    run_step = IDLE_STEPS[step] if is_recalled else STEPS[step]
    start_time = time.monotonic()
    result: StepResult | None = StepResult(FAILED)
    try:
        state.lease = lease.renew_if_due(lake, state.lease, lease_ms=lease_ms)
        renewing = heartbeat.keep_alive(lake, state.lease, lease_ms=lease_ms)
        with contextlib.nullcontext() if is_recalled else renewing, request.watcher.during(step) as progress:
            result = run_unless_paused(run_step, work, _add_lease_renewal(lake, state, progress, lease_ms))
    except BaseException as error:
        if signals.session_ended() or not isinstance(error, Exception):
            result = StepResult(INTERRUPTED)
        raise
    finally:
        if result is not None:
            # An audit only reads the topic's tables.
            work.is_idle &= result.outcome in (NOTHING, SKIPPED) or step == "check"
            state.counts.update({kind: number for kind, number in result.counts.items() if number})
            state.octets.update(result.octets)
            seconds = round(time.monotonic() - start_time, 3)
            state.steps.append(Step(step, result.outcome, seconds, result.report, result.why))
            with engines.starting:
                request.watcher.after(state.steps[-1])
    if result is not None:
        state.pause = result.pause
        if result.error is not None:
            raise result.error


def _require_current_log(topic: TopicContext) -> None:
    """Raise `Damaged` if the log is older than the latest table, before an append gives its offsets to new records."""
    merged = read_progress(topic.log)
    end = read_log_end(topic.log)
    # A restore truncates the log first.
    if end.intent is None and merged.log_epoch >= end.epoch:
        require_within_log(topic.name, merged, end.ends())


def _has_older_latest_table(work: RunContext, before: TableState) -> bool:
    """Return whether only the latest table has gone back since the last run, as when it was put back from a backup."""
    last = work.previous.get("after")
    if not last or not before or before["silver"] >= last["silver"] or before["bronze"] < last["bronze"]:
        return False
    is_same_topic = (work.previous.get("schedule") or {}).get("properties", {}).get(IDENTITY) == work.reader.uuid
    # A table that was created again from the log starts at version 0 too.
    return is_same_topic and work.inspect(lambda topic: read_progress(topic.log).generation) <= MAX_REBUILD_COUNT


def _rebuild_latest_table(work: RunContext) -> None:
    """Rebuild an older copy of the latest table if it needs that. Merges cannot repeat an erasure or a revert."""
    name = work.reader.name
    if PAUSED in work.reader.properties:
        warn(f"the latest table has gone back to an older copy. Run {repair_hint(name)}.", subject=name)
    elif integrity.rebuild_older_copy(work.start_spark()):
        warn("the latest table had gone back to an older copy, and was rebuilt from the log.", subject=name)


def _has_pending_changes(work: RunContext, state: _RunState) -> bool:
    """Return whether records wait for a merge, or a change such as a revert waits for its publish."""
    if state.counts["appended"] or state.before.get("ends") != state.before.get("merged"):
        return True
    return any(lag["state"] == "behind" for lag in _read_published(work).values())


def _open_topic(engines: Engines, request: RunRequest, state: _RunState) -> RunContext:
    """Open the topic, without Spark if delta-rs can read it."""

    def open_with_spark() -> TopicContext:
        lake = engines.start_spark()
        state.session_conf.enter_context(engines.apply_session_conf())
        return lake.open_registered(request.name)

    if engines.native is not None:
        with contextlib.suppress(Damaged, NotReady):
            return RunContext(engines.open_topic(request.name), request.sources, request.lookup, open_with_spark)
    return RunContext(open_with_spark(), request.sources, request.lookup)


def _read_state(work: RunContext) -> TableState:
    """Return the topic's table versions and offsets, or an empty dict. This never starts Spark."""
    state = read_topic_state(work.reader)
    return state or ({} if work.started is None else read_topic_state(work.started))


def _read_published(work: RunContext) -> dict[Target, dict[str, Any]]:
    """Return the lag of each published table, which matters most after a failed audit. This never starts Spark."""
    topic = work.started or work.reader
    try:
        statuses = work.published or publishing.read_statuses(topic.log, now=topic.clock())
    except Exception as error:
        LOGGER.debug("%s: cannot read the published table's state: %s", topic.name, error)
        return {}
    return {target: status.to_dict() for target, status in statuses.items()}


def _load_previous_schedule(work: RunContext, held: Lease) -> None:
    """Load the previous run's report, and from it when the topic was last maintained."""
    work.previous = readdress_commands(held.report)
    earlier = work.previous.get("schedule") or {}
    # A new topic needs no maintenance yet. After a run that left no record of it, maintenance is due.
    start = work.reader.clock() if held.number == 1 else 0
    work.schedule = {"maintained_at": start, "vacuumed_at": start}
    for name in ("maintained_at", "vacuumed_at", "compacted_version", "compared_at", "expiry"):
        if name in earlier:
            work.schedule[name] = earlier[name]


def _has_idle_tables(work: RunContext) -> bool:
    """Return whether the previous run left nothing to do until now, and the tables have had no commit since."""
    now = work.reader.clock()
    idle_until = (work.previous.get("schedule") or {}).get("idle_until", 0)
    return now < idle_until <= now + MAX_IDLE_MS and has_versions(work.reader, work.previous["after"])


def _describe_reverted(work: RunContext, after: TableState) -> dict[str, Any]:
    """Describe the reverted input for a repair, or repeat the previous report if that fails. Never starts Spark."""
    topic = work.started or work.reader
    earlier = (work.previous.get("schedule") or {}).get("reverted", {})
    earlier = earlier if earlier.get("uuid") == topic.uuid else {}
    if not after:
        return earlier
    try:
        properties = topic.properties
        return report_reverted(topic.log, properties, earlier, epoch=after["epoch"], version=after["bronze"])
    except Exception as error:
        LOGGER.debug("%s: cannot read the reverted input: %s", topic.name, error)
        return earlier


def _pass_on(work: RunContext, before: TableState, after: TableState) -> Schedule:
    """Return the schedule for the next run. The topic is not idle if its tables have changed since the clean step."""
    is_current = work.checked == (after.get("bronze"), after.get("silver")) and before.get("epoch") == after["epoch"]
    schedule = work.schedule.copy()
    schedule["properties"] = select_reported((work.started or work.reader).properties)
    if reverted := _describe_reverted(work, after):
        schedule["reverted"] = reverted
    if not is_current:
        schedule.pop("idle_until", None)
        schedule.pop("sources", None)
    return schedule


def _add_lease_renewal(
    lake: LakeContext, state: _RunState, progress: ProgressCallback, lease_ms: int
) -> ProgressCallback:
    """Wrap a progress callback so that it also renews the lease during a long step."""

    def report_and_renew(done: int, total: int) -> None:
        progress(done, total)
        if state.lease is not None:
            state.lease = lease.renew_if_due(lake, state.lease, lease_ms=lease_ms)

    return report_and_renew


def write_files(
    result: Result, topic_runs: Sequence[Run], report: str | PathLike[str] | None, metrics: str | PathLike[str] | None
) -> None:
    """Write the report and the metrics. A write error is logged and does not change the run's outcome."""
    for label, file in (("report", report), ("metrics", metrics)):
        if file is None:
            continue
        try:
            if label == "report":
                report_files.write(file, result.to_json() + "\n")
            else:
                report_files.write_metrics(file, [*topic_runs, *_list_shared_failures(result, topic_runs, file)])
        except ImportError as error:
            # spark-submit --py-files ships lakelog without its dependencies.
            warn(f"{file} was not written: {error}. Install prometheus-client on the driver.")
        except OSError as error:
            log_warning("cannot write the %s to %s: %s", label, file, error)


def _list_shared_failures(result: Any, topic_runs: Sequence[Run], metrics: str | PathLike[str]) -> list[Run]:
    """Return stand-in runs for a failure that no topic reports, such as a typo in lakelog.toml, so that alerts fire.

    If no topic is known, they are those of the metrics file. Otherwise the failure gets an empty topic.
    """
    if result.error is None or any(run.error for run in topic_runs):
        return []
    error = LakelogError(result.error["message"], name=result.error["error"])
    error.exit_code = result.exit_code
    root = topic_runs[0].root if topic_runs else ""
    names = [] if topic_runs else report_files.list_topics(metrics)
    return [build_unstarted(root, name, error, system_clock()) for name in names or [""]]
