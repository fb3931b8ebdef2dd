"""Show warnings: log those of a result for a Python caller, and print the others for the CLI and the jobs."""

from __future__ import annotations

import functools
import logging
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from typing import Any, cast

from lakelog.errors import LakelogWarning
from lakelog.model.warning import follow_logged_warnings, redirect_warnings

LOGGER = logging.getLogger("lakelog")
# A continuous run repeats a warning at most this often.
REPEAT_SECONDS = 3600
# Set while a caller further up reports the warnings, so that none appears twice.
_is_reported = ContextVar("is_reported", default=False)


@contextmanager
def print_warnings(print_line: Callable[[str], object], *, debug: bool = False) -> Iterator[None]:
    """Print each `LakelogWarning`, for an entry point that prints its results and their warnings itself.

    Args:
        print_line: Writes a line to stderr.
        debug: Also print lakelog's log, at every level.
    """
    printed_at: dict[str, float] = {}

    def show(warning: LakelogWarning) -> None:
        text = str(warning)
        if text not in printed_at or time.monotonic() - printed_at[text] > REPEAT_SECONDS:
            printed_at[text] = time.monotonic()
            print_line(f"Warning: {text}")

    with ExitStack() as stack:
        # With any handler, Python no longer prints the logger's records as a last resort.
        handler: logging.Handler = logging.NullHandler()
        # A command in `lakelog shell` finds the shell already listening to the log.
        if not _is_reported.get():
            stack.enter_context(follow_logged_warnings(show))
        if debug and not any(isinstance(other, _LinePrinter) for other in LOGGER.handlers):
            handler = _LinePrinter(print_line)
            stack.callback(LOGGER.setLevel, LOGGER.level)
            LOGGER.setLevel(logging.DEBUG)
        LOGGER.addHandler(handler)
        stack.callback(LOGGER.removeHandler, handler)
        stack.callback(_is_reported.reset, _is_reported.set(True))
        stack.enter_context(redirect_warnings(show))
        yield


class _LinePrinter(logging.Handler):
    """Prints each log record with its time and level."""

    def __init__(self, print_line: Callable[[str], object]) -> None:
        super().__init__()
        self._print_line = print_line
        self.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))

    def emit(self, record: logging.LogRecord) -> None:
        self._print_line(self.format(record))


def log_warnings[Method: Callable[..., Any]](method: Method) -> Method:
    """Make a method log its result's warnings at WARNING, unless its caller reports them."""

    @functools.wraps(method)
    def call(*arguments: Any, **options: Any) -> Any:
        if _is_reported.get():
            return method(*arguments, **options)
        token = _is_reported.set(True)
        try:
            result = method(*arguments, **options)
        finally:
            _is_reported.reset(token)
        for line in _list_warnings(result):
            LOGGER.warning("%s", line)
        return result

    return cast("Method", call)


def _list_warnings(result: object) -> list[str]:
    """List the warnings of a result or a list of results, each starting with its topic."""
    from lakelog.model.results import Result

    results = result if isinstance(result, list) else [result]
    return [line for item in results if isinstance(item, Result) for line in item._list_warnings()]
