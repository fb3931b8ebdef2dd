"""Per-table locks that serialize commits on a local or mounted file system.

Delta commits with a rename that must not overwrite a file. On a local file system it checks and then renames, which is
atomic only within one JVM. Two processes can both report success while one commit is lost.

The lock is an ``flock`` on an empty file under ``_lakelog/locks``, so the OS releases it if the process dies. Lock
files are never deleted, and readers never lock. A metastore does not coordinate commits, so a catalog schema has locks
too. Remote storage has none: either it provides mutual exclusion, or a local lock could not help (see object_store.py).
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, TABLE_LOCKED, Conflict, InvalidRequest
from lakelog.model.names import TableRef
from lakelog.model.text import Diagnosis
from lakelog.model.waiting import wait_in_steps
from lakelog.storage import commit_cache, single_writer
from lakelog.storage.location import is_connect_session, locate_schema, resolve_local_path
from lakelog.storage.mounts import describe_host_only_locks

if TYPE_CHECKING:
    from filelock import BaseFileLock
    from pyspark.sql import SparkSession

# Seconds to wait for the lock. A merge or a large append can hold it for minutes.
LOCK_TIMEOUT_SECONDS = 600.0
# Polling interval in seconds.
POLL_SECONDS = 0.02
# Error codes from file systems that do not support locks.
UNSUPPORTED_ERRNOS = (errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL)
_registry_lock = threading.Lock()
# By process id and file, because a forked process cannot use the locks of its parent.
_locks: dict[tuple[int, str], _TableLocks] = {}


class _TableLocks(NamedTuple):
    """The reentrant locks of one table. Only the thread that holds the first takes the second."""

    threads: threading.RLock
    processes: BaseFileLock


@contextlib.contextmanager
def table_lock(spark: SparkSession | None, table: TableRef, *, creating: bool = False) -> Iterator[None]:
    """Hold a table's reentrant lock, excluding other lakelog processes and threads.

    To avoid deadlock, do not wait for a second table's lock. The only allowed nesting is the log first, then the latest
    table, as in an import.

    Args:
        spark: The session, or None when writing with delta-rs.
        table: The table. Nothing is locked if it is not on a local or mounted disk.
        creating: Create the lake's directory if necessary.

    Raises:
        Conflict: Another writer held the lock for `LOCK_TIMEOUT_SECONDS` seconds. Nothing was written.
        InvalidRequest: The lock file cannot be opened. Nothing was written.
        NotReady: The file system has no locks or only those of one host, and no single writer is declared.
    """
    # A delta-rs writer reads and commits under this lock. Spark's writes are tracked by `lock_for_commit`.
    with (
        _hold_lock(spark, table, creating),
        commit_cache.track_write(table) if spark is None else contextlib.nullcontext(),
    ):
        yield


@contextlib.contextmanager
def _hold_lock(spark: SparkSession | None, table: TableRef, creating: bool) -> Iterator[None]:
    file = get_lock_path(spark, table) or _find_shared_lock(spark, table)
    if file is None or not (creating or os.path.isdir(os.path.dirname(os.path.dirname(os.path.dirname(file))))):
        yield
        return
    key = (os.getpid(), file)
    with _registry_lock:
        if key not in _locks:
            _locks[key] = _create_locks(file)
        locks = _locks[key]
    if not wait_in_steps(lambda seconds: locks.threads.acquire(timeout=seconds), LOCK_TIMEOUT_SECONDS):
        raise _build_timeout_error(file)
    try:
        with _lock_file(locks.processes):
            yield
    finally:
        locks.threads.release()


def _find_shared_lock(spark: SparkSession | None, table: TableRef) -> str | None:
    """Return the lock file that other writers use, if the client of a Spark Connect server has its disk mounted too."""
    file = get_lock_path(None, table) if spark is not None and is_connect_session(spark) else None
    return file if file is not None and os.access(file, os.W_OK) else None


def is_locked(table: TableRef) -> bool:
    """Return, inside `table_lock`, whether other processes really are excluded."""
    locks = _locks.get((os.getpid(), get_lock_path(None, table) or ""))
    return locks is not None and locks.processes.is_locked


def get_lock_path(spark: SparkSession | None, table: TableRef) -> str | None:
    """Return the lock file (``root/_lakelog/locks/orders.bronze`` for ``root/orders/bronze``), or None."""
    if table.path is None and spark is not None:
        folder = resolve_local_path(spark, location) if (location := locate_schema(spark, table)) else None
        return folder and os.path.join(folder, "_lakelog", "locks", table.name[-1].lower())
    path = None if table.path is None else resolve_local_path(spark, table.path)
    if path is None:
        return None
    if table.lock is not None:
        return table.lock
    topic, name = os.path.split(path)
    root, topic = os.path.split(topic)
    return os.path.join(root, "_lakelog", "locks", f"{topic}.{name}")


@contextlib.contextmanager
def _lock_file(lock: BaseFileLock) -> Iterator[None]:
    """Hold a file lock. On a file system without locks, go on without it only if a single writer is declared."""
    with contextlib.ExitStack() as held:
        try:
            held.enter_context(lock.acquire(timeout=LOCK_TIMEOUT_SECONDS, poll_interval=POLL_SECONDS))
        except TimeoutError as error:
            raise _build_timeout_error(lock.lock_file) from error
        except OSError as error:
            if error.errno not in UNSUPPORTED_ERRNOS:
                raise InvalidRequest(
                    f"{lock.lock_file} cannot be locked: {error.strerror}.",
                    effect=NOTHING_WRITTEN,
                    fix="Give every writer of this lake write access to that directory and its files.",
                ) from error
            folder = os.path.dirname(lock.lock_file)
            problem = f"{folder}: this file system does not support locks, so concurrent writers can lose commits."
            single_writer.require_declared(Diagnosis(problem, single_writer.DECLARE))
        yield


def _create_locks(file: str) -> _TableLocks:
    """Create a table's locks. Raise `NotReady` if its mount may not share them with a writer on another host."""
    from filelock import FileLock

    if mount := describe_host_only_locks(file):
        problem = (
            f"{os.path.dirname(file)} is {mount}, where locks may exclude only the processes of this host."
            " Writers on two hosts can lose commits."
        )
        # The declaration does not turn the locks off, so one host may still have several writers.
        fix = f"If only one host writes to this lake, set the environment variable {single_writer.VARIABLE}=true."
        single_writer.require_declared(Diagnosis(problem, fix))

    def share(descriptor: int) -> None:
        # Locking needs write access, so give it to whoever may write in the directory. Only the owner can do that.
        with contextlib.suppress(OSError):
            mode = os.fstat(descriptor).st_mode
            shared = os.stat(os.path.dirname(file)).st_mode & 0o066
            if shared & ~mode:
                os.fchmod(descriptor, (mode | shared) & 0o777)

    processes = FileLock(file, thread_local=False, fallback_to_soft=False, preserve_lock_file=True, on_acquired=share)
    return _TableLocks(threading.RLock(), processes)


def _build_timeout_error(file: str) -> Conflict:
    return Conflict(
        f"Another writer has held {file} for {LOCK_TIMEOUT_SECONDS:.0f} seconds.",
        effect=NOTHING_WRITTEN,
        fix="Try again when it has finished; run `fuser` on that file to identify the process.",
        name=TABLE_LOCKED,
    )
