"""Waiting in a way that lets the main thread handle signals, and background work that accompanies a block."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Callable, Iterator

# The longest delay, in seconds, before a signal is handled.
STEP_SECONDS = 0.1
# How long the end of a block waits for its background work.
JOIN_SECONDS = 2.0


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


@contextlib.contextmanager
def run_in_background(work: Callable[[threading.Event], None]) -> Iterator[None]:
    """Run ``work`` in a daemon thread during the block. It receives an event that is set when the block ends."""
    ended = threading.Event()
    thread = threading.Thread(target=work, args=(ended,), daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join(JOIN_SECONDS)
