"""End a run without an error when its topic is paused, before the run or during it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from lakelog.errors import Refused
from lakelog.metadata.pause import TOPIC_PAUSED, obey_pause, stop_if_paused
from lakelog.model.results import SKIPPED, Pause
from lakelog.model.warning import log_warning
from lakelog.run.steps import RunContext, StepResult
from lakelog.sources.protocol import ProgressCallback


@obey_pause()
def run_unless_paused(
    step: Callable[[RunContext, ProgressCallback], StepResult | None], work: RunContext, on_progress: ProgressCallback
) -> StepResult | None:
    """Run a step. If it meets a pause, the result has that, and the counts of what the step did before."""
    context = work.reader
    try:
        stop_if_paused(context.name, context.properties)
        result = step(work, on_progress)
    except Refused as error:
        if error.name != TOPIC_PAUSED:
            raise
        result = StepResult(SKIPPED, error=error)
    if result is None or result.error is None or result.error.name != TOPIC_PAUSED:
        return result
    if context.pause is None:
        work.is_idle = False
        context.refresh()
    # The topic may have been resumed since. The step is incomplete all the same.
    pause = context.pause or Pause(context.name, paused=False)
    log_warning("%s: %s", context.name, pause.describe())
    return replace(result, outcome=SKIPPED, why="the topic is paused", error=None, pause=pause)
