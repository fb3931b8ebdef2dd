"""Allow one backfill of a topic at a time. Two would share the staged topic, and move the same files.

Runs and other writers are not excluded. A lock does it where the storage has locks, and a lease elsewhere.
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Callable, Iterator

from lakelog.api.binding.lake_context import LakeContext
from lakelog.errors import NOTHING_WRITTEN, Conflict
from lakelog.model.names import TableRef
from lakelog.model.records import as_datetime
from lakelog.run.leases import lease
from lakelog.run.leases.heartbeat import keep_alive
from lakelog.storage.lock import get_lock_path, table_lock


@contextlib.contextmanager
def exclude_other_backfills(lake: LakeContext, name: str) -> Iterator[Callable[[], object]]:
    """Yield a function to call before a switch. It raises `Conflict` if another backfill has taken over meanwhile.

    Raises:
        Conflict: Another backfill of the topic is in progress.
    """
    table = TableRef.of(lake.root, name, "backfill")
    if get_lock_path(lake.spark, table) is not None:
        with table_lock(lake.spark, table):
            yield lambda: None
        return
    subject = f"backfill of {name}"
    run = uuid.uuid4().hex
    held = lease.acquire_free(lake, {subject: run})[subject]
    if held.run != run:
        raise Conflict(
            f"{name}: another backfill is in progress in {held.holder}, since"
            f" {as_datetime(held.since):%Y-%m-%d %H:%M:%S} UTC.",
            effect=NOTHING_WRITTEN,
            fix="Retry when it has ended. If it has crashed, retry after"
            f" {as_datetime(held.until):%Y-%m-%d %H:%M:%S} UTC.",
            name=lease.RUN_IN_PROGRESS,
            **held.to_error_details(),
        )
    try:
        with keep_alive(lake, held, lease_ms=lease.LEASE_MS):
            yield lambda: lease.renew_if_due(lake, held)
    finally:
        lease.release(lake, held)
