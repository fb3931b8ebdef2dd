"""Context managers for running statements: commit locking and temporary session settings."""

from __future__ import annotations

import contextlib
import threading
import weakref
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from lakelog.model.limits import INTERPRETED_MAX_ROWS
from lakelog.model.names import TableRef
from lakelog.storage import commit_cache
from lakelog.storage.location import is_connect_session
from lakelog.storage.lock import table_lock
from lakelog.storage.object_store import warn_if_single_writer
from lakelog.storage.session import get_conf

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# Spark generates a class for each statement with new literals and compiles it twice, on the driver and for the tasks.
# For a few rows, interpreting is faster.
NO_CODEGEN_CONF = {"spark.sql.codegen.wholeStage": "false", "spark.sql.codegen.factoryMode": "NO_CODEGEN"}
# With more shuffle partitions than this, adaptive execution pays for itself by coalescing them.
FEW_SHUFFLE_PARTITIONS = 16
# Concurrent writers spare Spark from sorting entire rows by partition, which it does even for a single partition.
# Spark's default INT96 timestamps are larger and slower, and other engines read them as nanoseconds (1677 to 2262).
# Zstandard level 1 uses less CPU than Snappy and half the space. Only Delta Kernel has a table property for it.
# Other engines, and so reads without Spark, would misread old dates in Spark's legacy calendar.
WRITER_CONF = {
    "spark.sql.parquet.datetimeRebaseModeInWrite": "CORRECTED",
    "spark.sql.maxConcurrentOutputFileWriters": "16",
    "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
    "spark.sql.parquet.compression.codec": "zstd",
    "parquet.compression.codec.zstd.level": "1",
}
# Delta rejects versions older than the deleted-file retention even if their files exist. lakelog turns this off for the
# versions that it retains.
ENFORCE_RETENTION = "spark.databricks.delta.vacuum.enforceTimeTravelWithinDeletedFileRetentionDuration"
# With these set, Delta silently skips a repeated transaction version. The caller's values must not affect our writes.
IDEMPOTENT_WRITE_SETTINGS = ("spark.databricks.delta.write.txnAppId", "spark.databricks.delta.write.txnVersion")
# Each Spark Connect session's original value of ENFORCE_RETENTION, or None if it was unset.
_original_enforcement: weakref.WeakKeyDictionary[SparkSession, str | None] = weakref.WeakKeyDictionary()
# Each session's writes are serialized, because commit metadata and writer options are session-wide settings.
_write_locks: weakref.WeakKeyDictionary[SparkSession, threading.RLock] = weakref.WeakKeyDictionary()
# Held while a Spark Connect session analyzes a time travel query. Acquire no other lock while holding it.
_analysis_lock = threading.RLock()
_overrides_lock = threading.Lock()
# For each (session, setting names): the number of threads using the override, and the stack that undoes it.
_shared_overrides: dict[tuple[int, tuple[str, ...]], tuple[int, contextlib.ExitStack]] = {}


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
    """Apply `WRITER_CONF` and unset `IDEMPOTENT_WRITE_SETTINGS`. All of lakelog's Parquet writes use this context."""
    with _get_write_lock(spark):
        unset = {name: None for name in IDEMPOTENT_WRITE_SETTINGS if get_conf(spark, name) is not None}
        with override_conf(spark, {**WRITER_CONF, **unset}):
            yield


def _get_write_lock(spark: SparkSession) -> threading.RLock:
    with _overrides_lock:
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
    with _share_override(spark, NO_CODEGEN_CONF), plan_once(spark):
        yield


@contextlib.contextmanager
def plan_once(spark: SparkSession, when: bool = True) -> Iterator[None]:
    """Disable adaptive execution, which replans and starts a job for each shuffle, for statements that shuffle little.

    Unlike `small_statement`, this keeps code generation, so the statements may scan many rows.

    Adaptive execution stays on in a session with many shuffle partitions. Threads that share a session may overlap.
    """
    partitions = (when and get_conf(spark, "spark.sql.shuffle.partitions")) or ""
    few = partitions.isdigit() and int(partitions) <= FEW_SHUFFLE_PARTITIONS
    with _share_override(spark, {"spark.sql.adaptive.enabled": "false"}) if few else contextlib.nullcontext():
        yield


@contextlib.contextmanager
def _share_override(spark: SparkSession, overrides: Mapping[str, str]) -> Iterator[None]:
    """Share an override between threads: the first to enter applies it, and the last to exit undoes it."""
    key = (id(spark), tuple(overrides))
    with _overrides_lock:
        users, settings = _shared_overrides.get(key, (0, contextlib.ExitStack()))
        if not users:
            settings.enter_context(override_conf(spark, overrides))
        _shared_overrides[key] = (users + 1, settings)
    try:
        yield
    finally:
        with _overrides_lock:
            users, settings = _shared_overrides.pop(key)
            if users > 1:
                _shared_overrides[key] = (users - 1, settings)
            else:
                settings.close()


@contextlib.contextmanager
def override_conf(spark: SparkSession, overrides: Mapping[str, str | None]) -> Iterator[None]:
    """Temporarily override session settings. None unsets one. Rejected settings (serverless) are skipped."""
    before = {name: get_conf(spark, name) for name in overrides}
    with contextlib.ExitStack() as stack:
        for name, old in before.items():
            stack.callback(_restore_conf, spark, name, old)
        for name, value in overrides.items():
            _set_conf(spark, name, value)
        yield


def _restore_conf(spark: SparkSession, name: str, value: str | None) -> None:
    """Restore one setting, completing the change even if Ctrl-C interrupts it."""
    try:
        _set_conf(spark, name, value)
    except BaseException:
        _set_conf(spark, name, value)
        raise


def _set_conf(spark: SparkSession, name: str, value: str | None) -> None:
    with contextlib.suppress(Exception):
        spark.conf.set(name, value) if value is not None else spark.conf.unset(name)


@contextlib.contextmanager
def ignore_retention(spark: SparkSession) -> Iterator[None]:
    """Allow time travel beyond the table's retention. Has no effect on serverless sessions.

    The override is session-wide, so it also applies to other threads.

    Over Spark Connect it is permanent, and also affects the user's own statements and cloned sessions, because the
    server re-analyzes a DataFrame on every action. `tables.read` uses `enforce_retention` to keep the check.
    """
    if not is_connect_session(spark):
        with _share_override(spark, {ENFORCE_RETENTION: "false"}):
            yield
        return
    with _analysis_lock:
        if spark not in _original_enforcement:
            _original_enforcement[spark] = get_conf(spark, ENFORCE_RETENTION)
        with contextlib.suppress(Exception):
            spark.conf.set(ENFORCE_RETENTION, "false")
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
