"""Record every run, successful or not, in ``_lakelog/runs`` (``lakelog_runs`` in a catalog).

Rows with ``verb = 'run'`` are runs, and rows with ``verb = 'lease'`` are leases. A failure to record a run does not
change its outcome; the report gives the reason.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from lakelog.delta import frames, tables
from lakelog.delta.lock import held
from lakelog.errors import NotReady
from lakelog.lake.lake_table import RUNS
from lakelog.model.names import TableRef
from lakelog.native import table as native
from lakelog.native.stores import why_not_written
from lakelog.retry import retry_on_conflict
from lakelog.running_results import Run

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import SparkSession

VERB = "run"
# The timeout for a delta-rs write, in seconds.
PATIENCE = 20.0


def table_of(root: str) -> TableRef:
    """Return a lake's runs table."""
    return TableRef.of(root, "_lakelog", "runs")


def record(root: str, run: Run, spark: SparkSession | None) -> bool | str:
    """Append a run's row. Return True, or the reason it was not written. Never raises.

    Without a session, as after a signal, delta-rs writes the row if that is safe (`stores.why_not_written`).

    Cost: one small commit.
    """
    try:
        if spark is not None:
            _by_spark(spark, table_of(root), run)
        elif reason := why_not_written(root):
            return f"Spark is not running, and {reason}"
        else:
            _in_time(lambda: _by_delta_rs(table_of(root), run))
    except Exception as error:
        reason = f"{type(error).__name__}: {' '.join(str(error).split())[:300]}"
        logging.getLogger("lakelog").warning("%s: run %s was not recorded: %s", run.topic, run.run, reason)
        return reason
    return True


def _by_spark(spark: SparkSession, table: TableRef, run: Run) -> None:
    rows = frames.small_frame(spark, RUNS, [_row(run)]).coalesce(1)
    # The append conflicts with concurrent changes to the topic list or a lake default.
    retry_on_conflict(table, lambda: tables.append(rows, table))


def _by_delta_rs(table: TableRef, run: Run) -> None:
    """Append the row with delta-rs, unless Spark wrote it before it stopped."""
    with held(None, table):
        existing = native.Table(table).query_rows(
            f"SELECT count(*) AS n FROM t WHERE verb = '{VERB}' AND run_id = '{run.run}'"  # noqa: S608
        )
        if not existing[0]["n"]:
            native.append(table, arrow(_row(run)))


def _in_time(write: Callable[[], None]) -> None:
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
    thread.join(PATIENCE)
    if errors:
        raise errors[0] if isinstance(errors[0], Exception) else NotReady(f"{type(errors[0]).__name__}: {errors[0]}")
    if thread.is_alive():
        raise NotReady(f"the write timed out after {PATIENCE:.0f} seconds")


def _row(run: Run) -> tuple[Any, ...]:
    error = None if run.error is None else str(run.error.get("error"))
    return (run.started_at, run.ended_at, run.run, VERB, run.topic, error, run.to_json())


def arrow(row: tuple[Any, ...]) -> pyarrow.Table:
    """Convert a row of the runs table to an Arrow table for delta-rs."""
    import pyarrow

    types = {"TIMESTAMP": pyarrow.timestamp("us", "UTC"), "STRING": pyarrow.string()}
    columns = [column.strip().split(" ") for column in RUNS.split(",")]
    return pyarrow.table(
        [[value] for value in row], schema=pyarrow.schema([(name, types[type_name]) for name, type_name in columns])
    )
