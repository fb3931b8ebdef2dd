"""A process that pauses many operations at each of their steps and waits to be killed.

A step is a commit, a directory removal, or the writing of an export's data or manifest. Each operation first runs to
completion to count its steps. It then runs once per step, in its own thread and copy of the lake, and pauses before
that step. One more run pauses in the middle and resumes on ``go`` from stdin, so it is active during the kill.

The argument is a JSON plan: ``folder`` for the copies, ``templates`` (name to folder), ``operations``, and the
``steps`` to pause at (see kills.py). The output is one line with [operation, step, total steps] for each run. Step 0
marks the resumed run.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lakelog import Lake, local_session
from lakelog.compaction import clean
from lakelog.maintenance import delete, maintain
from lakelog.maintenance.transfer import manifest
from lakelog.storage import statement
from tests.conftest import NOON, QUICK_SPARK
from tests.races.operations import OPERATIONS

held = statement.table_lock
here = threading.local()


class Run:
    """An operation on a copy of its lake that pauses before step ``stop``, if given, until ``go`` is set."""

    def __init__(self, spark: Any, plan: dict[str, Any], name: str, label: int, stop: int | None) -> None:
        self.operation, self.stop, self.steps, self.inside = OPERATIONS[name], stop, 0, 0
        self.stands, self.go = threading.Event(), threading.Event()
        self.error: Exception | None = None
        folder = Path(plan["folder"], f"{name}-{label}")
        template = plan["templates"].get(self.operation.template)
        shutil.copytree(template, folder) if template else folder.mkdir()
        self.lake = Lake(spark.newSession(), str(folder / "lake"), clock=lambda: NOON)
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()
        self.stands.wait()
        if self.error is not None or (stop is not None and self.steps != stop):
            raise RuntimeError(f"{name} has {self.steps} steps, it was to stop before {stop}") from self.error

    def _run(self) -> None:
        here.run = self
        try:
            self.operation.call(self.lake)
        except Exception as error:
            self.error = error
        finally:
            self.stands.set()

    def step(self) -> None:
        """Count the next step, and pause if it is the chosen one."""
        self.steps += 1
        if self.steps == self.stop:
            self.stands.set()
            self.go.wait()


@contextlib.contextmanager
def lock_with_step(*args: Any, **kwargs: Any) -> Iterator[None]:
    """Take the table lock, with a step before it. A nested acquisition has its step after the release."""
    run = here.run
    if not run.inside:
        run.step()
    run.inside += 1
    try:
        with held(*args, **kwargs):
            yield
    finally:
        run.inside -= 1
    if run.inside:
        run.step()


def _wrap_with_step(function: Any) -> Any:
    def stepping(*args: Any) -> Any:
        here.run.step()
        return function(*args)

    return stepping


def _choose_steps(which: str, name: str, steps: int) -> list[int]:
    """Choose the steps to pause before."""
    if which == "every":
        return list(range(1, steps + 1))
    return [(steps + 1) // 2] if which == "middle" else sorted({1 + len(name) % max(1, steps - 1), steps})


def main() -> None:
    plan = json.loads(sys.argv[1])
    spark = local_session("victim", master="local[2]", memory="2g", config=QUICK_SPARK)
    statement.table_lock = delete.table_lock = maintain.table_lock = lock_with_step
    # An export commits to no table.
    for name in ("is_occupied", "list_files", "write"):
        setattr(manifest, name, _wrap_with_step(getattr(manifest, name)))
    # Make even a small clean take several commits.
    clean.MAX_COMMIT_SEGMENTS = 2
    runs, going = [], []
    for name in plan["operations"]:
        traced = Run(spark, plan, name, 99, None)
        middle = (traced.steps + 1) // 2
        for step in _choose_steps(plan["steps"], name, traced.steps):
            Run(spark, plan, name, step, step)
            runs.append([name, step, traced.steps])
        going.append(Run(spark, plan, name, 0, middle))
        runs += [[name, label, traced.steps] for label in ([0, 99] if plan["steps"] == "every" else [0])]
    sys.stdout.write(json.dumps(runs) + "\n")
    sys.stdout.flush()
    sys.stdin.readline()
    for run in going:
        run.go.set()
    threading.Event().wait()


if __name__ == "__main__":
    main()
