"""Start a run from its settings. The CLI, the jobs and Python callers all come through here.

The previous report's ``schedule`` says until when its findings hold. If they do, and the table versions and settings
are unchanged, the topic is idle: `steps.IDLE_STEPS` repeat those findings until a step does any work. Otherwise a step
first tries to rule out work from metadata, and only then calls `RunContext.start_spark`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import replace

from lakelog.api.binding.lake_context import LakeContext, system_clock
from lakelog.api.operations.recovery.lake_snapshots import list_lake_snapshots, snapshot_lake
from lakelog.errors import LakelogError
from lakelog.metadata.pause import obey_pause
from lakelog.model.results import Run
from lakelog.project.settings import Settings
from lakelog.run.continuous import ContinuousRun
from lakelog.run.engines import Engines
from lakelog.run.interrupt import Interrupted
from lakelog.run.leases import runs_table
from lakelog.run.preparation import Caller, RunOptions, add_databases, explain_failure, prepare_run
from lakelog.run.reporting.alerts import Alerts
from lakelog.run.run import build_unstarted, execute, record, write_files
from lakelog.run.run_all import RunSummary, run_all
from lakelog.storage import catalog_files, own_session


@catalog_files.reading_files()
def start_run(
    load_settings: Callable[[], Settings],
    options: RunOptions,
    caller: Caller | None = None,
    *,
    lake: LakeContext | None = None,
) -> Run | RunSummary:
    """Run one topic or all, and write the report and the metrics. Spark starts when a step first needs it.

    Args:
        load_settings: Reads the configuration.
        options: What to run.
        caller: Opens the lake and shows progress.
        lake: A lake to use instead of the one in the settings.

    Returns:
        The topic's report, or the summary of all. A run that fails or cannot start returns one too. With
        ``options.every``, these are the last reports when the run is stopped.
    """
    caller = caller or Caller()
    settings = Settings(root=options.root)
    alerts = Alerts(caller.warn)
    result: Run | RunSummary

    def read_settings() -> Settings:
        return load_settings() if lake is None else replace(load_settings(), root=lake.root)

    cleanup = contextlib.ExitStack()
    try:
        settings = read_settings()
        if options.every is not None:
            return ContinuousRun(read_settings, options, caller, lake).run()
        cleanup.enter_context(own_session.open_scope())
        engines, requests, plans = prepare_run(settings, options, caller, caller.warn, lake=lake)
        alerts.recall(settings.webhook, engines.cheapest.root, engines.cheapest.session)
        cleanup.enter_context(engines.apply_session_conf())
    except BaseException as caught:
        caller.signals.defer()
        alerts.recall(settings.webhook, settings.root or "", None)
        result = _report_failed_start(settings, options, explain_failure(settings, caller, options.topic, caught))
    else:
        if options.topic is None:
            result = run_all(engines, requests, caller.signals)
            result = add_databases(result, plans, caller)
            if options.snapshot is not None and (result.error or {}).get("error") != Interrupted.name:
                result = _snapshot_lake(engines, result, options.snapshot, options.keep, caller)
        else:
            (result,) = record(engines, [execute(engines, requests[0], caller.signals)], caller.signals)
    finally:
        cleanup.close()
    reports = list_runs(result)
    write_files(result, reports, options.report, options.metrics)
    alerts.send(settings.webhook, settings.root or "", reports, result.error)
    return result


def list_runs(result: Run | RunSummary) -> list[Run]:
    """Return the reports of the topics in a result of `start_run`."""
    return result.runs if isinstance(result, RunSummary) else [result]


@obey_pause()
def _snapshot_lake(engines: Engines, summary: RunSummary, name: str, keep: str | None, caller: Caller) -> RunSummary:
    """Give every topic a snapshot of that name, and add the outcome to the summary. An earlier failure comes first."""
    try:
        caller.signals.resume()
        taken = {item.topic for item in list_lake_snapshots(engines.cheapest) if item.name == name}
        if taken.issuperset(engines.cheapest.list_topics()):
            return summary
        return replace(summary, snapshots=snapshot_lake(engines.start_spark(), name, keep=keep, note=None))
    except BaseException as caught:
        error = caller.convert_error(caught)
        if summary.error is not None and not isinstance(error, Interrupted):
            caller.warn(f"the snapshot {name} failed too: {error}")
            return summary
        return replace(summary, exit_code=error.exit_code, error=error.to_dict())
    finally:
        caller.signals.defer()


def _report_failed_start(settings: Settings, options: RunOptions, error: LakelogError) -> Run | RunSummary:
    """Report runs that could not start, and add them to the runs table if delta-rs can write to it."""
    names = list(settings.topics) if options.topic is None else [options.topic]
    reports = [build_unstarted(settings.root or options.root, name, error, system_clock()) for name in names]
    if reports:
        recorded = runs_table.record(reports[0].root, reports, None)
        reports = [replace(report, recorded=recorded) for report in reports]
    return RunSummary(error.exit_code, error.to_dict(), reports) if options.topic is None else reports[0]
