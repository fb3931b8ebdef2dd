"""Handle Ctrl-C and SIGTERM: remove temporary files, print one line, and exit with 128 + the signal number.

Delta commits are atomic, so an interrupted write is either complete or absent.
"""

from __future__ import annotations

import contextlib
import signal
import sys
import threading
from collections.abc import Iterator
from types import FrameType
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.model.hints import cli_hint
from lakelog.storage.errors import translate_python_mismatch
from lakelog.storage.local_spark.crashes import (
    describe_root_cause,
    translate_crash,
    translate_denied_file,
    translate_full_disk,
)
from lakelog.storage.outages import translate_outage
from lakelog.storage.session_state import get_user_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SIGNAL_NAMES = {signal.SIGINT: "Ctrl-C", signal.SIGTERM: "SIGTERM"}
SHUTDOWN_TIMEOUT_SECONDS = 15.0
# Seconds until a command that keeps running is interrupted again: an exception raised in a finalizer is swallowed.
REPEAT_SECONDS = 30.0


class Interrupted(LakelogError):
    """A signal ended the command."""

    name = "INTERRUPTED"

    def __init__(self, number: int) -> None:
        cause = SIGNAL_NAMES.get(signal.Signals(number), "a signal")
        super().__init__(
            f"Stopped by {cause}. A write in progress was committed completely or not at all."
            f" Check {cli_hint('status')}."
        )
        self.exit_code = 128 + number


def to_lakelog_error(error: BaseException) -> LakelogError:
    """Convert any exception to a `LakelogError`: UNEXPECTED for a foreign error, INTERRUPTED for an interrupt."""
    if isinstance(error, LakelogError):
        return error
    # A panic in delta-rs is not an Exception, and its class cannot be imported.
    if isinstance(error, Exception) or type(error).__name__ == "PanicException":
        return translate_environment(error) or LakelogError(
            f"{type(error).__name__}: {' '.join(str(error).split())[:500]}{describe_root_cause(error)}",
            name="UNEXPECTED",
        )
    return Interrupted(signal.SIGINT)


def translate_environment(error: BaseException) -> LakelogError | None:
    """Return the error for a failure of the JVM, a disk or a store, or None for what may be a bug."""
    return (
        translate_crash(error)
        or translate_full_disk(error)
        or translate_denied_file(error)
        or translate_python_mismatch(error)
        or translate_outage("A request to a store failed", error)
    )


class _Stop(BaseException):
    """Raised by the signal handler. It is a BaseException, so that ``except Exception`` does not catch it."""


class Signals:
    """The signal state of one command.

    Attributes:
        received: The signal that ended the command, or None.
        ends_session: Whether Ctrl-C also stops the Spark session. In the shell, it only cancels the running jobs.
    """

    def __init__(self, *, ends_session: bool = True) -> None:
        self.ends_session = ends_session
        self.received: int | None = None
        # A signal that arrived when only reporting was left.
        self.late: int | None = None
        self._reporting = False
        self._session: SparkSession | None = None

    def session_ended(self) -> bool:
        """Return whether a signal has stopped the Spark session."""
        return self.received is not None and (self.ends_session or self.received != signal.SIGINT)

    def as_error(self, error: BaseException) -> LakelogError:
        """Convert an exception to a `LakelogError`. After a signal, any exception counts as the interruption."""
        return to_lakelog_error(error) if self.received is None else Interrupted(self.received)

    @contextlib.contextmanager
    def handle_signals(self) -> Iterator[None]:
        """End the block cleanly on a signal. Has no effect outside the main thread.

        A second signal kills the process at once, except for Ctrl-C in the shell.
        """
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        previous = {number: signal.getsignal(number) for number in SIGNAL_NAMES}
        previous_hook = sys.unraisablehook

        def report_unraisable(unraisable: sys.UnraisableHookArgs) -> None:
            # Python prints exceptions raised in finalizers, and Py4J runs a finalizer for every Java object.
            if self.received is None:
                previous_hook(unraisable)

        sys.unraisablehook = report_unraisable
        self._listen()
        try:
            yield
        except _Stop:
            # The caller checks `received`.
            pass
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            sys.unraisablehook = previous_hook
            for number, handler in previous.items():
                signal.signal(number, handler)

    def register_session(self, session: SparkSession) -> None:
        """Register the session to stop on a signal, and reinstall the handlers, since Spark installs its own."""
        self._session = get_user_session(session)
        if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == self._end:
            self._listen()

    def defer(self) -> None:
        """Ignore the next signal, because only reporting is left. A second signal still kills the process."""
        self._reporting = True
        if self.received is not None:
            signal.setitimer(signal.ITIMER_REAL, 0)

    def resume(self) -> None:
        """Undo `defer` because more work follows. Raises `Interrupted` if a signal has arrived since."""
        self._reporting = False
        if self.late is not None:
            raise Interrupted(self.late)

    def dismiss(self) -> None:
        """Forget a signal, because it was the normal way to end the command."""
        self.defer()
        self.received = None

    def _listen(self) -> None:
        for number in SIGNAL_NAMES:
            signal.signal(number, self._end)

    def _stop(self, number: int, _: FrameType | None) -> None:
        raise _Stop

    def _end(self, number: int, _: FrameType | None) -> None:
        for signum in SIGNAL_NAMES:
            # A repeated Ctrl-C must not kill the shell.
            ignore = signum == signal.SIGINT and not self.ends_session
            signal.signal(signum, signal.SIG_IGN if ignore else signal.SIG_DFL)
        if self._reporting:
            self.late = number
            return
        self.received = number
        if self._session is not None:
            from lakelog.storage.workarounds.stopping import cancel, stop_session

            if not self.ends_session and number == signal.SIGINT:
                cancel(self._session)
            else:
                stop_session(self._session, patience=SHUTDOWN_TIMEOUT_SECONDS)
        elif not self.ends_session and number == signal.SIGINT:
            from lakelog.storage.workarounds.stopping import abort_startup

            abort_startup()
        # Start the timer only now, so that it cannot interrupt the shutdown above, which kills a hung JVM.
        signal.signal(signal.SIGALRM, self._stop)
        signal.setitimer(signal.ITIMER_REAL, REPEAT_SECONDS, REPEAT_SECONDS)
        raise _Stop
