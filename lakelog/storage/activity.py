"""Report how far the running Spark stages are, in bytes, rows and tasks."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.model.text import format_count, format_size
from lakelog.model.waiting import run_in_background
from lakelog.storage.workarounds.jvm import list_active_stages

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    # A session, or a function that returns it once it has started.
    Watched = SparkSession | Callable[[], SparkSession | None] | None

LINE_SECONDS = 30.0
# A line is printed only for stages that have reached one of these sizes. Spark counts no bytes or rows for the small
# files that Python reads.
MIN_BYTES = 10_000_000
MIN_ROWS = 100_000
MIN_TASKS = 20


class Activity(NamedTuple):
    """The totals of the active stages. Running tasks report their bytes and rows with each executor heartbeat."""

    finished_tasks: int
    tasks: int
    bytes_read: int
    rows: int

    @property
    def is_large(self) -> bool:
        """Whether the stages process a lot of data."""
        return self.bytes_read >= MIN_BYTES or self.rows >= MIN_ROWS or self.tasks >= MIN_TASKS

    def describe(self) -> str:
        """Format the totals, for example ``1.2 GB read, 3,000,000 rows, 9 of 40 tasks``."""
        parts = {
            f"{format_size(self.bytes_read)} read": self.bytes_read > 0,
            # Spark also counts a whole file, or a piece of one, as a row.
            format_count(self.rows, "row"): self.rows >= MIN_ROWS,
            f"{self.finished_tasks} of {format_count(self.tasks, 'task')}": True,
        }
        return ", ".join(text for text, is_shown in parts.items() if is_shown)


def read_activity(watched: Watched) -> Activity | None:
    """Sum the progress of the active stages. Return None if there are none, or over Spark Connect."""
    try:
        spark: Any = watched() if callable(watched) else watched
        stages = list_active_stages(spark)
        activity = Activity(
            finished_tasks=sum(stage.numCompleteTasks() for stage in stages),
            tasks=sum(stage.numTasks() for stage in stages),
            bytes_read=sum(stage.inputBytes() + stage.shuffleReadBytes() for stage in stages),
            rows=sum(map(_count_rows, stages)),
        )
    except Exception:
        return None
    return activity if stages else None


def _count_rows(stage: Any) -> int:
    """Return the rows that a stage has read or written, whichever are more. Delta counts its rows when a task ends."""
    read = stage.inputRecords() + stage.shuffleReadRecords()
    return int(max(read, stage.outputRecords() + stage.shuffleWriteRecords()))


def poll_activity(
    watched: Watched, seconds: float, show: Callable[[Activity | None], None]
) -> contextlib.AbstractContextManager[None]:
    """Pass the activity to ``show`` at intervals, from another thread, while the block runs."""

    def poll(ended: threading.Event) -> None:
        while not ended.wait(seconds):
            show(read_activity(watched))

    return run_in_background(poll)


@contextlib.contextmanager
def print_activity(description: str, watched: Watched) -> Iterator[None]:
    """Print a line of progress to standard error at intervals, while the block processes a lot of data."""
    start = time.monotonic()

    def show(activity: Activity | None) -> None:
        if activity is not None and activity.is_large:
            print_progress(f"{description} for {time.monotonic() - start:,.0f} s: {activity.describe()}")

    with poll_activity(watched, LINE_SECONDS, show):
        yield


def print_progress(line: str) -> None:
    """Print a line to standard error, unless that is closed."""
    with contextlib.suppress(OSError, ValueError):
        sys.stderr.write(line + "\n")
        sys.stderr.flush()
