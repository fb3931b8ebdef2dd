"""Context managers for running statements: commit locking and temporary session settings."""

from __future__ import annotations

import contextlib
import threading
import weakref
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from lakelog.model.limits import INTERPRETED_MAX_ROWS
from lakelog.model.names import TableRef
from lakelog.storage import commit_cache, session_conf
from lakelog.storage.location import is_connect_session
from lakelog.storage.lock import table_lock
from lakelog.storage.object_store import warn_if_single_writer
from lakelog.storage.operation_conf import (
    ADAPTIVE,
    BATCH_ROWS,
    DEFAULT_BATCH,
    ENFORCE_RETENTION,
    IDEMPOTENT_WRITE_SETTINGS,
    NO_CODEGEN_CONF,
    SHUFFLE_PARTITIONS,
    SMALL_BATCH,
)
from lakelog.storage.session_conf import override_conf as override_conf

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# With more shuffle partitions than this, adaptive execution pays for itself by coalescing them.
FEW_SHUFFLE_PARTITIONS = 16
# Each Spark Connect session's original value of ENFORCE_RETENTION, or None if it was unset.
_original_enforcement: weakref.WeakKeyDictionary[SparkSession, str | None] = weakref.WeakKeyDictionary()
# Each session's writes are serialized, because commit metadata and writer options are session-wide settings.
_write_locks: weakref.WeakKeyDictionary[SparkSession, threading.RLock] = weakref.WeakKeyDictionary()
# Held while a Spark Connect session analyzes a time travel query. Acquire no other lock while holding it.
_analysis_lock = threading.RLock()
_write_locks_lock = threading.Lock()
_private_sessions: weakref.WeakSet[SparkSession] = weakref.WeakSet()


@contextlib.contextmanager
def lock_for_commit(spark: SparkSession, table: TableRef, *, creating: bool = False) -> Iterator[None]:
    """Lock a table and apply the settings of `use_writer_conf`. Every lakelog commit runs inside this context.

    Commits are serialized per table and per session. Warns once if the storage does not support concurrent
    writers.

    Raises:
        Conflict: Waiting for the table lock timed out.
    """
    warn_if_single_writer(spark, table)
    with table_lock(spark, table, creating=creating), commit_cache.track_write(table), use_writer_conf(spark):
        yield
    warn_if_single_writer(spark, table)


@contextlib.contextmanager
def use_writer_conf(spark: SparkSession) -> Iterator[None]:
    """Apply the operation's settings and unset `IDEMPOTENT_WRITE_SETTINGS`, as all Parquet writes must."""
    with (
        _get_write_lock(spark),
        session_conf.operation(spark),
        override_conf(spark, dict.fromkeys(IDEMPOTENT_WRITE_SETTINGS)),
    ):
        yield


def _get_write_lock(spark: SparkSession) -> threading.RLock:
    with _write_locks_lock:
        return _write_locks.setdefault(spark, threading.RLock())


@contextlib.contextmanager
def small_statement(spark: SparkSession, rows: int | None = 0) -> Iterator[None]:
    """Run statements over few rows without code generation, and as `plan_once` does. Threads may overlap.

    Args:
        rows: How many rows the statements process. Leave it out for metadata. If it is None, which means unknown, or
            above `INTERPRETED_MAX_ROWS`, the session's settings apply.
    """
    if rows is None or rows > INTERPRETED_MAX_ROWS:
        yield
        return
    with _limit_planning(spark, NO_CODEGEN_CONF):
        yield


def plan_once(spark: SparkSession, when: bool = True) -> contextlib.AbstractContextManager[None]:
    """Disable adaptive execution, which replans and starts a job for each shuffle, for statements that shuffle little.

    Unlike `small_statement`, this keeps code generation, so the statements may scan many rows. In place of Spark's
    default of 200 shuffle partitions they get very few, so what they shuffle must not grow with the data. If the user
    has chosen many partitions, or `can_narrow` forbids it, adaptive execution stays on. Threads may overlap.
    """
    return _limit_planning(spark, {}) if when else contextlib.nullcontext()


def plan_once_if_narrow(spark: SparkSession, when: bool = True) -> contextlib.AbstractContextManager[None]:
    """Apply `plan_once` only if the session has few shuffle partitions anyway. The statements may be of any size."""
    return plan_once(spark, when and session_conf.read(spark, SHUFFLE_PARTITIONS) is not None)


def scan_short_rows(spark: SparkSession, when: bool = True) -> contextlib.AbstractContextManager[None]:
    """Lift the small batches of `local_session`, for statements that read no large values from Parquet.

    For each batch of a table with deletion vectors, Spark parses the file's path and Delta allocates a column.
    """
    if when and session_conf.read(spark, BATCH_ROWS) == SMALL_BATCH and can_narrow(spark):
        return override_conf(spark, {BATCH_ROWS: DEFAULT_BATCH}, is_narrow=True)
    return contextlib.nullcontext()


def mark_private(spark: SparkSession) -> None:
    """Note that a session is lakelog's own copy, in which the user runs no queries."""
    _private_sessions.add(spark)


def can_narrow(spark: SparkSession) -> bool:
    """Return whether a statement may take away the session's shuffle partitions.

    A program that calls lakelog from a worker thread likely runs other queries in the same session meanwhile. Those
    would shuffle all their rows into one task.
    """
    is_alone = threading.current_thread() is threading.main_thread() or spark in _private_sessions
    return is_alone or _is_few(session_conf.read(spark, SHUFFLE_PARTITIONS))


def _is_few(partitions: str | None) -> bool:
    return partitions is not None and partitions.isdigit() and int(partitions) <= FEW_SHUFFLE_PARTITIONS


def _limit_planning(spark: SparkSession, settings: Mapping[str, str]) -> contextlib.AbstractContextManager[None]:
    chosen = session_conf.read(spark, SHUFFLE_PARTITIONS)
    if chosen is None and can_narrow(spark):
        partitions = str(min(session_conf.count_metadata_partitions(spark), FEW_SHUFFLE_PARTITIONS))
        settings = {**settings, ADAPTIVE: "false", SHUFFLE_PARTITIONS: partitions}
    elif _is_few(chosen):
        settings = {**settings, ADAPTIVE: "false"}
    return override_conf(spark, settings, is_narrow=True)


@contextlib.contextmanager
def ignore_retention(spark: SparkSession) -> Iterator[None]:
    """Allow time travel beyond the table's retention. Has no effect on serverless sessions.

    The override is session-wide, so it also applies to other threads.

    A Spark Connect server analyzes a DataFrame again on every action, so there it lasts until the operation ends. If
    the operation returns such a DataFrame, it is permanent. `tables.read` uses `enforce_retention` to keep the check.
    """
    if not is_connect_session(spark):
        with override_conf(spark, {ENFORCE_RETENTION: "false"}):
            yield
        return
    with _analysis_lock:
        if spark not in _original_enforcement:
            _original_enforcement[spark] = session_conf.read(spark, ENFORCE_RETENTION)
        session_conf.hold(spark, {ENFORCE_RETENTION: "false"})
    yield


def enforce_retention(rows: DataFrame) -> DataFrame:
    """Apply Delta's retention check to a time travel read of a version that lakelog does not retain.

    Over Spark Connect, this analyzes the DataFrame under the user's original setting (four requests, no Spark job).
    Another thread that reads an old retained version at that moment can fail.
    """
    spark = rows.sparkSession
    if is_connect_session(spark):
        with (
            _analysis_lock,
            override_conf(
                spark,
                {ENFORCE_RETENTION: _original_enforcement[spark] or "true"} if spark in _original_enforcement else {},
            ),
        ):
            rows.schema  # noqa: B018
    return rows


@contextlib.contextmanager
def ignore_retention_for_analysis(spark: SparkSession) -> Iterator[None]:
    """Apply `ignore_retention` for analysis only. Over Spark Connect, `enforce_retention` waits until it exits."""
    with _analysis_lock if is_connect_session(spark) else contextlib.nullcontext(), ignore_retention(spark):
        yield
