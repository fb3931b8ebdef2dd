"""The names and types of the columns that the history adds to a topic's own."""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.latest.change_times import TimeBounds, find_time_bounds
from lakelog.model import delta_types, history_settings
from lakelog.model.config import HISTORY_TABLE, TopicConfig
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.model.records import ROW_FIELDS, as_datetime, list_flat_columns
from lakelog.model.topic_log import TopicLog
from lakelog.model.tracked_columns import list_tracked_columns

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# Any of these settings gives the view its id column.
SETTINGS = (history_settings.TIME, history_settings.NAMES, history_settings.OPEN_END, HISTORY_TABLE)


class PeriodColumns(NamedTuple):
    """The names of the columns that the history adds."""

    valid_from: str
    valid_to: str
    is_current: str
    period_id: str


def name_period_columns(log: TopicLog) -> PeriodColumns:
    """Name the added columns. A name that the topic already uses gets another leading underscore."""
    own = [name for name, _, _ in list_flat_columns(log.types.key, log.types.value)]
    taken = {name.lower() for name in (*own, *ROW_FIELDS)}
    chosen = history_settings.parse_names(log.config.text(history_settings.NAMES))
    names = []
    for column in history_settings.PERIOD_COLUMNS:
        name = chosen.get(column, f"_{column}")
        while name.lower() in taken:
            name = f"_{name}"
        taken.add(name.lower())
        names.append(name)
    return PeriodColumns(*names)


def has_period_id(settings: TopicConfig) -> bool:
    """Return whether the view has the id column. Without one of `SETTINGS`, ``SELECT *`` gives the released columns."""
    return any(settings.text(name).lower() not in ("", "false") for name in SETTINGS)


def find_bound_type(log: TopicLog) -> DeltaType:
    """Return the type of a period's start and end. It needs no Spark session."""
    rule = log.rule
    if (bounds := find_time_bounds(log)) and not bounds.is_struct:
        return DeltaType(bounds.type_name)
    if rule.strategy != "column":
        return DeltaType("long")
    value: Any = to_delta_type(log.types.value)
    fields = [(f"v{index}", value[name].dataType) for index, name in enumerate(rule.columns)]
    return fields[0][1] if len(fields) == 1 else build_struct(fields)


def find_open_end(log: TopicLog, bounds: TimeBounds | None) -> int | None:
    """Return the end of a current period in microseconds, or None for NULL. A lake's default may not fit the bounds."""
    end = history_settings.parse_open_end(log.config.text(history_settings.OPEN_END))
    if end is None or bounds is None or bounds.is_struct:
        return None
    if bounds.type_name == "date":
        end = end.replace(hour=0, minute=0, second=0, microsecond=0)
    return (end - as_datetime(0)) // datetime.timedelta(microseconds=1)


def list_period_fields(log: TopicLog) -> list[tuple[str, DeltaType]]:
    """List the names and types of the added columns, with the id."""
    bound = find_bound_type(log)
    return list(zip(name_period_columns(log), (bound, bound, DeltaType("boolean"), DeltaType("long")), strict=True))


def describe_definition(log: TopicLog) -> dict[str, Any]:
    """Return, as JSON values, what decides the periods apart from the records. If it changes, any period may."""
    return {
        "rule": log.rule.to_json(),
        "tracked": list_tracked_columns(log),
        "time": log.config.flag(history_settings.TIME),
        "open_end": log.config.text(history_settings.OPEN_END),
        "columns": [[name, data_type.simpleString()] for name, data_type in list_period_fields(log)],
    }


def to_delta_type(data_type: DataType | DeltaType) -> DeltaType:
    """Convert a type, which is Spark's unless the topic was opened without a session."""
    return data_type if isinstance(data_type, DeltaType) else delta_types.from_json(data_type.json())
