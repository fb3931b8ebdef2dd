"""Building blocks for messages: counts, sizes, and advice for the interface in use."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar

_ON_COMMAND_LINE = ContextVar("lakelog_on_command_line", default=False)


@contextlib.contextmanager
def command_line_hints() -> Iterator[None]:
    """Make `choose_hint` return command-line spellings. The CLI and the jobs run inside this context."""
    token = _ON_COMMAND_LINE.set(True)
    try:
        yield
    finally:
        _ON_COMMAND_LINE.reset(token)


def choose_hint(python: str, cli: str) -> str:
    """Return the spelling of a call or option that fits the user's interface.

    Call it on the driver while building the message, not at import time. Where the topic's name is not at hand,
    write ``TOPIC`` in ``cli``; the CLI fills it in when it prints an error.
    """
    return cli if _ON_COMMAND_LINE.get() else python


def format_count(number: int, noun: str, plural: str | None = None) -> str:
    """Format a number with its noun: ``1 record``, ``1,200 records``."""
    return f"{number:,} {noun if number == 1 else plural or noun + 's'}"


def format_size(size: int) -> str:
    """Format a number of bytes in decimal units, to three digits: ``112 bytes``, ``750 kB``, ``1.05 MB``."""
    if abs(size) < 1000:
        return format_count(size, "byte")
    value = float(size)
    for unit in ("kB", "MB", "GB", "TB", "PB"):
        value /= 1000
        if abs(value) < 999.5:
            return f"{value:.3g} {unit}"
    return f"{value:,.0f} PB"
