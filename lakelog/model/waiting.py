"""Waiting in a way that lets the main thread handle signals."""

from __future__ import annotations

import math
import time
from collections.abc import Callable

# The longest delay, in seconds, before a signal is handled.
STEP_SECONDS = 0.1


def wait_in_steps(wait: Callable[[float], object], timeout: float = math.inf) -> bool:
    """Call ``wait`` with short timeouts until it returns a true value. Return False if ``timeout`` seconds pass first.

    Python runs signal handlers only in the main thread, between two calls. A single long wait would not notice a
    signal that arrives just before it starts, or that the operating system delivers to another thread.
    """
    deadline = time.monotonic() + timeout
    while not wait(max(0.0, min(STEP_SECONDS, deadline - time.monotonic()))):
        if time.monotonic() >= deadline:
            return False
    return True
