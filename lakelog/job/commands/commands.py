"""Job commands: call the `Topic` method for the parsed arguments and build the report."""

from __future__ import annotations

import contextlib
import json
import logging
import sys
import traceback
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from lakelog.api.binding.access import get_context
from lakelog.errors import InvalidRequest, LakelogError, NotReady
from lakelog.ingest.options import KAFKA_OPTIONS
from lakelog.job.commands.each_topic import TopicOutcomes, apply_to_topics, find_failure, list_topics
from lakelog.job.commands.flags import (
    BackfillFlags,
    CleanFlags,
    CompareFlags,
    EraseFlags,
    MaintainFlags,
    MergeFlags,
    PublishFlags,
    RepairFlags,
    ResumeFlags,
    RunFlags,
    VerifyFlags,
)
from lakelog.model.checks import build_report, list_failed
from lakelog.model.text import hints_for_topic
from lakelog.model.warning import warn
from lakelog.project.settings import Settings, get_root_override, load
from lakelog.project.source_options import parse_inputs, select_sources
from lakelog.publishing.target import is_published
from lakelog.run.interrupt import Signals, translate_environment
from lakelog.storage.activity import print_activity, print_progress
from lakelog.storage.local_spark.crashes import translate_crash, translate_crashes

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic
    from lakelog.model.results import Result
    from lakelog.run.engines import Engines
    from lakelog.run.reporting.cycles import Cycle
    from lakelog.sources.configured import Source
    from lakelog.sources.protocol import ProgressCallback


@dataclass(frozen=True)
class Outcome:
    """A job's JSON report and exit code, with the error's name and message if it failed."""

    report: str
    exit_code: int = 0
    error: str = ""
    message: str = ""


@dataclass(frozen=True)
class JobContext:
    """A command's arguments (``given``), the lake, the sources to append from, and the settings."""

    given: Namespace
    lake: BaseLake
    sources: Sequence[Source] = ()
    settings: Settings = field(default_factory=Settings)

    @property
    def topic(self) -> Topic:
        """The topic."""
        return self.lake.topic(self.given.topic)


@translate_crashes()
def run_command(args: Namespace, signals: Signals | None = None) -> Outcome:
    """Open the lake and run the command. A `LakelogError` is returned as an outcome."""
    if args.verb == "run":
        return _run(args, signals or Signals())
    try:
        settings = replace(load(root=args.root, config=args.config), brief=args.verb == "apply")
        sources = _resolve_sources(args, settings) if args.verb == "append" else []
        if args.verb == "apply" and not settings.databases:
            settings.select_topics(args.topic)
        read = settings.list_streams() if args.verb == "apply" else sources
        if args.verb == "compare" or (args.verb == "apply" and args.dry_run):
            read = settings.list_all_sources()
        elif args.verb == "backfill" or (args.verb == "erase" and args.where is not None):
            read = list(settings.sources.get(args.topic, ()))
        lake = settings.with_sources(read).open_lake()
        with hints_for_topic(args.topic), print_activity(f"{args.verb}: running", lambda: lake.spark):
            return _COMMANDS[args.verb](JobContext(args, lake, sources, settings))
    except LakelogError as error:
        return build_failure(error)
    except Exception as error:
        if (known := translate_environment(error)) is None:
            raise
        return build_failure(known)


def build_failure(error: LakelogError, report: str | None = None) -> Outcome:
    """Build the outcome of an error. The error itself is the report unless one is given."""
    logging.getLogger("lakelog").debug("The job failed.", exc_info=error)
    return Outcome(report or json.dumps(error.to_dict(), default=str), error.exit_code, error.name, str(error))


def _run(args: Namespace, signals: Signals) -> Outcome:
    """Run every step that is due. A run that cannot start also produces a report."""
    from lakelog.run.preparation import Caller
    from lakelog.run.progress import RunProgress
    from lakelog.run.run import QUIET, Watcher
    from lakelog.run.start import start_run

    options = RunFlags.of(vars(args)).to_options(args.topic, get_root_override(args.root))
    progress = RunProgress() if options.topic is None and options.every is None else None

    class JobCaller(Caller):
        def convert_error(self, error: BaseException) -> LakelogError:
            error = translate_crash(error) or error
            # An unexpected exception is a bug, so keep its traceback.
            is_bug = isinstance(error, Exception) and not isinstance(error, LakelogError) and signals.received is None
            if is_bug or args.debug:
                traceback.print_exception(error)
            return signals.as_error(error)

        def watch(self, engines: Engines, topic: str) -> Watcher:
            if progress is not None:
                return progress.watch(engines, topic)

            @contextlib.contextmanager
            def during(step: str) -> Iterator[ProgressCallback]:
                with print_activity(
                    f"{topic}: {step}: running", lambda: None if engines.started is None else engines.started.spark
                ):
                    yield lambda done, total: None

            return replace(QUIET, during=during)

        def inform(self, text: str) -> None:
            print_progress(text)

        def show_cycle(self, cycle: Cycle) -> None:
            sys.stdout.write(cycle.to_json() + "\n")
            sys.stdout.flush()

    with contextlib.nullcontext() if progress is None else progress.print_at_intervals():
        report = start_run(lambda: load(root=args.root, config=args.config), options, JobCaller(signals))
    failure = report.error or {}
    return Outcome(report.to_json(), report.exit_code, str(failure.get("error", "")), str(failure.get("message", "")))


def _resolve_sources(args: Namespace, settings: Settings) -> list[Source]:
    """Return the sources to append from, or an empty list if files were given."""
    if args.files and args.sources:
        raise InvalidRequest("--from cannot be combined with FILE.", fix="Give one or the other.")
    inputs = parse_inputs(vars(args))
    if args.files and (flags := inputs.keys() & KAFKA_OPTIONS):
        raise InvalidRequest(f"--{min(flags)} requires a Kafka source and cannot be combined with FILE.")
    if args.files:
        return []
    if args.token is not None:
        raise InvalidRequest(
            "--token names a batch of files and requires FILE. Sources are appended exactly once without a token."
        )
    return select_sources(settings, args.topic, args.sources or (), inputs)


def _append(work: JobContext) -> Outcome:
    from lakelog.ingest.identity import expand_glob
    from lakelog.project.differences import require_applied
    from lakelog.sources.append import append_unless_paused

    topic = work.topic
    args = work.given
    if not args.files:
        for warning in require_applied(work.settings, get_context(topic), lambda: get_context(work.lake)):
            warn(warning)
        results = append_unless_paused(get_context(topic), work.sources)
        return Outcome(json.dumps({"sources": [result.to_dict() for result in results]}))
    files = [path for named in args.files for path in expand_glob(named)]
    return Outcome(topic.append(files, **parse_inputs(vars(args)), token=args.token).to_json())


def _apply(work: JobContext) -> Outcome:
    from lakelog.run.databases import apply_settings

    try:
        applied = apply_settings(get_context(work.lake), work.settings, work.given.topic, dry_run=work.given.dry_run)
        return Outcome(applied.to_json())
    except LakelogError as error:
        return build_failure(error, report=error.results[0].to_json() if error.results else None)


def _backfill(work: JobContext) -> Outcome:
    return Outcome(BackfillFlags.of(vars(work.given)).backfill(work.lake, work.settings, work.given.topic).to_json())


def _compare(work: JobContext) -> Outcome:
    from lakelog.job.commands.compare import compare_topics

    args = work.given
    outcomes = compare_topics(work.lake, work.settings, args.topic, CompareFlags.of(vars(args)))
    if args.all:
        return _report_outcomes(outcomes, "compared")
    report = outcomes.results[0].to_json() if outcomes.results else None
    return Outcome(str(report)) if outcomes.worst is None else build_failure(outcomes.worst, report)


def _run_on_topics(
    work: JobContext, key: str, operate: Callable[[Topic], Result], select: Callable[[Topic], bool] | None = None
) -> Outcome:
    """Run an operation on the topic, or with ``--all`` on the selected topics, listing results under ``key``."""
    lake = work.lake
    if work.given.all:
        return _report_outcomes(apply_to_topics(list_topics(lake, select), lambda name: operate(lake.topic(name))), key)
    return _report_result(operate(work.topic))


def _report_result(result: Result) -> Outcome:
    failure = find_failure(result)
    return Outcome(result.to_json()) if failure is None else build_failure(failure, result.to_json())


def _report_outcomes(outcomes: TopicOutcomes, key: str) -> Outcome:
    report = json.dumps(outcomes.to_dict(key), default=str)
    worst = outcomes.worst
    return (
        Outcome(report) if worst is None else Outcome(report, worst.exit_code, worst.name, outcomes.describe_failures())
    )


def _merge(work: JobContext) -> Outcome:
    flags = MergeFlags.of(vars(work.given))
    flags.check_accept(has_one_topic=not work.given.all)
    return _run_on_topics(work, "merged", flags.merge)


def _snapshot(work: JobContext) -> Outcome:
    from lakelog.api.operations.recovery.lake_snapshots import snapshot_lake

    args = work.given
    skipped = dict[str, str]()
    if not args.all:
        return Outcome(work.topic.snapshot(args.name, keep=args.keep, note=args.note, at=args.at).to_json())
    if args.name is None:
        raise InvalidRequest("--all requires --name.")
    taken = snapshot_lake(
        get_context(work.lake), args.name, keep=args.keep, note=args.note, at=args.at, on_skip=skipped.__setitem__
    )
    return Outcome(json.dumps({"snapshots": [result.to_dict() for result in taken], "skipped": skipped}))


def _restore(work: JobContext) -> Outcome:
    from lakelog.api.operations.recovery.lake_snapshots import restore_lake
    from lakelog.api.operations.recovery.republishing import capture

    args = work.given
    options = {"log": args.log, "dry_run": args.dry_run, "publish": not args.no_publish, "pause": args.pause}
    if not args.all:
        results, error = capture(lambda: [work.topic.restore(args.to, **options)])
        return _report_change(results[0].to_json(), error)
    skipped = dict[str, str]()
    results, error = capture(
        lambda: restore_lake(get_context(work.lake), args.to, on_skip=skipped.__setitem__, **options)
    )
    report = {"restored": [result.to_dict() for result in results], "skipped": skipped}
    return _report_change(json.dumps(report, default=str), error)


def _revert(work: JobContext) -> Outcome:
    from lakelog.api.operations.recovery.republishing import capture

    args = work.given
    options = {"dry_run": args.dry_run, "reload": args.reload, "publish": not args.no_publish}
    results, error = capture(lambda: [work.topic.revert(*args.load, **options)])
    return _report_change(results[0].to_json(), error)


def _report_change(report: str, error: LakelogError | None) -> Outcome:
    return Outcome(report) if error is None else build_failure(error, report=report)


def _pause(work: JobContext) -> Outcome:
    return _run_on_topics(work, "paused", lambda topic: topic.pause(work.given.reason))


def _resume(work: JobContext) -> Outcome:
    flags = ResumeFlags.of(vars(work.given))
    flags.check_accept(has_one_topic=not work.given.all)
    return _run_on_topics(work, "resumed", lambda topic: topic.resume(accept=flags.accept))


def _check(work: JobContext) -> Outcome:
    if work.given.all and work.given.page is not None:
        raise InvalidRequest("--page shows one topic, so it cannot be combined with --all.")
    return _run_on_topics(work, "verdicts", lambda topic: topic.check(page=work.given.page))


def _publish(work: JobContext) -> Outcome:
    return _run_on_topics(
        work,
        "published",
        PublishFlags.of(vars(work.given)).publish,
        lambda topic: is_published(get_context(topic).log),
    )


def _clean(work: JobContext) -> Outcome:
    return _run_on_topics(work, "cleaned", CleanFlags.of(vars(work.given)).clean)


def _maintain(work: JobContext) -> Outcome:
    return _run_on_topics(work, "maintained", MaintainFlags.of(vars(work.given)).maintain)


def _erase(work: JobContext) -> Outcome:
    from lakelog.job.commands.erase import build_arguments, require_one_choice

    flags = EraseFlags.of(vars(work.given))
    texts = work.given.key or ()
    require_one_choice(texts, flags)
    topic = work.topic
    result = topic.erase(**build_arguments(topic, texts, flags), dry_run=flags.dry_run)
    return Outcome(result.to_json())


def _verify(work: JobContext) -> Outcome:
    return _run_on_topics(work, "verified", VerifyFlags.of(vars(work.given)).verify)


def _repair(work: JobContext) -> Outcome:
    flags = RepairFlags.of(vars(work.given))
    if work.given.all:
        names = flags.list_topics(work.lake)
        outcomes = apply_to_topics(names, flags.bind(work.lake, names))
        return _report_outcomes(outcomes, "repaired")
    return _report_result(flags.repair(work.lake, work.given.topic))


def _upgrade(work: JobContext) -> Outcome:
    from lakelog.project.upgrade import upgrade_project

    return Outcome(upgrade_project(get_context(work.lake), work.settings, dry_run=work.given.dry_run).to_json())


def _doctor(work: JobContext) -> Outcome:
    from lakelog.job.commands.self_test import run_self_test

    checks = list(run_self_test(work.lake, work.given.files_dir, debug=True))
    report = json.dumps(build_report(checks))
    if failed := list_failed(checks):
        error = NotReady(
            f"The self-test failed for: {', '.join(failed)}.", fix="See its report.", name="SELF_TEST_FAILED"
        )
        return build_failure(error, report=report)
    return Outcome(report)


# ``run`` is dispatched separately, because it reports its own failure to open the lake.
_COMMANDS: dict[str, Callable[[JobContext], Outcome]] = {
    "apply": _apply,
    "backfill": _backfill,
    "append": _append,
    "merge": _merge,
    "snapshot": _snapshot,
    "restore": _restore,
    "revert": _revert,
    "pause": _pause,
    "resume": _resume,
    "check": _check,
    "publish": _publish,
    "clean": _clean,
    "maintain": _maintain,
    "erase": _erase,
    "verify": _verify,
    "repair": _repair,
    "compare": _compare,
    "upgrade": _upgrade,
    "doctor": _doctor,
}
