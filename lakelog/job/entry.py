"""Job entry points: `run` returns an exit code, `main` returns or raises."""

from __future__ import annotations

import contextlib
import json
import os
import sys
import warnings
from collections.abc import Sequence

from lakelog.api.binding.warning_log import print_warnings
from lakelog.errors import LakelogError
from lakelog.job.commands.commands import Outcome, build_failure, run_command
from lakelog.job.commands.parameters import HelpShown, parse
from lakelog.model.text import command_line_hints
from lakelog.project.invocation import address_advice
from lakelog.run.interrupt import Interrupted, Signals


class JobFailed(Exception):
    """A failed job. ``error`` and ``exit_code`` are the error's name and code, as defined in `lakelog.errors`."""

    def __init__(self, error: str, exit_code: int, message: str) -> None:
        super().__init__(error, exit_code, message)
        self.error = error
        self.exit_code = exit_code
        self.message = message

    def __str__(self) -> str:
        return f"{self.error} (exit code {self.exit_code}): {self.message}"


def run(verb: str, arguments: Sequence[str] | None = None) -> int:
    """Run a job for a scheduler that reads exit codes (``jobs/*.py``), and print one line of JSON.

    Args:
        verb: The job to run, one of `parameters.COMMANDS`.
        arguments: The job's parameters. Defaults to the process arguments.

    Returns:
        The exit code.
    """
    command = [verb, *(sys.argv[1:] if arguments is None else arguments)]
    if verb != "run":
        return _run_and_report(command).exit_code
    signals = Signals()
    outcomes = list[Outcome]()
    with signals.handle_signals():
        outcomes.append(_run_and_report(command, signals))
    if not outcomes:
        # The signal arrived before the run started.
        sys.stdout.write(json.dumps({"error": Interrupted.name}) + "\n")
        return 128 + signals.received if signals.received else LakelogError.exit_code
    return outcomes[0].exit_code


def main(arguments: Sequence[str] | None = None) -> None:
    """Run ``lakelog-job`` for a scheduler that calls a function in its own process, as Databricks does.

    Prints one line of JSON. Uses the existing Spark session, installs no hooks and never exits the process.
    Only ``run --every`` handles signals while it runs, except on Databricks, which cancels a job in its own way.

    Args:
        arguments: The job's name and parameters. Defaults to the process arguments.

    Raises:
        JobFailed: The job failed or was rejected. The message includes the error's name and exit code.
    """
    command = sys.argv[1:] if arguments is None else arguments
    is_continuous = any(word.partition("=")[0] == "--every" for word in command)
    signals = Signals() if is_continuous and not os.environ.get("DATABRICKS_RUNTIME_VERSION") else None
    outcome = Outcome("")
    try:
        with contextlib.nullcontext() if signals is None else signals.handle_signals():
            outcome = _run_and_report(command, signals)
    except Exception as error:
        raise JobFailed("UNEXPECTED", LakelogError.exit_code, f"{type(error).__name__}: {error}") from error
    if outcome.exit_code:
        raise JobFailed(outcome.error, outcome.exit_code, outcome.message)


def _print_message(line: str) -> None:
    sys.stderr.write(line + "\n")


def _run_and_report(arguments: Sequence[str], signals: Signals | None = None) -> Outcome:
    # lakelog is tested with pandas 3, so this would only clutter each job's log.
    warnings.filterwarnings("ignore", "PySpark does not yet fully support pandas", FutureWarning)
    try:
        with command_line_hints():
            with print_warnings(_print_message):
                parsed = parse(arguments)
            address_advice(config=parsed.config, root=parsed.root)
            with print_warnings(_print_message, debug=parsed.debug):
                outcome = run_command(parsed, signals)
    except HelpShown:
        return Outcome("")
    except LakelogError as error:
        outcome = build_failure(error)
    sys.stdout.write(outcome.report + "\n")
    return outcome
