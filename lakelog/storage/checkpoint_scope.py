"""The local checkpoints of one step: how many copies they have, and when they are freed.

Left alone, a checkpoint stays until the driver collects garbage, and dynamic allocation keeps every executor that holds
a part of it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

from lakelog.storage.workarounds.checkpoints import release_checkpoint

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class _Scope(NamedTuple):
    replicas: int
    checkpoints: list[DataFrame]


_current: ContextVar[_Scope | None] = ContextVar("checkpoint scope", default=None)


@contextlib.contextmanager
def open_scope(*, replicas: int, release: bool) -> Iterator[None]:
    """Keep at least so many copies of the block's checkpoints.

    With ``release``, free them afterwards. Otherwise they pass to the enclosing scope, if there is one.
    """
    scope = _Scope(max(replicas, get_replicas()), [])
    token = _current.set(scope)
    try:
        with _release_afterwards(scope.checkpoints if release else []):
            yield
    finally:
        _current.reset(token)
        for checkpoint in scope.checkpoints:
            add(checkpoint)


@contextlib.contextmanager
def _release_afterwards(checkpoints: list[DataFrame]) -> Iterator[None]:
    """Free and remove the checkpoints that the list has when the block ends."""
    is_interrupted = False
    try:
        yield
    except BaseException as error:
        # After an interrupt, the connection to Java may still have a reply pending.
        is_interrupted = not isinstance(error, Exception)
        raise
    finally:
        while checkpoints and not is_interrupted:
            release_checkpoint(checkpoints.pop())


def get_replicas() -> int:
    """Return the number of executors that should hold each part of a new checkpoint."""
    scope = _current.get()
    return 1 if scope is None else scope.replicas


def add(checkpoint: DataFrame) -> None:
    """Add a classic session's checkpoint to the current scope. Spark Connect has no call that frees the blocks."""
    if (scope := _current.get()) is not None:
        scope.checkpoints.append(checkpoint)
