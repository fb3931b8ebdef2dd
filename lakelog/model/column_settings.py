"""The topic settings that list value columns. Like Spark, they ignore the case of a name."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model import soft_deletes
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
from lakelog.model.records import Types
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# An append fills in the columns of these settings from the key's current row.
CARRYING_SETTINGS = (KEPT_COLUMNS, INSERT_ONLY_COLUMNS, CHANGE_ONLY_COLUMNS)
COLUMN_SETTINGS = (*CARRYING_SETTINGS, HISTORY_COLUMNS, UNPUBLISHED_COLUMNS)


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
        for name in config.names(setting):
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
    return {
        setting: ",".join(renames.get(name, name) for name in names)
        for setting, names in listed.items()
        if any(renames.get(name, name) != name for name in names)
    }
