"""Decide when a continuous run should end, so that its supervisor starts a new process.

A process keeps state that can go stale: credentials, connections, temporary files. There is no list of causes here.
Any failure that lasts ends the process, unless it is a verdict on the data, which a new process would repeat. A
process that hangs cannot decide anything, so it is left to the supervisor's watchdog.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Mapping
from typing import Any, NamedTuple

from lakelog.errors import Conflict, Damaged, GateFailed, LakelogError, NotReady, Refused

Error = Mapping[str, Any]
# A failure that points at the process ends it after this many attempts, if the process has worked before.
SUSPECT_ATTEMPTS = 3
# Any other ends it after this many seconds. A lasting outage therefore restarts the healthy topics once an hour.
MAX_FAILING_SECONDS = 3600.0
VERDICT_NAMES = ("INVALID_RECORD", "INVALID_TIMESTAMP", "MESSAGE_TOO_LARGE", "RUN_IN_PROGRESS")


class _Streak(NamedTuple):
    attempts: int
    since: float


class FailureWatch:
    """The consecutive failures of each subject, such as a topic."""

    def __init__(self) -> None:
        self._streaks: dict[str, _Streak] = {}
        self._has_worked: set[str] = set()

    def add(self, subject: str, error: Error | None, exit_code: int, now: float) -> LakelogError | None:
        """Add the outcome of an attempt. Return the error with which the process should end, if it should."""
        if error is None or _is_verdict(error, exit_code):
            self._streaks.pop(subject, None)
            self._has_worked.add(subject)
            return None
        earlier = self._streaks.get(subject, _Streak(0, now))
        streak = self._streaks[subject] = _Streak(earlier.attempts + 1, earlier.since)
        is_suspect = exit_code in (LakelogError.exit_code, Damaged.exit_code) or error["error"] == NotReady.name
        is_stale = is_suspect and subject in self._has_worked and streak.attempts >= SUSPECT_ATTEMPTS
        if not is_stale and now - streak.since < MAX_FAILING_SECONDS:
            return None
        return Conflict(
            f"{subject} has failed {streak.attempts} times in a row, most recently with {error['error']}. A new process"
            " may succeed, for example if credentials have expired or temporary files were removed.",
            effect="Nothing is lost.",
            fix="Start the run again, and let a supervisor do so after exit code 75.",
            name="RESTART_NEEDED",
        )


def _is_verdict(error: Error, exit_code: int) -> bool:
    is_rejection = exit_code in (GateFailed.exit_code, Refused.exit_code) or error["error"] in VERDICT_NAMES
    # An invalid request with one of these details is about the input's rows or columns.
    return is_rejection or not error.keys().isdisjoint(("hazards", "column", "columns"))


def notify_watchdog() -> None:
    """Tell systemd that the process is making progress, if the unit sets ``WatchdogSec``."""
    address = os.environ.get("NOTIFY_SOCKET")
    if address and "WATCHDOG_USEC" in os.environ:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            # A leading @ stands for Linux's abstract namespace.
            channel.sendto(b"WATCHDOG=1", socket.MSG_DONTWAIT, f"\0{address[1:]}" if address[0] == "@" else address)
