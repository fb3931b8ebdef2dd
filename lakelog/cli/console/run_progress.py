"""Show a run in the terminal: its progress during each step, and a line after it."""

from __future__ import annotations

import contextlib
import os
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from lakelog.api.binding.access import get_context
from lakelog.api.binding.lake_context import LakeContext
from lakelog.cli.console import output, reports, root
from lakelog.cli.console.context import CommandContext
from lakelog.cli.console.failure import convert_failure
from lakelog.cli.console.progress import is_animated, show_lines, show_progress
from lakelog.errors import LakelogError
from lakelog.model.results import NOTHING, SKIPPED, Step
from lakelog.model.results.steps import format_step
from lakelog.project.settings import Settings
from lakelog.run.engines import Engines
from lakelog.run.preparation import Caller
from lakelog.run.progress import STEP_LABELS, RunProgress
from lakelog.run.reporting.cycles import Cycle
from lakelog.run.run import QUIET, Watcher
from lakelog.sources.protocol import ProgressCallback


class TerminalCaller(Caller):
    """The CLI's side of a run. One topic gets a progress bar for each step; for several, see `follow_topics`."""

    def __init__(self, call: CommandContext, *, quiet: bool) -> None:
        super().__init__(call.signals)
        self.call = call
        self.quiet = quiet
        self._progress: RunProgress | None = None

    @contextlib.contextmanager
    def follow_topics(self) -> Iterator[None]:
        """Show the state of all topics during the block, and leave out the steps that had nothing to do."""
        self._progress = RunProgress(self._print_step)
        show = show_lines(self._progress.describe) if is_animated() else self._progress.print_at_intervals()
        with contextlib.nullcontext() if self.quiet else show:
            yield
        self._progress.flush()

    def check(self, settings: Settings, topics: Sequence[str]) -> None:
        """Fail on problems that are visible in the local file system."""
        root.validate_lake(settings, topics, writing=True, creating=bool(settings.databases) and not topics)

    def open_lake(self, settings: Settings) -> LakeContext:
        """Start Spark behind a spinner."""
        return get_context(self.call.start_spark(settings))

    def convert_error(self, error: BaseException) -> LakelogError:
        """Convert whatever ended a run, and show its traceback with ``--debug``."""
        if self.call.debug:
            traceback.print_exception(error)
        return convert_failure(error, self.signals.received)

    def inform(self, text: str) -> None:
        """Print a line of progress."""
        if not self.quiet:
            (output.print_message if self.call.json else output.print_line)(text)
            sys.stdout.flush()

    def show_cycle(self, cycle: Cycle) -> None:
        """Print one line, and the cycle's warnings and errors."""
        line = cycle.to_json() if self.call.json else "" if self.quiet else cycle.describe()
        if line:
            _print_progress(output.print_line, line)
        for report in cycle.runs:
            reports.print_run_warnings(report)
        for name, message in cycle.list_errors():
            output.print_error(name, message)

    def watch(self, engines: Engines, topic: str) -> Watcher:
        """Show the topic's progress, and print a line per step (to stderr with ``--json``)."""
        if self.quiet:
            return QUIET
        if self._progress is not None:
            return replace(self._progress.watch(engines, topic), waits=output.print_message)

        def during(step: str) -> contextlib.AbstractContextManager[ProgressCallback]:
            return show_progress(
                f"{topic}: {STEP_LABELS.get(step, step)}",
                lambda: None if engines.started is None else engines.started.spark,
                of="files" if step == "append" else "records",
            )

        return Watcher(during, partial(self._print_step, topic), output.print_message)

    def _print_step(self, topic: str, step: Step) -> None:
        if self._progress is None or step.outcome not in (NOTHING, SKIPPED):
            print_line = output.print_message if self.call.json else output.print_line
            _print_progress(print_line, format_step(topic, step))


def _print_progress(print_line: Callable[[str], None], text: str) -> None:
    try:
        print_line(text)
        sys.stdout.flush()
    except BrokenPipeError:
        # A closed pipe (`lakelog run orders | head -1`) must not stop the run.
        sys.stdout = open(os.devnull, "w")
