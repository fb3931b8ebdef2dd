"""Context managers for running statements: commit locking and temporary session settings."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model.limits import INTERPRETED_MAX_ROWS
from lakelog.model.names import TableRef
from lakelog.model.warning import log_warning
from lakelog.storage import commit_cache, session_conf
from lakelog.storage.lock import table_lock
from lakelog.storage.object_store import guard_commit
from lakelog.storage.operation_conf import (
    ADAPTIVE,
    BATCH_ROWS,
    COMMIT_SETTINGS,
    DEFAULT_BATCH,
    ENFORCE_RETENTION,
    IDEMPOTENT_WRITE_SETTINGS,
    NO_CODEGEN_CONF,
    SHUFFLE_PARTITIONS,
    SMALL_BATCH,
)
from lakelog.storage.session_conf import override_conf as override_conf
from lakelog.storage.session_state import get_state

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# With more shuffle partitions than this, adaptive execution pays for itself by coalescing them.
FEW_SHUFFLE_PARTITIONS = 16


@contextlib.contextmanager
def lock_for_commit(spark: SparkSession, table: TableRef, *, creating: bool = False) -> Iterator[None]:
    """Lock a table and apply the settings of `use_writer_conf`. Every lakelog commit runs inside this context.

    Commits are serialized per table and per session.

    Raises:
        Conflict: Waiting for the table lock timed out.
        NotReady: The storage cannot exclude other writers, and no single writer is declared.
    """
    with (
        guard_commit(spark, table),
        table_lock(spark, table, creating=creating),
        commit_cache.track_write(table),
        use_writer_conf(spark),
    ):
        yield


@contextlib.contextmanager
def use_writer_conf(spark: SparkSession) -> Iterator[None]:
    """Apply the operation's settings and unset `IDEMPOTENT_WRITE_SETTINGS`, as all Parquet writes must.

    Raises:
        InvalidConfig: The session cannot be cloned, and does not let lakelog unset a setting for the user's commits.
    """
    state = get_state(spark)
    with (
        state.write_lock,
        session_conf.operation(spark),
        override_conf(spark, dict.fromkeys(COMMIT_SETTINGS if state.is_shared else IDEMPOTENT_WRITE_SETTINGS)),
    ):
        if state.is_shared:
            _require_no_commit_settings(spark)
            _warn_of_unset_settings(spark)
        yield


def _warn_of_unset_settings(spark: SparkSession) -> None:
    """Tell the user, once for each session, that other threads can write without the session's commit settings."""
    state = get_state(spark)
    names = [name for name, value in session_conf.read_users_values(spark, COMMIT_SETTINGS).items() if value]
    if names and not state.has_warned:
        state.has_warned = True
        log_warning(
            "The Spark session cannot be cloned, so lakelog unsets %s during each of its own writes. A write by another"
            " thread at that moment also runs without them. If other threads write, give their writers the options"
            " txnAppId, txnVersion and userMetadata instead.",
            " and ".join(names),
        )


def _require_no_commit_settings(spark: SparkSession) -> None:
    """Reject the settings under which Delta would skip lakelog's commit, or lakelog would not find it."""
    names = [name for name in COMMIT_SETTINGS if session_conf.read(spark, name)]
    if names:
        raise InvalidConfig(
            f"The Spark session has {' and '.join(names)}, which would also apply to lakelog's commits, and it cannot"
            " be cloned or changed.",
            effect=NOTHING_WRITTEN,
            fix="Unset that, and use the writer options txnAppId, txnVersion and userMetadata for your own writes.",
        )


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


def can_narrow(spark: SparkSession) -> bool:
    """Return whether a statement may take away the session's shuffle partitions, because the user does not share it."""
    return not get_state(spark).is_shared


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


def ignore_retention(spark: SparkSession) -> contextlib.AbstractContextManager[None]:
    """Allow time travel beyond the table's retention. Has no effect on serverless sessions."""
    return override_conf(spark, {ENFORCE_RETENTION: "false"})


def enforce_retention(spark: SparkSession) -> contextlib.AbstractContextManager[None]:
    """Apply the user's choice of Delta's retention check, to analyze a version that lakelog does not retain."""
    return override_conf(spark, session_conf.read_users_values(spark, [ENFORCE_RETENTION]))
