"""Retries with exponential backoff and full jitter, for writes that race with other writers."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from random import SystemRandom
from time import sleep
from typing import Literal

from lakelog.errors import TABLE_LOCKED, Conflict

MAX_ATTEMPTS = 20
# Upper bounds of the random delay, in seconds. The bound doubles with each retry.
INITIAL_DELAY = 0.25
MAX_DELAY = 4.0
LOGGER = logging.getLogger("lakelog")
_listener: ContextVar[Callable[[str], None]] = ContextVar("retry_listener", default=lambda text: None)


@contextmanager
def follow_retries(listener: Callable[[str], None]) -> Iterator[None]:
    """Pass the reason for each retry in the block to ``listener``."""
    token = _listener.set(listener)
    try:
        yield
    finally:
        _listener.reset(token)


class Attempts:
    """The attempts of one operation. Loop with ``while attempts.start_next():``, and leave the loop on success.

    Read table state at the start of an attempt, so that it does not go stale during the delay before it.

    Args:
        subject: The topic or table to name in messages.
        failure: What failed if no attempt succeeds, such as "could not roll the log".
        fix: What that error advises.
        effect: What it says was written.
        limit: The number of attempts, including the first.
        reason: Why an attempt fails, for the warning before the next one.
        error: An error to raise instead of the one built from ``failure`` and ``fix``.
    """

    def __init__(
        self,
        subject: object,
        failure: str = "gave up",
        fix: str = "Retry later.",
        *,
        effect: str = "",
        limit: int = MAX_ATTEMPTS,
        reason: str = "commit conflict",
        error: Conflict | None = None,
    ) -> None:
        self._subject = subject
        self._limit = limit
        self._reason = reason
        self._exhausted = error or Conflict(
            f"{subject}: {failure} after {limit} commit conflicts.", effect=effect, fix=fix
        )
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
            text = f"{self._subject}: {self._reason}; attempt {self._started} of {self._limit}"
            _listener.get()(text)
            LOGGER.warning("%s", text, extra={"retry_attempt": self._started})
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


def retry_on_conflict[T](subject: object, write: Callable[[], T], limit: int = MAX_ATTEMPTS) -> T:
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
