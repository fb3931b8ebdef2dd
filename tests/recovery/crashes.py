"""Interrupt an operation after one of its steps."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from lakelog import Lake
from lakelog.maintenance import maintain
from lakelog.storage import statement
from lakelog.storage.lock import table_lock
from tests.races.operations import OPERATIONS


class SimulatedCrash(BaseException):
    """Simulates a crash."""


def run(lake: Lake, name: str, stop: int | None, patch: pytest.MonkeyPatch) -> int:
    """Run an operation until step ``stop``, or to the end. Return the number of steps started."""
    steps, inside = 0, 0

    @contextlib.contextmanager
    def stepped(*args: Any, **kwargs: Any) -> Iterator[None]:
        nonlocal steps, inside
        if not inside:
            steps += 1
            if steps == stop:
                raise SimulatedCrash
        inside += 1
        try:
            with table_lock(*args, **kwargs):
                yield
        finally:
            inside -= 1

    with patch.context() as patched, contextlib.suppress(SimulatedCrash):
        patched.setattr(statement, "table_lock", stepped)
        patched.setattr(maintain, "table_lock", stepped)
        OPERATIONS[name].call(lake)
    return steps
