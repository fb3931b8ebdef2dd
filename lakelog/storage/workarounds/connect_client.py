"""Keep the finalizers of PySpark's Connect client from deadlocking a query that the garbage collector interrupts.

Affects: PySpark 4.1.
"""

from __future__ import annotations

import threading
import weakref
from collections import deque
from typing import TYPE_CHECKING, Any

from lakelog.storage.location import is_connect_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Freeing a plan costs a request, which a process with fewer checkpoints than this never waits for.
KEPT_PLANS = 32
_plans: deque[object] = deque()
_plans_lock = threading.Lock()


def keep_plan(plan: object) -> None:
    """Keep the plan of a checkpoint, and free older ones that nothing else refers to.

    In pyspark 4.1.3, such a plan's finalizer sends a blocking request. If the garbage collector runs it while gRPC
    holds its lock to start a thread, the process hangs. So the last reference is always dropped here.
    """
    with _plans_lock:
        _plans.append(plan)
        for _ in range(len(_plans) - KEPT_PLANS):
            reference = weakref.ref(_plans.popleft())
            if (in_use := reference()) is not None:
                _plans.append(in_use)


def ignore_repeated_close(spark: SparkSession) -> None:
    """Make closing a session's client do nothing once it is closed. Does nothing for classic sessions.

    In pyspark 4.1.3, a session's finalizer closes its client again, which shuts down a thread pool that all clients
    share. If the garbage collector runs it while a query holds the lock of that pool, the process hangs for good.
    """
    client: Any = getattr(spark, "client", None) if is_connect_session(spark) else None
    if client is None or "close" in vars(client):
        return
    close = client.close

    def close_if_open() -> None:
        if not client.is_closed:
            close()

    client.close = close_if_open
