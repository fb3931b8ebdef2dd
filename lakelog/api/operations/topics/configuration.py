"""Change a topic's settings and value type."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.inspection import describe_topic
from lakelog.latest import checks
from lakelog.maintenance import configure
from lakelog.model import config, soft_deletes
from lakelog.model.arguments import validate_settings
from lakelog.model.column_settings import validate_column_settings, validate_flag, validate_history
from lakelog.model.config import TopicConfig
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.results import TopicDescription
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import advise_on_views, plan_type_changes
from lakelog.publishing import columns, publish, target
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

LOGGER = logging.getLogger("lakelog")


def configure_topic(
    context: TopicContext, settings: Mapping[str, Any] | None, *, value: str | None
) -> TopicDescription:
    """Change settings or widen the value type."""
    context.prepare_write()
    stored = context.settings
    value_type = frames.parse_type(context.log.spark, value, what="value") if value is not None else None
    after, _ = config.apply_changes(stored, validate_settings(settings or {}), context.lake_defaults())
    OrderingRule.from_config(after).version_type(value_type or context.types.value)
    validate_column_settings(after, value_type or context.types.value, settings or {})
    validate_history(after, Types(context.types.key, value_type or context.types.value), settings or {})
    if soft_deletes.SETTING in (settings or {}):
        validate_flag(after, Types(context.types.key, value_type or context.types.value))
    if target.SETTING in (settings or {}):
        target.require_separate(context.spark, context.root, context.name, after.text(target.SETTING))
    if value_type is not None or {target.SETTING, target.TIME_SETTING, soft_deletes.SETTING}.intersection(
        settings or {}
    ):
        require_publishable(context.log, after, value_type or context.types.value)
    warnings = {}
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
    warnings |= checks.check_rule_changed(context.log, context.name)
    return replace(described, warnings={**described.warnings, **warnings})


def require_publishable(log: TopicLog, settings: TopicConfig, value: DataType) -> None:
    """Check that the published table could follow new settings and a new value type."""
    # A type that the topic itself cannot take has its own error.
    plan_type_changes(log.types.value, value)
    planned = replace(log, config=settings, types=Types(log.types.key, value))
    known = [*columns.build_schema(log.types).names, *columns.build_schema(columns.select_types(log)).names]
    publish.require_publishable(planned, target.locate(planned), known=known)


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
