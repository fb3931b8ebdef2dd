"""A heartbeat thread that renews a run's lease during a long or blocked step.

It writes with delta-rs, because Spark takes commit options from the session settings, which the step is using. Where
delta-rs must not write (`stores.explain_unwritable`), there is no thread and the lease is renewed only between steps.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from collections.abc import Iterator
from dataclasses import replace

from lakelog.api.binding.lake_context import LakeContext
from lakelog.model.names import to_local_path
from lakelog.model.waiting import run_in_background
from lakelog.run.leases import runs_table
from lakelog.run.leases.lease import HUNG_AFTER_MS, Lease, read_newest
from lakelog.storage.deltars.stores import explain_unwritable
from lakelog.storage.deltars.table import Table
from lakelog.storage.location import resolve_local_path
from lakelog.storage.lock import table_lock

# The maximum interval between heartbeats, in seconds.
MAX_INTERVAL_SECONDS = 30.0


@contextlib.contextmanager
def keep_alive(lake: LakeContext, lease: Lease, *, lease_ms: int) -> Iterator[None]:
    """Renew a lease whenever half of it has elapsed, for at most `HUNG_AFTER_MS` or until another run takes over."""
    # Spark may resolve a path that looks local on another machine, or on its default file system.
    remote = to_local_path(lake.root) is not None and resolve_local_path(lake.session, lake.root) is None
    if remote or explain_unwritable(lake.root):
        yield
        return
    with run_in_background(lambda ended: _renew_until_stopped(lake, lease, lease_ms, ended)):
        yield


def _renew_until_stopped(lake: LakeContext, lease: Lease, lease_ms: int, ended: threading.Event) -> None:
    started = lake.clock()
    table = runs_table.get_runs_table(lake.root)
    while not ended.wait(min(MAX_INTERVAL_SECONDS, lease_ms / 8000)):
        now = lake.clock()
        if now > started + HUNG_AFTER_MS:
            return
        if now < lease.until - lease_ms // 2:
            continue
        try:
            if read_newest(Table(table)).get(lease.topic, lease).number > lease.number:
                # The run notices at its next step.
                return
            renewed = replace(lease, until=now + lease_ms)
            with table_lock(None, table):
                if not ended.is_set():
                    runs_table.append(None, table, [renewed.row()])
            lease = renewed
        except BaseException as error:
            # Leases are advisory, so retry at the next heartbeat. A delta-rs panic is not an Exception.
            logging.getLogger("lakelog").info("%s: could not renew lease %d: %s", lease.topic, lease.number, error)
