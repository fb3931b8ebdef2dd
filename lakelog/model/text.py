"""Building blocks for messages: counts, sizes, and advice for the interface in use."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import NamedTuple

_ON_COMMAND_LINE = ContextVar("lakelog_on_command_line", default=False)
_TOPIC = ContextVar("lakelog_hinted_topic", default="TOPIC")
_HAS_CONFIG_FILE = ContextVar("lakelog_has_config_file", default=True)
_LAKE = ContextVar[tuple[str | None, str | None]]("lakelog_hinted_lake", default=(None, None))


@contextlib.contextmanager
def command_line_hints() -> Iterator[None]:
    """Make `choose_hint` return command-line spellings. The CLI and the jobs run inside this context."""
    token = _ON_COMMAND_LINE.set(True)
    outer_lake = _LAKE.get()
    try:
        yield
    finally:
        _LAKE.set(outer_lake)
        _ON_COMMAND_LINE.reset(token)


def set_hinted_lake(*, config: str | None, root: str | None) -> None:
    """Give every advised command these options, until the enclosing `command_line_hints` ends."""
    _LAKE.set((config, root))


def get_hinted_lake() -> dict[str, str | None]:
    """Return the options with which an advised command addresses the current lake."""
    config, root = _LAKE.get()
    return {"config": config, "root": root}


@contextlib.contextmanager
def hints_for_topic(topic: str | None) -> Iterator[None]:
    """Name this topic in the commands that the block's messages advise. None changes nothing."""
    token = _TOPIC.set(topic or _TOPIC.get())
    try:
        yield
    finally:
        _TOPIC.reset(token)


@contextlib.contextmanager
def hints_for_config(*, is_file: bool) -> Iterator[None]:
    """Say whether the block's sources come from lakelog.toml, as opposed to the keywords of `Lake.init`."""
    token = _HAS_CONFIG_FILE.set(is_file)
    try:
        yield
    finally:
        _HAS_CONFIG_FILE.reset(token)


def choose_source_hint(keyword: str, toml: str) -> str:
    """Return the spelling that fits the place where the user sets a source's options."""
    return toml if _HAS_CONFIG_FILE.get() else keyword


def get_hinted_topic() -> str:
    """Return the topic that the current operation works on, or else the placeholder ``TOPIC``."""
    return _TOPIC.get()


def choose_hint(python: str, cli: str) -> str:
    """Return the spelling of a call or option that fits the user's interface.

    Call it on the driver while building the message, not at import time. Where the topic's name is not at hand,
    use `get_hinted_topic`.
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


def join_lines(message: str) -> str:
    """Put a message on one line. Spaces within a line are kept, because they can belong to a value or a command."""
    return " ".join(filter(None, map(str.strip, message.splitlines())))


def drop_subject(message: str, topic: str | None) -> str:
    """Return a message without its ``topic: `` label, if it has one, for a place that already names the topic."""
    return message.removeprefix(f"{topic}: ") if topic else message


class Diagnosis(NamedTuple):
    """A problem and its fix, in full sentences, from which a caller makes an error, a warning or a check."""

    problem: str
    fix: str

    def __str__(self) -> str:
        """Return both as one message."""
        return f"{self.problem} {self.fix}"
