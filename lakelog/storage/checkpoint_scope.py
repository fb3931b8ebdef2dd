"""The local checkpoints of one step: how many copies they have, and when they are freed.

Left alone, a checkpoint stays until the driver collects garbage, and dynamic allocation keeps every executor that holds
a part of it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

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
        yield
    except BaseException as error:
        # After an interrupt, the connection to Java may still have a reply pending.
        release = release and isinstance(error, Exception)
        raise
    finally:
        _current.reset(token)
        for checkpoint in scope.checkpoints:
            if release:
                _release(checkpoint)
            else:
                add(checkpoint)


def get_replicas() -> int:
    """Return the number of executors that should hold each part of a new checkpoint."""
    scope = _current.get()
    return 1 if scope is None else scope.replicas


def add(checkpoint: DataFrame) -> None:
    """Add a classic session's checkpoint to the current scope. Spark Connect has no call that frees the blocks."""
    if (scope := _current.get()) is not None:
        scope.checkpoints.append(checkpoint)


def _release(checkpoint: DataFrame) -> None:
    # `DataFrame.unpersist` does not reach a checkpoint. Where this call is not allowed, garbage collection frees it.
    with contextlib.suppress(Exception):
        blocks = checkpoint._jdf.queryExecution().logical().rdd()
        blocks.context().unpersistRDD(blocks.id(), False)
