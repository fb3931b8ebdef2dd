"""Issue a warning that belongs to no result, so that it reaches the user of any entry point.

A Python caller gets a `LakelogWarning`. The CLI and the jobs print it, and a run also lists it in its report. They
listen through context variables, because `warnings.catch_warnings` would mix up topics that run in parallel.
They treat the text of `log_warning` in the same way, which a Python caller finds in the log. Neither depends on the
level of the ``lakelog`` logger.
"""

from __future__ import annotations

import inspect
import logging
import threading
import warnings
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar

from lakelog.errors import LakelogWarning

Listener = Callable[[LakelogWarning], None]
LOGGER = logging.getLogger("lakelog")
# Those who follow `log_warning`, in any thread.
_followers: list[Listener] = []


def _issue_python_warning(warning: LakelogWarning) -> None:
    """Issue the warning at the line of the user's code that called lakelog."""
    frame = inspect.currentframe()
    level = 1
    while frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] in ("lakelog", "contextlib"):
        frame = frame.f_back
        level += 1
    warnings.warn(warning, stacklevel=level)


_listener: ContextVar[Listener] = ContextVar("warning_listener", default=_issue_python_warning)


def warn(text: str, category: type[LakelogWarning] = LakelogWarning, *, subject: str | None = None) -> None:
    """Warn the user. The message starts with its ``subject``, a topic or setting, and ends with what to do."""
    warning = category(f"{subject}: {text}" if subject else text)
    warning.subject = subject
    _listener.get()(warning)


def log_warning(template: str, *values: object) -> None:
    """Report something that must not stop an operation, even if the caller turns Python's warnings into errors."""
    for follow in list(_followers):
        follow(LakelogWarning(template % values))
    LOGGER.warning(template, *values)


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
    """Pass what any thread gives to `log_warning` during the block to ``listener``. It is still logged."""
    _followers.append(listener)
    try:
        yield
    finally:
        _followers.remove(listener)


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


def omit_warnings(*, about: Collection[str]) -> AbstractContextManager[None]:
    """Drop the block's warnings about the given subjects, which the caller reports in its own way."""
    show = _listener.get()
    return redirect_warnings(lambda warning: None if warning.subject in about else show(warning))
