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
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, TABLE_LOCKED, Conflict, InvalidRequest
from lakelog.model.names import TableRef
from lakelog.model.waiting import wait_in_steps
from lakelog.model.warning import warn
from lakelog.storage import commit_cache
from lakelog.storage.location import is_connect_session, locate_schema, resolve_local_path
from lakelog.storage.mounts import describe_host_only_locks

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Seconds to wait for the lock. A merge or a large append can hold it for minutes.
LOCK_TIMEOUT_SECONDS = 600.0
# Polling interval in seconds.
POLL_SECONDS = 0.02
# Error codes from file systems that do not support locks.
UNSUPPORTED_ERRNOS = (errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL)
_registry_lock = threading.Lock()
_locks: dict[str, _TableLock] = {}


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
    with _registry_lock:
        lock = _locks.setdefault(file, _TableLock(file))
    lock.acquire()
    try:
        yield
    finally:
        lock.release()


def _find_shared_lock(spark: SparkSession | None, table: TableRef) -> str | None:
    """Return the lock file that other writers use, if the client of a Spark Connect server has its disk mounted too."""
    file = get_lock_path(None, table) if spark is not None and is_connect_session(spark) else None
    return file if file is not None and os.access(file, os.W_OK) else None


def is_locked(table: TableRef) -> bool:
    """Return, inside `table_lock`, whether other processes really are excluded."""
    lock = _locks.get(get_lock_path(None, table) or "")
    return lock is not None and lock.descriptor is not None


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


class _TableLock:
    """A reentrant thread lock whose owner also holds the file lock."""

    def __init__(self, file: str) -> None:
        self.file = file
        self.turn = threading.RLock()
        self.depth = 0
        self.descriptor: int | None = None
        self.is_mount_checked = False

    def acquire(self) -> None:
        self._warn_if_host_only()
        deadline = time.monotonic() + LOCK_TIMEOUT_SECONDS
        if not wait_in_steps(lambda seconds: self.turn.acquire(timeout=seconds), LOCK_TIMEOUT_SECONDS):
            raise self._build_timeout_error()
        try:
            if self.depth == 0:
                self.descriptor = self._lock_file(deadline)
            self.depth += 1
        except BaseException:
            self.turn.release()
            raise

    def release(self) -> None:
        self.depth -= 1
        if self.depth == 0 and self.descriptor is not None:
            os.close(self.descriptor)
            self.descriptor = None
        self.turn.release()

    def _lock_file(self, deadline: float) -> int | None:
        """Lock the file and return its descriptor, or None if the file system does not support locks."""
        try:
            import fcntl
        except ImportError:  # Windows
            self._warn_of_no_lock("operating system")
            return None
        while True:
            descriptor = self._open_file()
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                # If the file was deleted after we opened it, other writers are locking a different one.
                if os.path.samestat(os.fstat(descriptor), os.stat(self.file)):
                    return descriptor
            except FileNotFoundError:
                pass
            except BlockingIOError as error:
                if time.monotonic() > deadline:
                    os.close(descriptor)
                    raise self._build_timeout_error() from error
                time.sleep(POLL_SECONDS)
            except OSError as error:
                os.close(descriptor)
                if error.errno == errno.EBADF:
                    raise InvalidRequest(
                        f"{self.file} cannot be locked, because NFS locks need write access.",
                        effect=NOTHING_WRITTEN,
                        fix="Give every writer of this lake write access to the files in that directory.",
                    ) from error
                if error.errno not in UNSUPPORTED_ERRNOS:
                    raise self._build_access_error(error) from error
                self._warn_of_no_lock("file system")
                return None
            os.close(descriptor)

    def _warn_of_no_lock(self, system: str) -> None:
        warn(
            f"{os.path.dirname(self.file)}: this {system} does not support locks, so concurrent writers can lose"
            " commits. Let only one process write at a time."
        )

    def _warn_if_host_only(self) -> None:
        if not self.is_mount_checked and (mount := describe_host_only_locks(self.file)):
            warn(
                f"{os.path.dirname(self.file)} is {mount}, where locks may exclude only the processes of this host."
                " Writers on two hosts can lose commits. Write from one host only."
            )
        self.is_mount_checked = True

    def _open_file(self) -> int:
        try:
            os.makedirs(os.path.dirname(self.file), exist_ok=True)
            try:
                descriptor = os.open(self.file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o666)
            except PermissionError:
                # The file belongs to another user. Except on NFS, read access is enough to lock it.
                return os.open(self.file, os.O_RDONLY | os.O_CLOEXEC)
            # For NFS, let whoever may write in the directory write this empty file too. Only its owner can do that.
            with contextlib.suppress(OSError):
                mode = os.fstat(descriptor).st_mode
                shared = os.stat(os.path.dirname(self.file)).st_mode & 0o066
                if shared & ~mode:
                    os.fchmod(descriptor, (mode | shared) & 0o777)
            return descriptor
        except OSError as error:
            raise self._build_access_error(error) from error

    def _build_timeout_error(self) -> Conflict:
        return Conflict(
            f"Another writer has held {self.file} for {LOCK_TIMEOUT_SECONDS:.0f} seconds.",
            effect=NOTHING_WRITTEN,
            fix="Try again when it has finished; run `fuser` on that file to identify the process.",
            name=TABLE_LOCKED,
        )

    def _build_access_error(self, error: OSError) -> InvalidRequest:
        return InvalidRequest(
            f"{self.file} cannot be locked: {error.strerror}.",
            effect=NOTHING_WRITTEN,
            fix="Give every writer of this lake write access to that directory.",
        )
