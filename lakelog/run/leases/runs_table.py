"""Record every run, successful or not, in ``_lakelog/runs`` (``lakelog_runs`` in a catalog).

Rows with ``verb = 'run'`` are runs, rows with ``verb = 'lease'`` are leases, and one with ``verb = 'alert'`` has what a
run could not post. A failure to record a run does not change its outcome; the report gives the reason. Every write adds
a file, so the writers also compact the table.
"""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from lakelog.api.binding.lake_table import RUNS_SCHEMA
from lakelog.errors import Conflict, Damaged, NotReady
from lakelog.model.names import TableRef, quote_literal
from lakelog.model.records import as_datetime
from lakelog.model.results import WAITING, Run
from lakelog.model.retry import retry_on_conflict
from lakelog.model.warning import log_warning
from lakelog.storage import frames, history, tables
from lakelog.storage.deltars import table as native_table
from lakelog.storage.deltars import writing
from lakelog.storage.deltars.stores import explain_unwritable
from lakelog.storage.lock import table_lock
from lakelog.storage.outages import build_access_error
from lakelog.storage.statement import lock_for_commit, override_conf, small_statement

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import SparkSession

ROW_TYPE = "run"
UNSENT_ROW_TYPE = "alert"
# The column ``error`` of a run that waited for another topic. Only a run that brought its topic up to date has NULL.
WAITED = "WAITING"
# The timeout for a delta-rs write after a signal or a failed start, in seconds.
WRITE_TIMEOUT_SECONDS = 20.0
# The table is compacted after about this many writes. Files above the size are left until they expire.
COMPACTION_INTERVAL = 24
SMALL_FILE_BYTES = 256 << 10
SPARK_SMALL_FILE_BYTES = 8 << 20
DAY_MS = 86_400_000
# A lease that ended this long ago is no longer needed, unless it is its topic's newest.
LEASE_RETENTION_MS = DAY_MS
LOGGER = logging.getLogger("lakelog")
# The runs of this process that have ended, but whose rows could not be written.
unrecorded_runs: set[str] = set()


@dataclass(frozen=True)
class Expiry:
    """The rows to drop: runs and leases that ended before these times, except those of the ``kept`` run ids."""

    runs_ms: int
    leases_ms: int
    kept: Collection[str]

    def get_time(self, last_verb: str | None) -> int:
        """Return the time that applies to a file. ``run`` sorts last, so the last verb shows any run."""
        return self.runs_ms if last_verb in (None, ROW_TYPE) else self.leases_ms


def get_runs_table(root: str) -> TableRef:
    """Return a lake's runs table."""
    return TableRef.of(root, "_lakelog", "runs")


def record(root: str, runs: Sequence[Run], spark: SparkSession | None, *, urgent: bool = True) -> bool | str:
    """Append the runs' rows in one commit. Return True, or the reason they were not written. Never raises.

    Without a session, delta-rs writes them if that is safe (`stores.explain_unwritable`). An ``urgent`` write, as after
    a signal, gives up after `WRITE_TIMEOUT_SECONDS`.
    """
    table = get_runs_table(root)
    try:
        if spark is not None:
            append(spark, table, [_build_row(run) for run in runs])
        elif reason := explain_unwritable(root):
            return f"Spark is not running, and {reason}"
        else:
            _call_in_thread(lambda: _append_missing(table, runs), WRITE_TIMEOUT_SECONDS if urgent else None)
    except Exception as error:
        reason = f"{type(error).__name__}: {' '.join(str(error).split())[:300]}"
        for run in runs:
            unrecorded_runs.add(run.run)
            LOGGER.warning("%s: run %s was not recorded: %s", run.topic, run.run, reason)
        return reason
    return True


def record_unsent(root: str, unsent: Sequence[tuple[Run, Mapping[str, Any]]], spark: SparkSession | None) -> None:
    """Store beside each of these runs what the webhook has missed. It has the run's id and end, and expires with it."""
    rows = [
        (run.started_at, run.ended_at, run.run, UNSENT_ROW_TYPE, run.topic, None, json.dumps(content))
        for run, content in unsent
    ]
    if spark is not None or not explain_unwritable(root):
        append(spark, get_runs_table(root), rows)


def append(spark: SparkSession | None, table: TableRef, rows: Sequence[tuple[Any, ...]]) -> None:
    """Append rows in one commit. Retry after a conflict with a change to the topic list or a lake default."""
    if spark is not None:
        frame = frames.create_local_frame(spark, RUNS_SCHEMA, rows).coalesce(1)
        with small_statement(spark):
            retry_on_conflict(table, lambda: tables.append(frame, table))
        return

    def write() -> None:
        with table_lock(None, table):
            opened = native_table.Table(table)
            if not _can_commit(opened):
                native_table.append(table, to_arrow(*rows))
            elif not append_after(opened, rows):
                raise Conflict(f"{table}: another writer committed at the same time.")

    retry_on_conflict(table, write)


def _can_commit(table: native_table.Table) -> bool:
    return not writing.find_unsupported_feature(table) and writing.supports_commits(table.ref)


def append_after(table: native_table.Table, rows: Sequence[tuple[Any, ...]]) -> bool:
    """Commit rows as the next version, under the lock of a local table. Return False if that version exists."""
    try:
        return writing.commit_files(table.ref, table.version + 1, [_build_file(to_arrow(*rows))], None)
    except Damaged as error:
        # The outcome is unknown. Unlike a batch, a lease or a report does no harm either way.
        raise build_access_error(f"{table.ref} cannot be written", error.__cause__ or error) from error


def _append_missing(table: TableRef, runs: Sequence[Run]) -> None:
    """Append the runs with delta-rs, unless Spark wrote them before it stopped."""
    with table_lock(None, table):
        query = "SELECT 1 AS found FROM t WHERE verb = :verb AND run_id = :run AND ended_at >= :since"
        since = runs[0].ended_at.isoformat(timespec="seconds")
        if not native_table.Table(table).select(query, verb=ROW_TYPE, run=runs[0].run, since=since):
            append(None, table, [_build_row(run) for run in runs])


def _call_in_thread(write: Callable[[], None], timeout: float | None) -> None:
    """Call ``write`` with a timeout, so that an interrupted command does not hang on an unresponsive store."""
    errors: list[BaseException] = []

    def attempt() -> None:
        try:
            write()
        except BaseException as error:
            # A delta-rs panic is not an Exception.
            errors.append(error)

    thread = threading.Thread(target=attempt, daemon=True)
    thread.start()
    thread.join(timeout)
    if errors:
        raise errors[0] if isinstance(errors[0], Exception) else NotReady(f"{type(errors[0]).__name__}: {errors[0]}")
    if thread.is_alive():
        raise NotReady(f"the write timed out after {WRITE_TIMEOUT_SECONDS:.0f} seconds")


def compact_if_due(spark: SparkSession | None, table: TableRef, find_expiry: Callable[[], Expiry]) -> bool:
    """Combine the table's small files and drop its expired rows, if there are many files. A failure is only logged.

    Return False if that is due, but needs a Spark session.
    """
    try:
        if spark is None:
            return _compact_with_delta_rs(table, find_expiry)
        if _has_many_small_files(spark, table):
            _compact_with_spark(spark, table, find_expiry())
    except Exception as error:
        log_warning("%s was not compacted, and the next run tries again: %s", table, error)
    return True


def _has_many_small_files(spark: SparkSession, table: TableRef) -> bool:
    detail = tables.read_detail(spark, table)
    return bool(detail["numFiles"] > COMPACTION_INTERVAL + detail["sizeInBytes"] // SPARK_SMALL_FILE_BYTES)


def _compact_with_spark(spark: SparkSession, table: TableRef, expiry: Expiry) -> None:
    # Rows expire by whole days, so that a continuous run rewrites the large files only once a day.
    runs_ms, leases_ms = (ms - ms % DAY_MS for ms in (expiry.runs_ms, expiry.leases_ms))
    condition = (
        f"unix_millis(ended_at) < if(verb = '{ROW_TYPE}', {runs_ms}, {leases_ms})"
        f" AND run_id NOT IN ({', '.join(map(quote_literal, ['', *expiry.kept]))})"
    )
    with override_conf(spark, {"spark.databricks.delta.optimize.minFileSize": str(SPARK_SMALL_FILE_BYTES)}):
        history.optimize(spark, table)
    with lock_for_commit(spark, table), tables.translate_errors(table), small_statement(spark):
        spark.sql(f"DELETE FROM {table.sql()} WHERE {condition}").collect()  # noqa: S608


def _compact_with_delta_rs(ref: TableRef, find_expiry: Callable[[], Expiry]) -> bool:
    """Rewrite the small and the expired files as one file of runs and one of leases, which lets queries skip files."""
    import pyarrow
    from pyarrow import compute, parquet

    with table_lock(None, ref):
        table = native_table.Table(ref)
        files = table.list_file_fields("path", "size_bytes", "max.ended_at", "max.verb")
        if sum(size < SMALL_FILE_BYTES for _, size, _, _ in files) <= COMPACTION_INTERVAL:
            return True
        if not writing.is_plain(table):
            return False
        expiry = find_expiry()
        schema = to_arrow().schema
        paths = [
            path
            for path, size, newest, last_verb in files
            if size < SMALL_FILE_BYTES or newest is None or newest < as_datetime(expiry.get_time(last_verb))
        ]
        parts = []
        for path in paths:
            with parquet.ParquetFile(writing.get_file(ref, unquote(path)), coerce_int96_timestamp_unit="us") as file:
                parts.append(file.read().cast(schema))
        rows = pyarrow.concat_tables(parts)
        is_run = compute.field("verb") == ROW_TYPE
        is_kept = compute.field("run_id").isin(["", *expiry.kept])
        groups = [
            rows.filter(kind & (is_kept | (compute.field("ended_at") >= as_datetime(since))))
            for kind, since in ((is_run, expiry.runs_ms), (~is_run, expiry.leases_ms))
        ]
        added = [_build_file(group) for group in groups if group.num_rows]
        writing.commit_files(ref, table.version + 1, added, None, removed=paths)
    return True


def _build_file(rows: pyarrow.Table) -> writing.DataFile:
    verbs = rows["verb"].to_pylist()
    times = rows["ended_at"].cast("int64").to_pylist()
    statistics: dict[str, Any] = {"numRecords": rows.num_rows, "nullCount": {"verb": 0, "ended_at": 0}}
    for side, pick in (("minValues", min), ("maxValues", max)):
        time = as_datetime(pick(times) // 1000).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        statistics[side] = {"verb": pick(verbs), "ended_at": time}
    return writing.DataFile({}, rows, statistics)


def _build_row(run: Run) -> tuple[Any, ...]:
    error = None if run.error is None else str(run.error.get("error"))
    if run.outcome == WAITING:
        error = WAITED
    return (run.started_at, run.ended_at, run.run, ROW_TYPE, run.topic, error, run.to_json())


def to_arrow(*rows: tuple[Any, ...]) -> pyarrow.Table:
    """Convert rows of the runs table to an Arrow table for delta-rs."""
    import pyarrow
    from pyarrow.json import ParseOptions, ReadOptions, read_json

    types = {"TIMESTAMP": pyarrow.timestamp("us", "UTC"), "STRING": pyarrow.string()}
    columns = [column.strip().split(" ") for column in RUNS_SCHEMA.split(",")]
    schema = pyarrow.schema([(name, types[type_name]) for name, type_name in columns])
    if not rows:
        return schema.empty_table()
    # Converting Python values would import pandas, which takes a third of an idle run.
    lines = "".join(json.dumps(dict(zip(schema.names, row, strict=True)), default=str) + "\n" for row in rows).encode()
    options = ReadOptions(use_threads=False, block_size=len(lines)), ParseOptions(explicit_schema=schema)
    return read_json(pyarrow.BufferReader(lines), *options)
