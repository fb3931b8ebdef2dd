"""The topic settings that list value columns. Like Spark, they ignore the case of a name."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model import history_settings, soft_deletes
from lakelog.model.config import (
    CHANGE_ONLY_COLUMNS,
    HISTORY_COLUMNS,
    INFERRED,
    INSERT_ONLY_COLUMNS,
    KEPT_COLUMNS,
    UNPUBLISHED_COLUMNS,
    TopicConfig,
    did_you_mean,
)
from lakelog.model.hints import name_option
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import ROW_FIELDS, Types, list_flat_columns
from lakelog.model.topic_log import TopicLog
from lakelog.model.tracked_columns import ALL, EXCEPT, format_exclusions, list_named_columns, list_tracked_columns

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# An append fills in the columns of these settings from the key's current row.
CARRYING_SETTINGS = (KEPT_COLUMNS, INSERT_ONLY_COLUMNS, CHANGE_ONLY_COLUMNS)
COLUMN_SETTINGS = (*CARRYING_SETTINGS, HISTORY_COLUMNS, UNPUBLISHED_COLUMNS)
TIME_TYPES = ("date", "timestamp", "timestamp_ntz")


def select_columns(log: TopicLog, *settings: str) -> list[str]:
    """Return the value columns that any of the settings lists, in the topic's order and spelling."""
    selected = {
        name.lower()
        for setting in settings
        for name in log.config.names(setting)
        if not _would_freeze_version(setting, name, log.rule)
    }
    return [name for name in getattr(log.types.value, "names", ()) if name.lower() in selected]


def _would_freeze_version(setting: str, name: str, rule: OrderingRule) -> bool:
    return setting in CARRYING_SETTINGS and name.lower() in map(str.lower, rule.columns)


def validate_column_settings(config: TopicConfig, value: DataType, given: Collection[str]) -> None:
    """Check the columns in the ``given`` settings. A lake-wide default may list columns that only some topics have.

    Raises:
        InvalidConfig: A name is not a value column, or would keep an ordering column from changing.
    """
    columns = list(getattr(value, "names", ()))
    # An inferred column is added with its first value.
    known = {name.lower() for name in (*columns, *config.names(INFERRED))}
    rule = OrderingRule.from_config(config)
    for setting in (setting for setting in COLUMN_SETTINGS if setting in given):
        for name in list_named_columns(config) if setting == HISTORY_COLUMNS else config.names(setting):
            if setting == HISTORY_COLUMNS and name.lower() not in known and name.startswith(EXCEPT):
                raise InvalidConfig(
                    f"{setting}: {name} leaves a column out, but the list does not start with all columns.",
                    effect=NOTHING_WRITTEN,
                    fix=f"Set it to {ALL},{name}, or list only the columns to track.",
                    setting=setting,
                )
            if name.lower() not in known:
                raise InvalidConfig(
                    f"{setting}: there is no value column {name!r}.{did_you_mean(name, columns)}",
                    effect=NOTHING_WRITTEN,
                    fix=f"Choose from: {', '.join(columns)}." if columns else "Remove the setting.",
                    setting=setting,
                )
            if _would_freeze_version(setting, name, rule):
                raise InvalidConfig(
                    f"{setting}: {name} orders the records, so every update must be able to change it.",
                    effect=NOTHING_WRITTEN,
                    fix="Remove it from the setting.",
                    setting=setting,
                )


def validate_history(config: TopicConfig, types: Types, given: Collection[str]) -> None:
    """Check that the history's names and open end fit the topic, if the ``given`` settings affect them.

    Raises:
        InvalidConfig: A name is taken, or the open end is a time and the bounds are not.
    """
    if history_settings.NAMES in given:
        own = [name for name, _, _ in list_flat_columns(types.key, types.value)]
        taken = set(map(str.lower, (*own, *ROW_FIELDS)))
        for column, name in history_settings.parse_names(config.text(history_settings.NAMES)).items():
            if name.lower() in taken:
                raise InvalidConfig(
                    f"{history_settings.NAMES}: the history already has a column {name}.",
                    effect=NOTHING_WRITTEN,
                    fix=f"Choose another name for _{column}.",
                    setting=history_settings.NAMES,
                )
    open_end = config.text(history_settings.OPEN_END)
    is_concerned = history_settings.OPEN_END in given or history_settings.TIME in given
    if open_end and is_concerned and not _has_time_bounds(config, types):
        raise InvalidConfig(
            f"{history_settings.OPEN_END}={open_end} is a time, but the history's periods are not bounded by times.",
            effect=NOTHING_WRITTEN,
            fix=f"Set {history_settings.TIME}=true too, or remove {history_settings.OPEN_END}.",
            setting=history_settings.OPEN_END,
        )


def _has_time_bounds(config: TopicConfig, types: Types) -> bool:
    rule = OrderingRule.from_config(config)
    return config.flag(history_settings.TIME) or rule.version_type(types.value).typeName() in TIME_TYPES


def validate_flag(config: TopicConfig, types: Types) -> None:
    """Check that the column in ``soft.delete.column`` can be published beside the topic's own.

    Raises:
        InvalidConfig: Its name is taken, or the value has no columns.
    """
    flag = soft_deletes.Flag.parse(config.text(soft_deletes.SETTING))
    value = types.value
    if flag is None:
        return
    name = flag.name.lower()
    if not hasattr(value, "names"):
        problem = f"needs a value with columns, but the value is a single {value.simpleString()}"
        fix = "Remove the setting."
    elif name in map(str.lower, getattr(types.key, "names", ["key"])):
        problem = "names a key column"
        fix = "Choose a new name."
    elif name in map(str.lower, value.names) and name not in map(str.lower, config.names(UNPUBLISHED_COLUMNS)):
        problem = "names a column of the topic"
        fix = (
            f"If that column marks the source's deletes, use it in {name_option('delete_when')}. To publish the flag in"
            f" its place, list it in {UNPUBLISHED_COLUMNS}. Otherwise choose a new name."
        )
    else:
        return
    raise InvalidConfig(
        f"{soft_deletes.SETTING}={flag} {problem}.", effect=NOTHING_WRITTEN, fix=fix, setting=soft_deletes.SETTING
    )


def rename_listed_columns(log: TopicLog, renames: Mapping[str, str]) -> dict[str, str]:
    """Return the settings that have to change if columns get new names."""
    listed = {setting: select_columns(log, setting) for setting in COLUMN_SETTINGS}
    if has_exclusions := ALL in log.config.names(HISTORY_COLUMNS):
        tracked = list_tracked_columns(log)
        columns = getattr(log.types.value, "names", ())
        listed[HISTORY_COLUMNS] = [name for name in columns if tracked is not None and name not in tracked]
    changed = {}
    for setting, names in listed.items():
        renamed = [renames.get(name, name) for name in names]
        if renamed != names:
            excludes = has_exclusions and setting == HISTORY_COLUMNS
            changed[setting] = format_exclusions(renamed) if excludes else ",".join(renamed)
    return changed
