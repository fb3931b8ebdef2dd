"""Compute the rows of the history table with the query of the history view, for all keys or for those that changed.

A key's periods depend only on its own records. After merges alone, the other keys' rows therefore stay as they are.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import Conflict
from lakelog.latest import history, merge
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure
from lakelog.latest.fresh import TopicState, format_merge_hint, plan_pinned_query
from lakelog.log import bronze
from lakelog.model.names import quote_identifier
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns
from lakelog.publishing.changes import Changes
from lakelog.publishing.state import Pending

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

RECORDS = "lakelog_history_records"


def read_periods(
    log: TopicLog, pending: Pending, erasures: Sequence[Erasure], touched: Changes | None = None
) -> DataFrame:
    """Read the periods at a pending version, in the table's columns.

    With ``touched``, these are all periods of the keys that its `Changes.narrow` keeps.
    """
    records = plan_pinned_query(log, history.build_history_records_sql(log, _pin(log, pending)))
    if touched is not None:
        records = touched.narrow(log, records, _list_key_sql(log))
    return compute_periods(log, erased.exclude_erased(records, log.uuid, erasures))


def compute_periods(log: TopicLog, records: DataFrame) -> DataFrame:
    """Turn all records of some keys into their periods, in the table's columns."""
    query = history.build_flat_intervals_sql(log, f"SELECT * FROM {RECORDS}")  # noqa: S608 - the name is a constant
    # With a DataFrame as an argument, the text is a template, and a column's name may have braces.
    template = query.replace("{", "{{").replace("}", "}}")
    periods = log.spark.sql(
        f"WITH {RECORDS} AS (SELECT * FROM {{records}}) {template}",  # noqa: S608 - names are quoted
        records=records,
    )
    return periods.select(*[quote_identifier(name) for name, _, _ in columns.list_columns(columns.select_types(log))])


def find_touched_keys(log: TopicLog, pending: Pending, since: Sequence[int]) -> Changes:
    """Find the keys of the unpublished records. The latest table would not show a late one. A key may repeat."""
    state = _pin(log, pending)
    ends = state.progress.next
    records = bronze.read_range(log, dict(enumerate(since)), ends, state.end.version).filter("key IS NOT NULL")
    keys = zip(_list_key_sql(log), columns.list_key_columns(log.types), strict=True)
    rows = records.selectExpr(*[f"{value} AS {name}" for value, name in keys])
    return Changes.compute_keys(log, rows, at_most=sum(ends.values()) - sum(since))


def _list_key_sql(log: TopicLog) -> list[str]:
    """Select the key's columns from a record."""
    fields = [field for _, side, field in columns.list_columns(log.types) if side == "key"]
    return [f"key.{quote_identifier(field)}" if field else "key" for field in fields]


def _pin(log: TopicLog, pending: Pending) -> TopicState:
    """Return the pending version of the latest table, with the version of the log that has its records.

    Raises:
        Conflict: An operation on both tables is unfinished.
        Damaged: The latest table does not match the log.
    """
    end = pending.end
    assert end is not None
    if end.intent is not None:
        raise Conflict(
            f"{log.name}: the operation {end.intent.operation} is in progress or was interrupted, so the history"
            f" cannot be computed. Retry, or complete it with {format_merge_hint(log)}."
        )
    progress = replace(pending.merged, version=pending.cursor.version)
    if not progress.empty:
        merge.require_rule(log, progress)
    merge.require_same_log(log, progress, end)
    return TopicState(progress, end)
