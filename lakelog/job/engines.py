"""The two ways in which a run reaches its lake: delta-rs where possible, and Spark once there is work for it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection

from lakelog.api.base_lake import BaseLake
from lakelog.api.lake_table import LakeTable
from lakelog.errors import LakelogError
from lakelog.job import lease, runs
from lakelog.job.holder import LeaseHolder
from lakelog.storage.deltars.stores import explain_uncoordinated, is_object_store
from lakelog.storage.deltars.table import Table
from lakelog.storage.deltars.writing import find_unsupported_feature, supports_commits
from lakelog.storage.local_tables import can_skip_spark
from lakelog.storage.lock import is_locked, table_lock
from lakelog.storage.reader import open_table
from lakelog.storage.session import clone_session
from lakelog.storage.table_properties import FORMAT


class Engines:
    """A lake whose Spark session starts on demand. Threads may share it.

    Attributes:
        native: The lake without a session, or None if only Spark may read and write it.
        started: The lake on Spark, or None if nothing has needed it yet.
        starting: Held while Spark starts, which redirects the output of the whole process. Hold it to print.
    """

    def __init__(self, native: BaseLake | None, open_lake: Callable[[], BaseLake]) -> None:
        self.native = native
        self.started: BaseLake | None = None
        self.starting = threading.RLock()
        self._open_lake = open_lake
        self._failure: LakelogError | None = None

    @classmethod
    def of(cls, lake: BaseLake) -> Engines:
        """Use a lake that is already open."""
        is_reached = can_skip_spark(lake.spark if lake.has_session else None, LakeTable(None, lake.root).table)
        engines = cls(open_native(lake.root, lake.clock) if is_reached else None, lambda: lake)
        engines.start_spark()
        return engines

    def isolate(self) -> Engines:
        """Return engines with a session of their own, for a thread. lakelog changes settings around statements."""

        def open_clone() -> BaseLake:
            lake = self.start_spark()
            return BaseLake(clone_session(lake.spark), lake.root, clock=lake.clock) if lake.has_session else lake

        isolated = Engines(self.native, open_clone)
        isolated.starting = self.starting
        return isolated

    @property
    def cheapest(self) -> BaseLake:
        """The lake without a session if possible, and otherwise on Spark."""
        return self.native or self.start_spark()

    def list_running_elsewhere(self, topics: Collection[str]) -> list[str]:
        """List those of the topics whose lease another process holds."""
        lake = self.cheapest
        leases = lease.read_latest(open_table(lease.get_session(lake), runs.get_runs_table(lake.root)), topics)
        here = LeaseHolder.here()
        return [name for name, held in leases.items() if held.holder != here and held.is_live(lake.clock())]

    def allow_restart(self) -> None:
        """Let the next call of `start_spark` try again after a failure."""
        self._failure = None

    def start_spark(self) -> BaseLake:
        """Return the lake on Spark. If Spark fails to start, later calls raise the same error without trying again."""
        if self.started is not None:
            return self.started
        with self.starting:
            if self._failure is not None:
                raise self._failure
            try:
                self.started = self.started or self._open_lake()
            except LakelogError as error:
                self._failure = error
                raise
            return self.started


def open_native(root: str, clock: Callable[[], int]) -> BaseLake | None:
    """Open a lake without a session. Return None unless leases and run records can be written that way."""
    ref = LakeTable(None, root).table
    if not can_skip_spark(None, ref):
        return None
    try:
        table = Table(ref)
        if FORMAT not in table.properties or find_unsupported_feature(table):
            return None
        if is_object_store(root):
            return None if explain_uncoordinated(root) else BaseLake(None, root, clock=clock)
        with table_lock(None, ref):
            return BaseLake(None, root, clock=clock) if is_locked(ref) and supports_commits(ref) else None
    except LakelogError:
        # Spark either copes or reports the problem.
        return None
