"""Prepare a run, or one cycle of a continuous run: check the options, open the lake and list the topics."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from os import PathLike
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.binding.lake_context import LakeContext, system_clock
from lakelog.api.binding.lake_table import LakeTable
from lakelog.errors import InvalidRequest, LakelogError, NotFound, TopicNotFound
from lakelog.model.arguments import is_int
from lakelog.model.durations import parse_duration_ms
from lakelog.model.hints import command_hint, name_option, spell_option
from lakelog.model.snapshot_id import check_name
from lakelog.model.text import choose_hint, hints_for_topic
from lakelog.model.warning import warn
from lakelog.project.after import require_known
from lakelog.project.differences import require_applied, require_upstream
from lakelog.project.settings import Settings
from lakelog.project.source_options import select_sources
from lakelog.run.engines import Engines, open_native
from lakelog.run.interrupt import Signals
from lakelog.run.reporting import report_files
from lakelog.run.reporting.cycles import Cycle
from lakelog.run.run import QUIET, RunRequest, Watcher
from lakelog.run.run_all import RunSummary
from lakelog.run.workload import is_little_work
from lakelog.sources.protocol import Source
from lakelog.storage.local_spark.log_store import LOCAL_LOG_STORE
from lakelog.storage.session import has_launcher, is_running

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.sources.databases.planning import DatabasePlan


@dataclass(frozen=True)
class RunOptions:
    """What to run, and where to report it.

    Attributes:
        topic: The topic, or None for every topic in lakelog.toml.
        directories: Sources that replace the configured ones of ``topic``.
        report: A file for the JSON report.
        metrics: A file for Prometheus metrics.
        wait: How long each topic waits for another run, such as ``10 minutes``.
        parallel: How many topics run at a time. By default, one for each core of the session, and at most 8.
        snapshot: A name under which every topic gets a snapshot after the last run, unless it already has one.
        keep: How long to keep those snapshots.
        root: The lake root to report if the settings cannot be read.
        database: Instead of every topic, run those of this database.
        every: Repeat the run at this interval, such as ``10 seconds``, until it is stopped.
    """

    topic: str | None = None
    directories: Sequence[str] = ()
    report: str | PathLike[str] | None = None
    metrics: str | PathLike[str] | None = None
    wait: str | None = None
    parallel: int | None = None
    snapshot: str | None = None
    keep: str | None = None
    root: str = ""
    database: str | None = None
    every: str | timedelta | None = None


class PreparedRun(NamedTuple):
    """The lake, the run of each topic, and the plans of the databases that feed some of them."""

    engines: Engines
    requests: list[RunRequest]
    plans: list[DatabasePlan]


class Caller:
    """What a run needs from whoever starts it. The defaults are silent, except for warnings."""

    def __init__(self, signals: Signals | None = None) -> None:
        self.signals = signals or Signals()

    def check(self, settings: Settings, topics: Sequence[str]) -> None:
        """Raise an error that is visible before the lake is opened."""

    def open_lake(self, settings: Settings) -> LakeContext:
        """Open the lake on Spark. This is called only if there is work for Spark, and may be called in any thread."""
        lake = settings.open_context()
        self.signals.register_session(lake.spark)
        return lake

    def convert_error(self, error: BaseException) -> LakelogError:
        """Convert whatever ended a run."""
        return self.signals.as_error(error)

    def watch(self, engines: Engines, topic: str) -> Watcher:
        """Create the progress callbacks for a topic."""
        return QUIET

    def inform(self, text: str) -> None:
        """Show progress that belongs to no step, such as the creation of a topic."""

    def warn(self, text: str) -> None:
        """Show a warning about the configuration."""
        warn(text)

    def show_cycle(self, cycle: Cycle) -> None:
        """Show a cycle of a continuous run that did something."""

    def should_stop(self) -> bool:
        """Return whether a continuous run should end. This is asked between cycles."""
        return False


def prepare_run(
    settings: Settings,
    options: RunOptions,
    caller: Caller,
    warn: Callable[[str], None],
    engines: Engines | None = None,
    *,
    lake: LakeContext | None = None,
) -> PreparedRun:
    """Check the options, open the lake unless ``engines`` has it, and create the topics of new database tables."""
    sources, wait_ms = _validate(settings, options)
    caller.check(settings, [] if options.topic is None else [options.topic])
    if options.directories or settings.has_own_sources(options.topic):
        settings = replace(settings, databases={})
    if engines is None and lake is not None:
        engines = Engines.of(lake)
    engines = engines or _open_engines(settings, sources, caller, is_repeated=options.every is not None)
    engines.begin_run(options.parallel)
    LakeTable(engines.cheapest.session, engines.cheapest.root).require_writable()
    plans: list[DatabasePlan] = []
    if settings.databases:
        configured = set(filter(settings.has_own_sources, settings.topics))
        settings, plans = _prepare_databases(settings, engines, options.topic, caller, warn)
        sources |= {name: listed for name, listed in settings.sources.items() if listed and name not in configured}
    if options.topic:
        for warning in settings.check_configured_topics(engines.cheapest):
            warn(warning)

    declared = settings
    for plan in plans:
        declared = replace(declared, topics={**declared.topics, **plan.declare_settings()})
    # A topic that is named alone runs whatever the state of its lookups.
    after = settings.after if options.topic is None else {}

    def check_applied(topic: TopicContext) -> None:
        if undeclared := [name for name in after.get(topic.name, ()) if name not in sources]:
            require_known(topic.name, undeclared, [*sources, *engines.cheapest.list_topics()])
        context = topic
        if context.pause is None:
            require_upstream(settings, topic.name, lambda name: engines.open_topic(name))
        for warning in require_applied(declared, context, engines.start_spark):
            with engines.starting:
                warn(warning)

    requests = [
        RunRequest(
            name=name,
            sources=listed,
            lookup=settings.lookup(name),
            watcher=caller.watch(engines, name),
            as_error=partial(explain_failure, settings, caller, name),
            on_open=check_applied,
            wait_ms=wait_ms,
            after=after.get(name, ()),
        )
        for name, listed in sources.items()
    ]
    return PreparedRun(engines, requests, plans)


def explain_failure(settings: Settings, caller: Caller, topic: str | None, caught: BaseException) -> LakelogError:
    """Convert whatever ended a topic's run, and suggest `lakelog apply` if a declared topic is missing."""
    if isinstance(caught, NotFound) and caught.name in (TopicNotFound.name, "NOT_A_LAKE"):
        if not caught.details.get("repairable"):
            settings.suggest_apply(caught, topic)
    with hints_for_topic(topic):
        return caller.convert_error(caught)


def _validate(settings: Settings, options: RunOptions) -> tuple[dict[str, Sequence[Source]], int]:
    """Check the options. Return the sources of each topic to run, and the time to wait for a lease."""
    sources: dict[str, Sequence[Source]]
    if options.topic is None:
        declared = settings.topics if settings.databases else settings.select_topics()
        sources = {name: settings.sources[name] for name in declared if options.database is None}
    else:
        sources = {options.topic: select_sources(settings, options.topic, options.directories, {}, needed=False)}
    report_files.require_writable(choose_hint("The report file", "--report"), options.report)
    report_files.require_writable(choose_hint("The metrics file", "--metrics-file"), options.metrics)
    if options.parallel is not None and (not is_int(options.parallel) or options.parallel < 1):
        raise InvalidRequest(f"{choose_hint('parallel=', '--parallel ')}{options.parallel!r}: must be 1 or more.")
    snapshot, every, wait, keep = map(name_option, ("snapshot", "every", "wait", "keep"))
    if options.every is not None and options.snapshot is not None:
        raise InvalidRequest(
            f"{snapshot} cannot be combined with {every}, because a name is taken only once.",
            fix="Set max.snapshot.interval.ms for automatic snapshots.",
        )
    if options.every is not None and options.wait is not None:
        raise InvalidRequest(
            f"{wait} cannot be combined with {every}, which retries a busy topic anyway.", fix=f"Remove {wait}."
        )
    if options.snapshot is None and options.keep is not None:
        raise InvalidRequest(f"{keep} requires {spell_option('snapshot', 'NAME')}.")
    if options.snapshot is not None:
        if options.topic is not None:
            alone = command_hint("its snapshot()", "snapshot create", options.topic)
            raise InvalidRequest(
                f"{snapshot} requires {choose_hint('a run of all topics', '--all')}.",
                fix=f"For one topic, use {alone}.",
            )
        check_name(options.snapshot)
        parse_duration_ms(options.keep, what=keep)
    return sources, parse_duration_ms(options.wait, what=wait) or 0


def _prepare_databases(
    settings: Settings, engines: Engines, topic: str | None, caller: Caller, warn: Callable[[str], None]
) -> tuple[Settings, list[DatabasePlan]]:
    """Create the topics of new tables, and add the sources of the databases' topics to the settings."""
    from lakelog.run.databases import prepare_databases

    settings, plans = prepare_databases(settings, engines, None if topic is None else [topic], caller.inform)
    for plan in plans:
        for warning in plan.build_report().list_warnings():
            warn(warning)
    if engines.native is None:
        # The lake may have just been created.
        engines.find_native()
    return settings, plans


def add_databases(summary: RunSummary, plans: Sequence[DatabasePlan], caller: Caller) -> RunSummary:
    """Add the databases' reports. One that could not be read fails the run, even if it has no topic yet."""
    error = next((plan.error for plan in plans if plan.error is not None), None)
    if error is not None and summary.error is None:
        summary = replace(summary, exit_code=error.exit_code, error=caller.convert_error(error).to_dict())
    return replace(summary, databases=[plan.build_report() for plan in plans])


def _open_engines(
    settings: Settings, sources: Mapping[str, Sequence[Source]], caller: Caller, *, is_repeated: bool
) -> Engines:
    """Open the lake without Spark if this process has no session yet and delta-rs can serve, and otherwise on Spark."""
    settings = settings.with_sources([source for listed in sources.values() for source in listed])
    settings = settings.with_sources(settings.list_streams())
    settings = _add_local_log_store(settings) if is_repeated else settings
    has_spark = has_launcher() or ("pyspark" in sys.modules and is_running())
    is_reachable = not has_spark and (settings.connect_store() or settings.get_local_directory() is not None)
    native = open_native(settings.lake_root(), system_clock) if is_reachable else None
    if native is None:
        return Engines.of(caller.open_lake(settings))
    # The shell keeps its session for later commands.
    is_last = caller.signals.ends_session and not is_repeated
    return Engines(
        native,
        lambda: caller.open_lake(replace(settings, brief=is_last and is_little_work(native, settings, sources))),
    )


def _add_local_log_store(settings: Settings) -> Settings:
    """Keep the listings of a local lake's Delta logs quick as they grow, unless the user has chosen a LogStore."""
    if settings.get_local_directory() is None or any("delta.logStore." in name for name in settings.spark):
        return settings
    return replace(settings, spark={**settings.spark, "spark.delta.logStore.file.impl": LOCAL_LOG_STORE})
