"""Deliver files, and run topics with a session that starts on demand."""

from __future__ import annotations

import os

from lakelog.api.binding.access import get_context
from lakelog.run import steps
from lakelog.run.engines import Engines, open_native
from lakelog.run.interrupt import Signals
from lakelog.run.run import QUIET, RunRequest, execute, record
from tests.sources.inputs import write


def deliver(folder, name, *names):
    """Write a file that is old enough for its modification time to be trusted."""
    os.utime(write(folder, name, *names), (1, 1))


def run_lazily(lake, *sources):
    """Run the topic ``t`` as a new process would. Return the steps that did work, and whether Spark was asked for."""
    engines, signals = Engines(open_native(lake.root, lake.clock), lambda: get_context(lake)), Signals()
    request = RunRequest("t", sources, steps.NO_LOOKUP, QUIET, signals.as_error)
    (result,) = record(engines, [execute(engines, request, signals)], signals)
    assert (result.error, result.recorded) == (None, True)
    return [step.step for step in result.steps if step.outcome == "done"], engines.started is not None
