"""Retries with exponential backoff and full jitter, for writes that race with other writers."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from random import SystemRandom
from time import sleep
from typing import TypeVar

from lakelog.errors import TABLE_LOCKED, Conflict

T = TypeVar("T")

MAX_ATTEMPTS = 20
# Upper bounds of the random delay, in seconds. The bound doubles with each retry.
INITIAL_DELAY = 0.25
MAX_DELAY = 4.0
LOGGER = logging.getLogger("lakelog")


def attempts(subject: object, limit: int = MAX_ATTEMPTS, *, reason: str = "commit conflict") -> Iterator[int]:
    """Yield attempt numbers from 0, logging a warning and sleeping before each retry.

    Leave the loop on success, and raise after it. Read table state at the start of an attempt, so that it does not go
    stale during the delay. Each warning's log record has a ``retry_attempt`` attribute, which run reports look for.

    Args:
        subject: The topic or table to name in the warning.
        limit: The number of attempts, including the first.
        reason: Why the previous attempt failed.
    """
    max_delay = INITIAL_DELAY
    for attempt in range(limit):
        if attempt:
            number = attempt + 1
            LOGGER.warning("%s: %s; attempt %d of %d", subject, reason, number, limit, extra={"retry_attempt": number})
            # Writers that seed the global generator identically must still get different delays.
            sleep(SystemRandom().uniform(0, max_delay))
            max_delay = min(2 * max_delay, MAX_DELAY)
        yield attempt


def retry_on_conflict(subject: object, write: Callable[[], T], limit: int = MAX_ATTEMPTS) -> T:
    """Call ``write`` until it raises no `Conflict`, and return its result.

    Raises:
        Conflict: The last attempt failed, or the table lock timed out. Retrying a timeout would repeat the wait.
    """
    for attempt in attempts(subject, limit):
        try:
            return write()
        except Conflict as error:
            if error.name == TABLE_LOCKED or attempt == limit - 1:
                raise
    raise ValueError(f"limit must be at least 1, got {limit}")
