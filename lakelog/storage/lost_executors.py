"""Repeat a step whose intermediate rows were lost with an executor.

Spark recomputes most lost data by itself. It cannot recompute a local checkpoint, which exists only on the executors,
so the step that made the checkpoint has to start again. The failed Spark job has committed nothing.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from typing import Concatenate, Protocol

from lakelog.errors import Conflict, LakelogError
from lakelog.model.retry import Attempts
from lakelog.storage import checkpoint_scope

EXECUTOR_LOST = "EXECUTOR_LOST"
MAX_ATTEMPTS = 4
# Spark also gives up if a lost shuffle might return other rows than the ones that a running stage has already read.
LOST_ROWS = re.compile(
    r"\[CHECKPOINT_RDD_BLOCK_ID_NOT_FOUND\]|Checkpoint block rdd_\d+_\d+ not found"
    r"|stage with indeterminate output was failed|Task with indeterminate results"
)


class Named(Protocol):
    """A topic, its context or its log."""

    @property
    def name(self) -> str:
        """The name of the topic."""


def is_lost(error: BaseException) -> bool:
    """Return whether a step failed because it lost intermediate rows."""
    if isinstance(error, LakelogError):
        return error.name == EXECUTOR_LOST
    return LOST_ROWS.search(str(error)) is not None


def raise_if_lost(error: BaseException) -> None:
    """Raise an error again if `is_lost`. Call this before blaming any Spark error on the user's rules or input."""
    if is_lost(error):
        raise error


def repeat_if_lost[T](subject: str, step: Callable[[bool], T], *, release: bool = True) -> T:
    """Run a step, and start it again if it loses intermediate rows. A repeat keeps those on two executors.

    Args:
        subject: The topic to name in messages.
        step: Receives whether this is a repeat. It must make its own checkpoints, and either read none after its commit
            or continue from what it has committed.
        release: Free the step's checkpoints when it ends. Pass False if any of its DataFrames is read afterwards.

    Raises:
        Conflict: Every attempt lost rows (EXECUTOR_LOST).
    """
    exhausted = Conflict(
        f"{subject}: Spark lost intermediate rows with an executor, and {MAX_ATTEMPTS} attempts did not recover them.",
        name=EXECUTOR_LOST,
        effect="The failed statement committed nothing.",
        fix="Run it again. If the input is a DataFrame with a local checkpoint, create it again first. If executors"
        " keep failing, give them more memory or use fewer spot instances.",
    )
    attempts = Attempts(subject, limit=MAX_ATTEMPTS, reason="an executor was lost", error=exhausted)
    while attempts.start_next():
        try:
            with checkpoint_scope.open_scope(replicas=2 if attempts.is_retry else 1, release=release):
                return step(attempts.is_retry)
        except Exception as error:
            if not is_lost(error):
                raise
            exhausted.__cause__ = error


def survives_lost_executors[Subject: Named, **Arguments, T](
    step: Callable[Concatenate[Subject, Arguments], T],
) -> Callable[Concatenate[Subject, Arguments], T]:
    """Apply `repeat_if_lost` to a function that reads the state of its topic itself, and returns no DataFrame."""

    @functools.wraps(step)
    def call(topic: Subject, /, *arguments: Arguments.args, **options: Arguments.kwargs) -> T:
        return repeat_if_lost(topic.name, lambda _: step(topic, *arguments, **options))

    return call
