"""The interval of a continuous run, and the report of one of its cycles."""

from __future__ import annotations

import contextlib
import datetime
from dataclasses import dataclass

from lakelog.errors import InvalidRequest
from lakelog.model.durations import FOREVER, parse_duration_ms
from lakelog.model.results import DONE, Result, Run
from lakelog.model.text import choose_hint, drop_subject

# The counts that a cycle's line shows, and the steps that it names if they did something.
SHOWN_COUNTS = ("appended", "quarantined", "merged", "published")
SHOWN_STEPS = {"snapshot": "snapshot taken", "clean": "cleaned", "check": "audited", "maintain": "maintained"}


def parse_interval_ms(every: object) -> int:
    """Convert an interval such as ``10 seconds``, ``10s`` or a timedelta to milliseconds."""
    interval_ms = 0
    if isinstance(every, str | datetime.timedelta):
        with contextlib.suppress(InvalidRequest):
            interval_ms = parse_duration_ms(every) or 0
    if not 0 < interval_ms < FOREVER:
        raise InvalidRequest(
            f"{choose_hint('every=', '--every ')}{every!r}: write a number of seconds, minutes, hours or days above"
            " zero, such as '10 seconds'."
        )
    return interval_ms


@dataclass(frozen=True)
class Cycle(Result):
    """A cycle of a continuous run.

    Attributes:
        ended_at: Its end.
        runs: The reports of the topics that did something or failed.
        recovered: The topics that succeeded after a failure.
        retry_seconds: How long each failed topic waits for its next attempt.
    """

    ended_at: datetime.datetime
    seconds: float
    runs: list[Run]
    recovered: list[str]
    retry_seconds: dict[str, float]

    def describe(self) -> str:
        """Describe the work of the topics that succeeded in one line, or return an empty string if there was none."""
        work = {topic: ["recovered"] for topic in self.recovered}
        for run in self.runs:
            if run.error is None:
                work[run.topic] = [*work.get(run.topic, []), *_list_work(run)]
        topics = "; ".join(f"{topic}: {', '.join(parts)}" for topic, parts in work.items())
        return f"{self.ended_at:%Y-%m-%dT%H:%M:%SZ} {topics} ({self.seconds:.1f} s)" if topics else ""

    def list_errors(self) -> list[tuple[str, str]]:
        """Return the name and the message of each failure."""
        errors = []
        for run in self.runs:
            if run.error is not None:
                message = drop_subject(run.error["message"], run.topic)
                retry = f"The next attempt is in {self.retry_seconds[run.topic]:g} s."
                errors.append((run.error["error"], f"{run.topic}: {message} {retry}"))
        return errors


def _list_work(run: Run) -> list[str]:
    parts = [f"{run.counts[name]:,} {name}" for name in SHOWN_COUNTS if run.counts.get(name)]
    parts += [SHOWN_STEPS[step.step] for step in run.steps if step.outcome == DONE and step.step in SHOWN_STEPS]
    return parts or ["no changed rows"]
