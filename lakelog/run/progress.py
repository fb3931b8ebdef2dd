"""Follow a run of several topics: which are at which step, how many remain, and whose lines may be printed."""

from __future__ import annotations

import contextlib
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator

from lakelog.model.results import Step
from lakelog.model.text import format_count
from lakelog.model.waiting import run_in_background
from lakelog.run.engines import Engines
from lakelog.run.run import Watcher
from lakelog.run.steps import STEPS
from lakelog.sources.protocol import ProgressCallback
from lakelog.storage import activity

STEP_LABELS = {
    "append": "appending",
    "merge": "merging",
    "snapshot": "snapshot",
    "clean": "cleaning",
    "check": "checking",
    "publish": "publishing",
    "maintain": "maintaining",
}


class RunProgress:
    """The state of the topics, as their threads report it.

    Finished steps are passed to ``show_step`` in the order of a run without threads: those of a topic are held back
    until the topics before it have ended. A topic has ended once its thread has ended or has taken another one.
    """

    def __init__(self, show_step: Callable[[str, Step], None] = lambda topic, step: None) -> None:
        self._show_step = show_step
        self._start_time = time.monotonic()
        self._own_thread = threading.current_thread()
        self._engines: Engines | None = None
        # What each topic that has started is doing. After its last step, this is empty.
        self._labels: dict[str, str] = {}
        self._topic_of_thread: dict[threading.Thread, str] = {}
        self._held: dict[str, list[Step]] = {}
        self._unreleased: deque[str] = deque()
        self._showing = threading.RLock()

    def watch(self, engines: Engines, topic: str) -> Watcher:
        """Add a topic, after those that were added before."""
        self._engines = engines
        self._held[topic] = []
        self._unreleased.append(topic)

        @contextlib.contextmanager
        def during(step: str) -> Iterator[ProgressCallback]:
            label = STEP_LABELS.get(step, step)
            unit = "files" if step == "append" else "records"
            self._topic_of_thread[threading.current_thread()] = topic
            self._labels[topic] = label
            yield lambda done, total: self._labels.update({topic: f"{label}, {done:,} of {total:,} {unit}"})
            if step == list(STEPS)[-1]:
                self._labels[topic] = ""

        def after(step: Step) -> None:
            with self._showing:
                if threading.current_thread() is self._own_thread:
                    # No other topic is running. Those that have not started could not, or wait for a lease.
                    self.flush()
                    self._show_step(topic, step)
                else:
                    self._held[topic].append(step)
                    self._release()

        return Watcher(during, after)

    def describe(self) -> list[str]:
        """Return a summary, and then a line for each topic that is running.

        This takes no lock, because a terminal calls it while it holds its own, which printing a step needs too.
        """
        labels = dict(self._labels)
        running = [f"{topic}: {labels[topic]}" for topic in sorted(self._list_running()) if labels.get(topic)]
        done = len(labels) - len(running)
        total = len(self._held)
        summary = f"{done} of {format_count(total, 'topic')} done, {total - done} left," if total else "Preparing,"
        summary += f" after {time.monotonic() - self._start_time:,.0f} s"
        lake = self._engines.started if self._engines and running else None
        stages = lake and activity.read_activity(lambda: lake.spark)
        return [f"{summary} ({stages.describe()})" if stages and stages.is_large else summary, *running]

    def print_at_intervals(self) -> contextlib.AbstractContextManager[None]:
        """Print the state to standard error at intervals while the block runs, so that a quick run prints nothing."""

        def poll(ended: threading.Event) -> None:
            while not ended.wait(activity.LINE_SECONDS):
                activity.print_progress("; ".join(self.describe()))

        return run_in_background(poll)

    def flush(self) -> None:
        """Show all steps that are held back."""
        with self._showing:
            for topic in filter(self._held.get, self._unreleased):
                self._show_held(topic)

    def _list_running(self) -> list[str]:
        return [topic for thread, topic in dict(self._topic_of_thread).items() if thread.is_alive()]

    def _release(self) -> None:
        while self._unreleased:
            first = self._unreleased[0]
            self._show_held(first)
            if first not in self._labels or first in self._list_running():
                return
            self._unreleased.popleft()

    def _show_held(self, topic: str) -> None:
        while self._held[topic]:
            self._show_step(topic, self._held[topic].pop(0))
