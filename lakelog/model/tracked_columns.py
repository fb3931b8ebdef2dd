"""The setting ``history.columns``, which lists the columns that start a period, or all but some: ``*,-loaded``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.model.config import HISTORY_COLUMNS, TopicConfig
from lakelog.model.hints import configure_hint
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

ALL = "*"
EXCEPT = "-"


def list_tracked_columns(log: TopicLog) -> list[str] | None:
    """Return the tracked columns in the topic's order and spelling, or None if all are tracked."""
    columns = list(getattr(log.types.value, "names", ()))
    listed = set(map(str.lower, log.config.names(HISTORY_COLUMNS)))
    if ALL in listed:
        tracked = [name for name in columns if f"{EXCEPT}{name.lower()}" not in listed]
        return tracked if len(tracked) < len(columns) else None
    # A lake-wide default may list columns that only other topics have.
    return [name for name in columns if name.lower() in listed] or None


def list_named_columns(config: TopicConfig) -> list[str]:
    """Return the columns that the setting names, whether it tracks them or not."""
    listed = config.names(HISTORY_COLUMNS)
    return [name.removeprefix(EXCEPT) for name in listed if name != ALL] if ALL in listed else listed


def format_exclusions(untracked: Sequence[str]) -> str:
    """Return the value that tracks all columns but these."""
    return ",".join([ALL, *(f"{EXCEPT}{name}" for name in untracked)])


def describe_untracked(log: TopicLog, wider: DataType) -> str | None:
    """Return the warning for the new columns of a value type, if the setting leaves them out by omission."""
    tracked = list_tracked_columns(log)
    listed = set(map(str.lower, log.config.names(HISTORY_COLUMNS)))
    columns = getattr(log.types.value, "names", ())
    omitted = [name for name in getattr(wider, "names", ()) if name not in columns and name.lower() not in listed]
    if tracked is None or ALL in listed or not omitted:
        return None
    others = [name for name in columns if name not in tracked]
    hint = configure_hint(log.name, HISTORY_COLUMNS, format_exclusions(others))
    return (
        f"{HISTORY_COLUMNS} does not list the new {'column' if len(omitted) == 1 else 'columns'} {', '.join(omitted)},"
        f" so a change there starts no period. To track new columns, also in past records, run {hint}."
    )
