"""History (slowly changing dimension, type 2): each key's successive values, computed from the log.

A key's periods depend only on its own records, so the history of some keys needs no others.
"""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

from typing import Any

from lakelog.errors import IncompleteHistoryWarning
from lakelog.latest import history_columns
from lakelog.latest.change_times import FROM_MICROS, find_time_bounds, joins_equal_periods
from lakelog.latest.fresh import TopicState, build_records_sql, build_stored_sql
from lakelog.latest.ordering_sql import build_below_offsets_sql, build_intervals_sql
from lakelog.latest.period_ids import build_period_id_sql
from lakelog.latest.views import build_select_list
from lakelog.model.derived import HAS_DERIVED_VERSION
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.topic_log import TopicLog
from lakelog.model.tracked_columns import list_tracked_columns
from lakelog.model.warning import warn


def find_removed_ranges(state: TopicState) -> dict[int, int]:
    """Return the offset below which records may be missing, for each partition that has lost any."""
    return {
        index: below
        for index, tail in sorted(state.end.tails.items())
        if (below := max(tail.state.cleaned, tail.state.complete_from)) > tail.state.origin
    }


def warn_if_incomplete(log: TopicLog, state: TopicState) -> None:
    """Issue an `IncompleteHistoryWarning` if records were removed from the log."""
    removed = find_removed_ranges(state)
    if removed:
        index, below = next(iter(removed.items()))
        others = f" (and in {len(removed) - 1} more)" if len(removed) > 1 else ""
        advice = "" if log.config.flag("history.keep") else " Set history.keep=true to keep it from now on."
        warn(
            f"{log.name}: the history is incomplete: the log was compacted, truncated or erased below offset {below}"
            f" in partition {index}{others}.{advice}",
            IncompleteHistoryWarning,
        )


def describe_skipped_changes(name: str) -> str:
    """Return the warning for a file that came too late for some of its records to be appended."""
    return (
        f"The history lacks the skipped changes of {name}. To rebuild it from the source's files in their order,"
        " backfill the topic."
    )


def build_history_sql(
    log: TopicLog, state: TopicState, *, fresh: bool = False, where: str = "true", ordered: bool = False
) -> str:
    """Build the Spark query for the history of the keys that match ``where``. ``fresh`` includes unmerged records."""
    query = build_flat_intervals_sql(log, build_history_records_sql(log, state, fresh=fresh, where=where))
    return f"{query} ORDER BY intervals.key, intervals.`partition`, intervals.place" if ordered else query


def build_history_records_sql(log: TopicLog, state: TopicState, *, fresh: bool = False, where: str = "true") -> str:
    """Build the Spark query for the records from which `build_history_sql` computes. They have `fresh.COLUMNS`.

    The progress in ``state`` may be that of an earlier version of the latest table.
    """
    records = f"{build_records_sql(log, state.end.version)} AND {where}"
    if state.tail_starts and not fresh:
        records += f" AND {build_below_offsets_sql(state.progress.next)}"
    if find_removed_ranges(state) and not state.progress.empty:
        # The latest table may have the only copy of a current row. Any other row counts as a redelivery.
        records += f" UNION ALL {build_stored_sql(log, state.progress.version)} AND {where}"
    return records


def build_flat_intervals_sql(log: TopicLog, records: str) -> str:
    """Build the Spark query that turns the result of the query ``records`` into history rows."""
    bounds = find_time_bounds(log)
    intervals = build_intervals_sql(
        log.rule,
        f"({records})",
        content=build_comparable_sql("value", log.types.value),
        derived=HAS_DERIVED_VERSION,
        position="version" if log.rule.versioned else "`offset`",
        tracked=_build_tracked_sql(log),
        times=bounds.spark_times if bounds else None,
    )
    start = "valid_from"
    end = "valid_to"
    if bounds:
        start = bounds.build_bound_sql("start_micros", start)
        end = bounds.build_bound_sql("end_micros", end)
        if (open_end := history_columns.find_open_end(log, bounds)) is not None:
            end = f"if(is_current, {FROM_MICROS[bounds.type_name].format(f'{open_end}L')}, {end})"
    values = [start, end, "is_current"]
    if history_columns.has_period_id(log.config):
        key_type = history_columns.to_delta_type(log.types.key)
        values.append(build_period_id_sql(key_type, start, history_columns.find_bound_type(log)))
    names = history_columns.name_period_columns(log)
    added = [f"{value} AS {quote_identifier(name)}" for value, name in zip(values, names, strict=False)]
    return f"SELECT {', '.join([*build_select_list(log.types), *added])} FROM ({intervals}) AS intervals"


def _build_tracked_sql(log: TopicLog) -> str | None:
    names = list_tracked_columns(log)
    if names is None:
        return build_comparable_sql("value", log.types.value) if joins_equal_periods(log) else None
    value_type: Any = log.types.value
    fields = [
        f"{build_comparable_sql(f'value.{quote_identifier(name)}', value_type[name].dataType)} AS f{index}"
        for index, name in enumerate(names)
    ]
    return f"struct({', '.join(fields)})" if fields else "true"
