"""Record every run, successful or not, in ``_lakelog/runs`` (``lakelog_runs`` in a catalog).

Rows with ``verb = 'run'`` are runs, and rows with ``verb = 'lease'`` are leases. A failure to record a run does not
change its outcome; the report gives the reason.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from lakelog.api.lake_table import RUNS_SCHEMA
from lakelog.errors import NotReady
from lakelog.model.names import TableRef
from lakelog.model.results import Run
from lakelog.model.retry import retry_on_conflict
from lakelog.storage import frames, tables
from lakelog.storage.deltars import table as native_table
from lakelog.storage.deltars.stores import explain_unwritable
from lakelog.storage.lock import table_lock

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import SparkSession

ROW_TYPE = "run"
# The timeout for a delta-rs write, in seconds.
WRITE_TIMEOUT_SECONDS = 20.0


def get_runs_table(root: str) -> TableRef:
    """Return a lake's runs table."""
    return TableRef.of(root, "_lakelog", "runs")


def record(root: str, run: Run, spark: SparkSession | None) -> bool | str:
    """Append a run's row. Return True, or the reason it was not written. Never raises.

    Without a session, as after a signal, delta-rs writes the row if that is safe (`stores.explain_unwritable`).

    Cost: one small commit.
    """
    try:
        if spark is not None:
            _append_with_spark(spark, get_runs_table(root), run)
        elif reason := explain_unwritable(root):
            return f"Spark is not running, and {reason}"
        else:
            _call_with_timeout(lambda: _append_with_delta_rs(get_runs_table(root), run))
    except Exception as error:
        reason = f"{type(error).__name__}: {' '.join(str(error).split())[:300]}"
        logging.getLogger("lakelog").warning("%s: run %s was not recorded: %s", run.topic, run.run, reason)
        return reason
    return True


def _append_with_spark(spark: SparkSession, table: TableRef, run: Run) -> None:
    rows = frames.create_local_frame(spark, RUNS_SCHEMA, [_build_row(run)]).coalesce(1)
    # The append conflicts with concurrent changes to the topic list or a lake default.
    retry_on_conflict(table, lambda: tables.append(rows, table))


def _append_with_delta_rs(table: TableRef, run: Run) -> None:
    """Append the row with delta-rs, unless Spark wrote it before it stopped."""
    with table_lock(None, table):
        existing = native_table.Table(table).query_rows(
            f"SELECT count(*) AS n FROM t WHERE verb = '{ROW_TYPE}' AND run_id = '{run.run}'"  # noqa: S608
        )
        if not existing[0]["n"]:
            native_table.append(table, to_arrow(_build_row(run)))


def _call_with_timeout(write: Callable[[], None]) -> None:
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
    thread.join(WRITE_TIMEOUT_SECONDS)
    if errors:
        raise errors[0] if isinstance(errors[0], Exception) else NotReady(f"{type(errors[0]).__name__}: {errors[0]}")
    if thread.is_alive():
        raise NotReady(f"the write timed out after {WRITE_TIMEOUT_SECONDS:.0f} seconds")


def _build_row(run: Run) -> tuple[Any, ...]:
    error = None if run.error is None else str(run.error.get("error"))
    return (run.started_at, run.ended_at, run.run, ROW_TYPE, run.topic, error, run.to_json())


def to_arrow(row: tuple[Any, ...]) -> pyarrow.Table:
    """Convert a row of the runs table to an Arrow table for delta-rs."""
    import pyarrow

    types = {"TIMESTAMP": pyarrow.timestamp("us", "UTC"), "STRING": pyarrow.string()}
    columns = [column.strip().split(" ") for column in RUNS_SCHEMA.split(",")]
    return pyarrow.table(
        [[value] for value in row], schema=pyarrow.schema([(name, types[type_name]) for name, type_name in columns])
    )
