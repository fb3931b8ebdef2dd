"""The progress of long commands: a bar on a terminal, and occasional lines elsewhere."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from lakelog.storage.activity import Activity, poll_activity, print_activity

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    Tell = Callable[[int, int], None]

POLL_SECONDS = 0.25


@contextlib.contextmanager
def show_progress(
    description: str, spark: SparkSession | Callable[[], SparkSession | None], *, of: str = "records"
) -> Iterator[Tell]:
    """Show a progress bar while the block runs, and yield a ``(done, total)`` callback that updates it.

    The bar follows Spark's tasks until the callback is first called. Spark's bytes and rows are always shown.

    Args:
        description: The label of the bar.
        spark: The session whose tasks are counted, or a function that returns it once it has started.
        of: The unit that the callback counts.
    """
    if not sys.stderr.isatty():
        with print_activity(description, spark):
            yield lambda done, total: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    columns = [
        SpinnerColumn(),
        TextColumn("{task.description}"),
        BarColumn(bar_width=24),
        TextColumn("{task.fields[counts]}"),
        TextColumn("{task.fields[activity]}"),
        TimeElapsedColumn(),
    ]
    with Progress(*columns, console=Console(stderr=True), transient=True) as progress:
        task = progress.add_task(description, total=None, counts="", activity="")
        counted = threading.Event()
        lock = threading.Lock()

        def report(done: int, total: int) -> None:
            with lock:
                counted.set()
                progress.update(task, completed=done, total=total, counts=f"{done:,} of {total:,} {of}")

        def show(activity: Activity | None) -> None:
            with lock:
                progress.update(task, activity="" if activity is None else activity.describe())
                if activity is not None and not counted.is_set():
                    progress.update(task, completed=activity.finished_tasks, total=activity.tasks)

        with poll_activity(spark, POLL_SECONDS, show):
            yield report


def is_animated() -> bool:
    """Return whether standard error is a terminal that can redraw lines."""
    return sys.stderr.isatty() and os.environ.get("TERM") not in ("dumb", "unknown")


def show_lines(describe: Callable[[], list[str]]) -> contextlib.AbstractContextManager[object]:
    """Keep the current result of ``describe`` at the bottom of the terminal while the block runs."""
    from rich.console import Console
    from rich.live import Live
    from rich.text import Text

    return Live(
        get_renderable=lambda: Text("\n  ".join(describe()), "cyan", no_wrap=True, overflow="ellipsis"),
        console=Console(stderr=True, soft_wrap=True),
        refresh_per_second=1 / POLL_SECONDS,
        transient=True,
        # Redirected lines are printed above the display, on standard error. A file or a pipe must still get its own.
        redirect_stdout=sys.stdout.isatty(),
    )
