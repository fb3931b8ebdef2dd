"""History (slowly changing dimension, type 2): each key's successive values, computed from the log."""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

from typing import Any

from lakelog.errors import IncompleteHistoryWarning
from lakelog.latest.delete_times import find_time_column
from lakelog.latest.fresh import TopicState, build_records_sql, build_stored_sql
from lakelog.latest.ordering_sql import build_below_offsets_sql, build_intervals_sql
from lakelog.latest.views import build_select_list
from lakelog.model.column_settings import select_columns
from lakelog.model.config import HISTORY_COLUMNS
from lakelog.model.derived import HAS_DERIVED_VERSION
from lakelog.model.equality import build_comparable_sql
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types, list_flat_columns
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn


def name_interval_columns(types: Types) -> dict[str, str]:
    """Name the result's interval columns. A name that the topic already uses gets another leading underscore."""
    taken = {name.lower() for name, _, _ in list_flat_columns(types.key, types.value)}
    names = {}
    for column in ("valid_from", "valid_to", "is_current"):
        names[column] = f"_{column}"
        while names[column] in taken:
            names[column] = f"_{names[column]}"
    return names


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


def build_history_sql(
    log: TopicLog, state: TopicState, *, fresh: bool = False, where: str = "true", ordered: bool = False
) -> str:
    """Build the Spark query for the history of the keys that match ``where``. ``fresh`` includes unmerged records."""
    records = f"{build_records_sql(log, state.end.version)} AND {where}"
    if state.tail_starts and not fresh:
        records += f" AND {build_below_offsets_sql(state.progress.next)}"
    if find_removed_ranges(state) and not state.progress.empty:
        # The latest table may have the only copy of a current row. Any other row counts as a redelivery.
        records += f" UNION ALL {build_stored_sql(log, state.progress.version)} AND {where}"
    query = build_flat_intervals_sql(log, records)
    return f"{query} ORDER BY intervals.key, intervals.`partition`, intervals.place" if ordered else query


def build_flat_intervals_sql(log: TopicLog, records: str) -> str:
    """Build the Spark query that turns the result of the query ``records`` into history rows."""
    value_type: Any = log.types.value
    tracked = [
        f"{build_comparable_sql(f'value.{quote_identifier(name)}', value_type[name].dataType)} AS f{index}"
        for index, name in enumerate(select_columns(log, HISTORY_COLUMNS))
    ]
    time_column = find_time_column(log)
    intervals = build_intervals_sql(
        log.rule,
        f"({records})",
        content=build_comparable_sql("value", log.types.value),
        derived=HAS_DERIVED_VERSION,
        position="version" if log.rule.versioned else "`offset`",
        tracked=f"struct({', '.join(tracked)})" if tracked else None,
        times=time_column.spark_times if time_column else None,
    )
    computed = {}
    if time_column:
        computed["valid_from"] = f"coalesce({time_column.build_version_sql('start_micros')}, valid_from)"
        computed["valid_to"] = f"coalesce({time_column.build_version_sql('end_micros')}, valid_to)"
    bounds = [f"{computed.get(column, column)} AS {name}" for column, name in name_interval_columns(log.types).items()]
    return f"SELECT {', '.join([*build_select_list(log.types), *bounds])} FROM ({intervals}) AS intervals"
