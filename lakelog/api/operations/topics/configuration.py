"""Change a topic's settings and value type."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.operations.inspection import describe_topic
from lakelog.latest import checks, history_columns, kept_history
from lakelog.maintenance import configure
from lakelog.metadata.published_table import locate_history
from lakelog.model import config, history_settings, soft_deletes
from lakelog.model.arguments import validate_settings
from lakelog.model.column_settings import validate_column_settings, validate_flag, validate_history
from lakelog.model.config import TopicConfig
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.results import TopicDescription
from lakelog.model.targets import CURRENT, HISTORY, TABLE_SETTINGS, TARGETS
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import advise_on_views, plan_type_changes
from lakelog.publishing import columns, publish, target
from lakelog.storage import frames, table_properties

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

LOGGER = logging.getLogger("lakelog")
# The settings that decide which table gets which columns.
PUBLISHED_COLUMN_SETTINGS = frozenset(
    {*TABLE_SETTINGS, target.TIME_SETTING, soft_deletes.SETTING, history_settings.NAMES, history_settings.TIME}
)


@operation
def configure_topic(
    context: TopicContext, settings: Mapping[str, Any] | None = None, *, value: str | None = None
) -> TopicDescription:
    """Change settings or widen the value type."""
    context.prepare_write()
    stored = context.settings
    value_type = frames.parse_type(context.log.spark, value, what="value") if value is not None else None
    after, _ = config.apply_changes(stored, validate_settings(settings or {}), context.lake_defaults())
    former = context.log
    kept_history.require_kept(former, after, settings or {})
    OrderingRule.from_config(after).version_type(value_type or context.types.value)
    validate_column_settings(after, value_type or context.types.value, settings or {})
    validate_history(after, Types(context.types.key, value_type or context.types.value), settings or {})
    if soft_deletes.SETTING in (settings or {}):
        validate_flag(after, Types(context.types.key, value_type or context.types.value))
    if set(TABLE_SETTINGS).intersection(settings or {}):
        target.require_all_separate(context.spark, context.root, context.name, after)
    if value_type is not None or PUBLISHED_COLUMN_SETTINGS.intersection(settings or {}):
        require_publishable(context.log, after, value_type or context.types.value)
    warnings = _warn_of_new_periods(context.log, after, value_type or context.types.value)
    if value_type is not None:
        if advice := advise_on_views(context.types.value, value_type):
            warnings["value"] = " ".join(advice)
        configure.widen(context.log, value_type, now=context.clock())
        context.cached_end = None
        context.refresh()
        if comments := frames.parse_comments(context.spark, value=value):
            configure.add_comments(context.log, comments)
            context.refresh()
    if settings:
        configure.change_settings(context.log, stored, settings, context.lake_defaults(), now=context.clock())
    LOGGER.info("%s: configured %s", context.name, settings if value is None else {**(settings or {}), "value": value})
    described = describe_topic(context)
    kept_history.warn_of_settings(former, after)
    warnings |= checks.check_rule_changed(context.log, context.name)
    return replace(described, warnings={**described.warnings, **warnings})


def require_publishable(log: TopicLog, settings: TopicConfig, value: DataType) -> None:
    """Check that the published tables could follow new settings and a new value type."""
    # A type that the topic itself cannot take has its own error.
    plan_type_changes(log.types.value, value)
    planned = replace(log, config=settings, types=Types(log.types.key, value))
    for aimed in map(planned.aim_at, TARGETS):
        if aimed.target == CURRENT or target.locate(aimed) is not None:
            written = columns.build_schema(columns.select_types(log.aim_at(aimed.target)))
            known = [*columns.build_schema(log.types).names, *written.names]
            publish.require_publishable(aimed, target.locate(aimed), known=known)


def _warn_of_new_periods(log: TopicLog, settings: TopicConfig, value: DataType) -> dict[str, str]:
    """Return a warning if new settings can give the periods in the history table other starts, and so other ids."""
    table = locate_history(log)
    if table is None or HISTORY.owned not in (table_properties.read(log.spark, log.table) or {}):
        return {}
    before = replace(log, types=Types(log.types.key, value))
    after = replace(before, config=settings, rule=OrderingRule.from_config(settings))
    old, new = (history_columns.describe_definition(topic) for topic in (before, after))
    if all(old[item] == new[item] for item in ("rule", "tracked", "time")):
        return {}
    warning = (
        f"The next publish computes all periods in {table} again. Those that start elsewhere get other ids, so tables"
        " that store the ids have to look them up again by key and time."
    )
    return {HISTORY.setting: warning}


@operation
def validate_lake_defaults(context: TopicContext, lake_defaults: Mapping[str, str]) -> None:
    """Check that the topic can work under new lake-wide defaults."""
    after = TopicConfig(
        context.settings,
        lake_defaults,
    )
    after.check()
    rule = OrderingRule.from_config(after)
    rule.version_type(context.types.value)
    configure.validate_rule_change(context.log, rule)
    kept_history.warn_of_settings(context.log, after)
