"""The session through which the current operation may read files that this process cannot open."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


class Offer(NamedTuple):
    """A running session, or else a function that starts one."""

    running: SparkSession | None = None
    start: Callable[[], SparkSession | None] | None = None


NO_OFFER = Offer()
_offer = ContextVar("offered_session", default=NO_OFFER)


@contextlib.contextmanager
def offer_session(
    running: SparkSession | None, start: Callable[[], SparkSession | None] | None = None
) -> Iterator[None]:
    """Make a session available to a block, and to the threads that copy its context."""
    previous = _offer.get()
    _offer.set(Offer(running, start))
    try:
        yield
    finally:
        _offer.set(previous)


def get_running() -> SparkSession | None:
    """Return the offered session if using it does not start Spark."""
    return _offer.get().running


def start_offered() -> SparkSession | None:
    """Return the offered session, if any, starting it if necessary."""
    running, start = _offer.get()
    if running is not None or start is None:
        return running
    # A run lists its sources to size the session that it starts.
    with offer_session(None):
        return start()
