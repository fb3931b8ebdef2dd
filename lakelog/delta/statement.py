"""Context managers for running statements: commit locking and temporary session settings."""

from __future__ import annotations

import contextlib
import threading
import weakref
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from lakelog.delta.location import over_connect
from lakelog.delta.lock import held
from lakelog.delta.object_store import warn_of_two_writers
from lakelog.delta.session import setting
from lakelog.model.names import TableRef

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# Spark generates a class for each statement with new literals and compiles it twice, on the driver and for the tasks.
# For a few rows, interpreting is faster.
INTERPRETED = {"spark.sql.codegen.wholeStage": "false", "spark.sql.codegen.factoryMode": "NO_CODEGEN"}
# Statements over at most this many records run without code generation.
FEW = 10_000
# With more shuffle partitions than this, adaptive execution pays for itself by coalescing them.
FEW_SHUFFLE_PARTITIONS = 16
# Concurrent writers spare Spark from sorting entire rows by partition, which it does even for a single partition.
# Spark's default INT96 timestamps are larger and slower, and other engines read them as nanoseconds (1677 to 2262).
# Zstandard level 1 uses less CPU than Snappy and half the space. Only Delta Kernel has a table property for it.
WRITERS = {
    "spark.sql.maxConcurrentOutputFileWriters": "16",
    "spark.sql.parquet.outputTimestampType": "TIMESTAMP_MICROS",
    "spark.sql.parquet.compression.codec": "zstd",
    "parquet.compression.codec.zstd.level": "1",
}
# Delta rejects versions older than the deleted-file retention even if their files exist. lakelog turns this off for the
# versions that it retains.
ENFORCE_RETENTION = "spark.databricks.delta.vacuum.enforceTimeTravelWithinDeletedFileRetentionDuration"
# With these set, Delta silently skips a repeated transaction version. The caller's values must not affect our writes.
WRITTEN_ONCE = ("spark.databricks.delta.write.txnAppId", "spark.databricks.delta.write.txnVersion")
# Each Spark Connect session's original value of ENFORCE_RETENTION, or None if it was unset.
_enforced_before: weakref.WeakKeyDictionary[SparkSession, str | None] = weakref.WeakKeyDictionary()
# Serializes writes, because commit metadata and writer options are session-wide settings.
_settings_in_use = threading.RLock()
# Held while a Spark Connect session analyzes a time travel query. Acquire no other lock while holding it.
_planning = threading.RLock()
_sharing = threading.Lock()
# For each (session, setting names): the number of threads using the override, and the stack that undoes it.
_shared: dict[tuple[int, tuple[str, ...]], tuple[int, contextlib.ExitStack]] = {}


@contextlib.contextmanager
def committing(spark: SparkSession, table: TableRef, *, creating: bool = False) -> Iterator[None]:
    """Lock a table and apply the settings of `writing`. Every lakelog commit runs inside this context.

    Commits are serialized per table and within this process. Warns once if the storage does not support concurrent
    writers.

    Raises:
        Conflict: Waiting for the table lock timed out.
    """
    warn_of_two_writers(spark, table)
    with held(spark, table, creating=creating), writing(spark):
        yield


@contextlib.contextmanager
def writing(spark: SparkSession) -> Iterator[None]:
    """Apply `WRITERS` and unset `WRITTEN_ONCE`. Every Parquet write by lakelog runs inside this context."""
    with _settings_in_use:
        unset = {name: None for name in WRITTEN_ONCE if setting(spark, name) is not None}
        with during(spark, {**WRITERS, **unset}):
            yield


@contextlib.contextmanager
def interpreted(spark: SparkSession, when: bool = True) -> Iterator[None]:
    """Run statements over few rows without code generation, and as `plan_once` does. Threads may overlap."""
    with _together(spark, INTERPRETED) if when else contextlib.nullcontext(), plan_once(spark, when):
        yield


@contextlib.contextmanager
def plan_once(spark: SparkSession, when: bool = True) -> Iterator[None]:
    """Disable adaptive execution, which replans and starts a job for each shuffle, for statements that shuffle little.

    It stays on in a session with many shuffle partitions. Threads that share a session may overlap.
    """
    partitions = (when and setting(spark, "spark.sql.shuffle.partitions")) or ""
    few = partitions.isdigit() and int(partitions) <= FEW_SHUFFLE_PARTITIONS
    with _together(spark, {"spark.sql.adaptive.enabled": "false"}) if few else contextlib.nullcontext():
        yield


@contextlib.contextmanager
def _together(spark: SparkSession, overrides: Mapping[str, str]) -> Iterator[None]:
    """Share an override between threads: the first to enter applies it, and the last to exit undoes it."""
    key = (id(spark), tuple(overrides))
    with _sharing:
        users, settings = _shared.get(key, (0, contextlib.ExitStack()))
        if not users:
            settings.enter_context(during(spark, overrides))
        _shared[key] = (users + 1, settings)
    try:
        yield
    finally:
        with _sharing:
            users, settings = _shared.pop(key)
            if users > 1:
                _shared[key] = (users - 1, settings)
            else:
                settings.close()


@contextlib.contextmanager
def during(spark: SparkSession, overrides: Mapping[str, str | None]) -> Iterator[None]:
    """Temporarily override session settings. None unsets one. Rejected settings (serverless) are skipped."""
    before = {name: setting(spark, name) for name in overrides}
    with contextlib.ExitStack() as stack:
        for name, old in before.items():
            stack.callback(_set_back, spark, name, old)
        for name, value in overrides.items():
            _put(spark, name, value)
        yield


def _set_back(spark: SparkSession, name: str, value: str | None) -> None:
    """Restore one setting, completing the change even if Ctrl-C interrupts it."""
    try:
        _put(spark, name, value)
    except BaseException:
        _put(spark, name, value)
        raise


def _put(spark: SparkSession, name: str, value: str | None) -> None:
    with contextlib.suppress(Exception):
        spark.conf.set(name, value) if value is not None else spark.conf.unset(name)


@contextlib.contextmanager
def beyond_retention(spark: SparkSession) -> Iterator[None]:
    """Allow time travel beyond the table's retention. Has no effect on serverless sessions.

    The override is session-wide, so it also applies to other threads.

    Over Spark Connect it is permanent, and also affects the user's own statements and cloned sessions, because the
    server re-analyzes a DataFrame on every action. `tables.read` uses `within_retention` to keep the check.
    """
    if not over_connect(spark):
        with _together(spark, {ENFORCE_RETENTION: "false"}):
            yield
        return
    with _planning:
        if spark not in _enforced_before:
            _enforced_before[spark] = setting(spark, ENFORCE_RETENTION)
        with contextlib.suppress(Exception):
            spark.conf.set(ENFORCE_RETENTION, "false")
    yield


def within_retention(rows: DataFrame) -> DataFrame:
    """Apply Delta's retention check to a time travel read of a version that lakelog does not retain.

    Over Spark Connect, this analyzes the DataFrame under the user's original setting (four requests, no Spark job).
    Another thread that reads an old retained version at that moment can fail.
    """
    spark = rows.sparkSession
    if over_connect(spark):
        with (
            _planning,
            during(spark, {ENFORCE_RETENTION: _enforced_before[spark] or "true"} if spark in _enforced_before else {}),
        ):
            rows.schema  # noqa: B018
    return rows


@contextlib.contextmanager
def planned_beyond_retention(spark: SparkSession) -> Iterator[None]:
    """Apply `beyond_retention` for analysis only. Over Spark Connect, `within_retention` waits until it exits."""
    with _planning if over_connect(spark) else contextlib.nullcontext(), beyond_retention(spark):
        yield
