"""Issue a warning that belongs to no result, so that it reaches the user of any entry point.

A Python caller gets a `LakelogWarning`. The CLI and the jobs print it, and a run also lists it in its report. They
listen through context variables, because `warnings.catch_warnings` would mix up topics that run in parallel.
They treat a record that lakelog logs at WARNING in the same way, unless it is marked with `IN_RESULT`.
"""

from __future__ import annotations

import inspect
import logging
import threading
import warnings
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar

from lakelog.errors import LakelogWarning

Listener = Callable[[LakelogWarning], None]
# The ``extra`` of a log record whose content the operation's result has too.
IN_RESULT = {"is_in_result": True}


def _issue_python_warning(warning: LakelogWarning) -> None:
    """Issue the warning at the line of the user's code that called lakelog."""
    frame = inspect.currentframe()
    level = 1
    while frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] in ("lakelog", "contextlib"):
        frame = frame.f_back
        level += 1
    warnings.warn(warning, stacklevel=level)


_listener: ContextVar[Listener] = ContextVar("warning_listener", default=_issue_python_warning)


def warn(text: str, category: type[LakelogWarning] = LakelogWarning) -> None:
    """Warn the user. The text starts with the topic or table that it is about, and ends with what to do."""
    _listener.get()(category(text))


@contextmanager
def redirect_warnings(listener: Listener) -> Iterator[None]:
    """Pass the block's warnings to ``listener``, and to nobody else."""
    token = _listener.set(listener)
    try:
        yield
    finally:
        _listener.reset(token)


@contextmanager
def follow_logged_warnings(listener: Listener) -> Iterator[None]:
    """Pass the warnings that any thread logs during the block to ``listener``. The log's handlers still get them."""

    def follow(record: logging.LogRecord) -> bool:
        if record.levelno >= logging.WARNING and not hasattr(record, "is_in_result"):
            listener(LakelogWarning(record.getMessage()))
        return True

    # Unlike a handler, a filter does not stop Python from printing the record when logging is not configured.
    logger = logging.getLogger("lakelog")
    logger.addFilter(follow)
    try:
        yield
    finally:
        logger.removeFilter(follow)


@contextmanager
def record_warnings(texts: list[str]) -> Iterator[None]:
    """Add each distinct warning of this thread to ``texts`` during the block, and still show it."""
    show = _listener.get()
    thread = threading.get_ident()

    def record(warning: LakelogWarning) -> None:
        if threading.get_ident() == thread and str(warning) not in texts:
            texts.append(str(warning))

    def record_and_show(warning: LakelogWarning) -> None:
        record(warning)
        show(warning)

    with redirect_warnings(record_and_show), follow_logged_warnings(record):
        yield


def omit_warnings(*, starting_with: tuple[str, ...]) -> AbstractContextManager[None]:
    """Drop the block's warnings about the given subjects, which the caller reports in its own way."""
    show = _listener.get()
    return redirect_warnings(lambda warning: None if str(warning).startswith(starting_with) else show(warning))
