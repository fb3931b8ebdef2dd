"""The two ways in which a run reaches its lake: delta-rs where possible, and Spark once there is work for it."""

from __future__ import annotations

import contextlib
import contextvars
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import TypeVar

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.errors import LakelogError, TopicNotFound
from lakelog.model.waiting import wait_in_steps
from lakelog.run.interrupt import SHUTDOWN_TIMEOUT_SECONDS
from lakelog.run.leases import lease, runs_table
from lakelog.run.leases.holder import LeaseHolder
from lakelog.storage import catalog_files, own_session, session_conf
from lakelog.storage.deltars.stores import explain_uncoordinated, is_object_store
from lakelog.storage.deltars.table import Table
from lakelog.storage.deltars.writing import find_unsupported_feature, supports_commits
from lakelog.storage.local_tables import can_skip_spark
from lakelog.storage.lock import is_locked, table_lock
from lakelog.storage.offered_session import offer_session
from lakelog.storage.reader import open_table
from lakelog.storage.session import count_cores
from lakelog.storage.table_properties import FORMAT

# The driver plans every statement, so more topics at a time would gain little even on a large cluster.
MAX_DEFAULT_THREADS = 8
T = TypeVar("T")


class Engines:
    """A lake whose Spark session starts on demand. Threads may share it.

    Attributes:
        native: The lake without a session, or None if only Spark may read and write it.
        started: The lake on Spark, or None if nothing has needed it yet.
        starting: Held while Spark starts, which redirects the output of the whole process. Hold it to print.
        parallel: How many topics are worked on at a time, or None for one on each core.
        is_interrupted: For the engines of a thread, whether the thread that waits for it has been interrupted.
    """

    def __init__(self, native: LakeContext | None, open_lake: Callable[[], LakeContext]) -> None:
        self.native = native
        self.started: LakeContext | None = None
        self.starting = threading.RLock()
        self.parallel: int | None = 1
        self.is_interrupted = False
        self._open_lake = open_lake
        self._topics: dict[str, TopicContext] = {}
        self._failure: LakelogError | None = None

    @classmethod
    def of(cls, lake: LakeContext) -> Engines:
        """Use a lake that is already open."""
        engines = cls(None, lambda: lake)
        engines.find_native()
        return engines

    def find_native(self) -> None:
        """Open the lake without a session too, if delta-rs reaches it. That takes a lake which already exists."""
        lake = self.start_spark()
        if can_skip_spark(lake.session, LakeTable(None, lake.root).table):
            self.native = open_native(lake.root, lake.clock)

    def for_each(self, items: Sequence[T], work: Callable[[Engines, T], object]) -> None:
        """Call ``work`` for each item, starting in order. Several run in threads, with a session for each.

        The first error keeps the remaining items from starting, and is raised. This thread receives the signals.
        """
        count = min(len(items), self._count_threads()) if len(items) > 1 else 1
        if count == 1:
            for item in items:
                work(self, item)
            return
        threads = [self._copy() for _ in range(count)]
        session = None if self.started is None else self.started.session
        apply_job_labels = own_session.capture_job_labels(session) if session else None
        queue = deque(items)
        finished = [threading.Event() for _ in range(count)]
        failures: list[BaseException] = []

        def work_through(own: Engines, done: threading.Event) -> None:
            try:
                if apply_job_labels:
                    apply_job_labels()
                with own_session.open_scope():
                    while True:
                        try:
                            item = queue.popleft()
                        except IndexError:
                            return
                        work(own, item)
            except BaseException as error:
                failures.append(error)
                queue.clear()
            finally:
                done.set()

        try:
            for own, done in zip(threads, finished, strict=True):
                context = contextvars.copy_context()
                threading.Thread(target=context.run, args=(work_through, own, done), daemon=True).start()
            for done in finished:
                wait_in_steps(done.wait)
        except BaseException:
            for own in threads:
                own.is_interrupted = True
            raise
        finally:
            # After a signal, the running steps fail with the session, and their runs still report what they did.
            queue.clear()
            deadline = time.monotonic() + SHUTDOWN_TIMEOUT_SECONDS
            for done in finished:
                done.wait(max(0.0, deadline - time.monotonic()))
        if failures:
            raise failures[0]

    def _count_threads(self) -> int:
        session = None if self.started is None else self.started.session
        return self.parallel or min(count_cores(session), MAX_DEFAULT_THREADS)

    def begin_run(self, parallel: int | None) -> None:
        """Forget the last cycle's topics and table locations."""
        self.parallel = parallel
        self._topics.clear()
        catalog_files.forget()

    def open_topic(self, name: str) -> TopicContext:
        """Open a topic on the cheapest lake, once in a run. Later calls check for new settings."""
        lake = self.cheapest
        topic = self._topics.pop(name, None)
        if topic is not None and topic.session is lake.session:
            with contextlib.suppress(TopicNotFound):
                identity = topic.uuid
                topic.refresh()
                if topic.uuid == identity:
                    return self._topics.setdefault(name, topic)
        return self._topics.setdefault(name, lake.open_registered(name))

    def _copy(self) -> Engines:
        """Return the engines of a thread, which starts Spark through these."""
        own = Engines(self.native, self.start_spark)
        own.starting = self.starting
        own._topics = self._topics
        return own

    @property
    def cheapest(self) -> LakeContext:
        """The lake without a session if possible, and otherwise on Spark."""
        return self.native or self.start_spark()

    @contextlib.contextmanager
    def apply_session_conf(self) -> Iterator[None]:
        """Make a block one operation of the session, if that has started. A source that needs it may start it."""
        running = None if self.started is None else self.started.session
        with offer_session(running, lambda: self.start_spark().session), session_conf.operation(running):
            yield

    def list_running_elsewhere(self, topics: Collection[str]) -> list[str]:
        """List those of the topics whose lease another process holds."""
        lake = self.cheapest
        leases = lease.read_latest(open_table(lake.session, runs_table.get_runs_table(lake.root)), topics)
        here = LeaseHolder.here()
        return [name for name, held in leases.items() if held.holder != here and held.is_live(lake.clock())]

    def allow_restart(self) -> None:
        """After a failure, let `start_spark` try again."""
        self._failure = None

    def start_spark(self) -> LakeContext:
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


def open_native(root: str, clock: Callable[[], int]) -> LakeContext | None:
    """Open a lake without a session. Return None unless leases and run records can be written that way."""
    ref = LakeTable(None, root).table
    if not can_skip_spark(None, ref):
        return None
    try:
        table = Table(ref)
        if FORMAT not in table.properties or find_unsupported_feature(table):
            return None
        if is_object_store(root):
            return None if explain_uncoordinated(root) else LakeContext.open(None, root, clock=clock)
        with table_lock(None, ref):
            return LakeContext.open(None, root, clock=clock) if is_locked(ref) and supports_commits(ref) else None
    except LakelogError:
        # Spark either copes or reports the problem.
        return None
