"""Retries with exponential backoff and full jitter, for writes that race with other writers."""

from __future__ import annotations

import logging
from collections.abc import Callable
from random import SystemRandom
from time import sleep
from typing import Literal, TypeVar

from lakelog.errors import TABLE_LOCKED, Conflict
from lakelog.model.warning import IN_RESULT

T = TypeVar("T")

MAX_ATTEMPTS = 20
# Upper bounds of the random delay, in seconds. The bound doubles with each retry.
INITIAL_DELAY = 0.25
MAX_DELAY = 4.0
LOGGER = logging.getLogger("lakelog")


class Attempts:
    """The attempts of one operation. Loop with ``while attempts.start_next():``, and leave the loop on success.

    Read table state at the start of an attempt, so that it does not go stale during the delay before it.

    Args:
        subject: The topic or table to name in messages.
        failure: What failed if no attempt succeeds, such as "could not roll the log".
        outcome: The rest of that message: whether anything was written, and what to do.
        limit: The number of attempts, including the first.
        reason: Why an attempt fails, for the warning before the next one.
        error: An error to raise instead of the one built from ``failure`` and ``outcome``.
    """

    def __init__(
        self,
        subject: object,
        failure: str = "gave up",
        outcome: str = "Retry later.",
        *,
        limit: int = MAX_ATTEMPTS,
        reason: str = "commit conflict",
        error: Conflict | None = None,
    ) -> None:
        self._subject = subject
        self._limit = limit
        self._reason = reason
        self._exhausted = error or Conflict(f"{subject}: {failure} after {limit} commit conflicts. {outcome}")
        self._last_error: Exception | None = None
        self._started = 0
        self._max_delay = INITIAL_DELAY

    @property
    def retries(self) -> int:
        """The number of attempts before the current one."""
        return self._started - 1

    @property
    def is_retry(self) -> bool:
        """Whether the current attempt follows one that failed."""
        return self.retries > 0

    def start_next(self) -> Literal[True]:
        """Start an attempt. Before a retry, log a warning and sleep.

        Raises:
            Conflict: No attempt is left. If the last one ended with `retry_after`, its error is raised instead.
        """
        if self._started >= self._limit:
            raise self._last_error or self._exhausted
        self._started += 1
        self._last_error = None
        if self.is_retry:
            # Run reports look for the ``retry_attempt`` attribute.
            extra = {**IN_RESULT, "retry_attempt": self._started}
            LOGGER.warning(
                "%s: %s; attempt %d of %d", self._subject, self._reason, self._started, self._limit, extra=extra
            )
            # Writers that seed the global generator identically must still get different delays.
            sleep(SystemRandom().uniform(0, self._max_delay))
            self._max_delay = min(2 * self._max_delay, MAX_DELAY)
        return True

    def retry_after(self, error: Exception) -> None:
        """Note why the current attempt failed. The error is raised if it is a lock timeout or no attempt is left."""
        raise_if_locked(error)
        self._last_error = error


def raise_if_locked(error: Exception) -> None:
    """Raise an error again if it is a timeout of the table lock, because a retry would repeat the wait."""
    if isinstance(error, Conflict) and error.name == TABLE_LOCKED:
        raise error


def retry_on_conflict(subject: object, write: Callable[[], T], limit: int = MAX_ATTEMPTS) -> T:
    """Call ``write`` until it raises no `Conflict`, and return its result.

    Raises:
        Conflict: The last attempt failed, or the table lock timed out.
    """
    attempts = Attempts(subject, limit=limit)
    while attempts.start_next():
        try:
            return write()
        except Conflict as error:
            attempts.retry_after(error)
