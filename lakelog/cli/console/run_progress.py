"""Show a run in the terminal: a progress bar during each step, and a line after it."""

from __future__ import annotations

import contextlib
import os
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence

from lakelog.api.base_lake import BaseLake
from lakelog.cli.console import output, reports, root
from lakelog.cli.console.context import CommandContext
from lakelog.cli.console.failure import convert_failure
from lakelog.cli.console.progress import show_progress
from lakelog.errors import LakelogError
from lakelog.job.cycles import Cycle
from lakelog.job.engines import Engines
from lakelog.job.preparation import Caller
from lakelog.job.run import QUIET, Watcher
from lakelog.job.settings import Settings
from lakelog.model.results import NOTHING, SKIPPED, Step
from lakelog.sources.protocol import ProgressCallback

STEP_LABELS = {
    "append": "appending",
    "merge": "merging",
    "snapshot": "snapshot",
    "clean": "cleaning",
    "check": "checking",
    "publish": "publishing",
    "maintain": "maintaining",
}


class TerminalCaller(Caller):
    """The CLI's side of a run. ``bars`` must be off if several topics run at a time.

    ``terse`` leaves out the steps that had nothing to do.
    """

    def __init__(self, call: CommandContext, *, quiet: bool, bars: bool, terse: bool = False) -> None:
        super().__init__(call.signals)
        self.call, self.quiet, self.bars, self.terse = call, quiet, bars, terse

    def check(self, settings: Settings, topics: Sequence[str]) -> None:
        """Fail on problems that are visible in the local file system."""
        root.validate_lake(settings, topics, writing=True, creating=bool(settings.databases) and not topics)

    def open_lake(self, settings: Settings) -> BaseLake:
        """Start Spark behind a spinner."""
        return self.call.start_spark(settings, writing=True)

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

    def warn(self, text: str) -> None:
        """Print a warning."""
        output.print_message(f"Warning: {text}")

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
        """Show a progress bar, and print a line per step (to stderr with ``--json``)."""
        print_step = output.print_message if self.call.json else output.print_line

        @contextlib.contextmanager
        def during(step: str) -> Iterator[ProgressCallback]:
            with show_progress(
                f"{topic}: {STEP_LABELS.get(step, step)}",
                lambda: None if engines.started is None else engines.started.spark,
                of="files" if step == "append" else "records",
            ) as report_progress:
                yield report_progress

        def after(step: Step) -> None:
            if self.terse and step.outcome in (NOTHING, SKIPPED):
                return
            _print_progress(print_step, reports.format_step(topic, step))

        return QUIET if self.quiet else Watcher(during if self.bars else QUIET.during, after, output.print_message)


def _print_progress(print_line: Callable[[str], None], text: str) -> None:
    try:
        print_line(text)
        sys.stdout.flush()
    except BrokenPipeError:
        # A closed pipe (`lakelog run orders | head -1`) must not stop the run.
        sys.stdout = open(os.devnull, "w")
