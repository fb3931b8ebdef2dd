"""Read and change a lake's default settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics import configuration
from lakelog.errors import InvalidConfig
from lakelog.latest import derived_views, silver
from lakelog.model.arguments import validate_settings
from lakelog.model.config import SETTINGS, TopicConfig, did_you_mean, parse
from lakelog.snapshots import retention
from lakelog.storage import table_properties


def describe_defaults(context: LakeContext) -> list[dict[str, Any]]:
    """List the lake-wide defaults. Starts no Spark job."""
    context.table.require_lake()
    stored = context.table.defaults()
    defaults = []
    for setting in SETTINGS.values():
        if not setting.fixed:
            is_set = setting.lake_name in stored
            value = setting.parse(stored[setting.lake_name]) if is_set else setting.default
            defaults.append(
                {
                    "name": setting.lake_name,
                    "value": value,
                    "origin": "lake" if is_set else "default",
                    "says": setting.description,
                }
            )
    return defaults


def configure_lake(context: LakeContext, settings: Mapping[str, Any]) -> None:
    """Set lake-wide defaults. They apply to every topic that does not override them."""
    table_properties.require_writable(context.root, context.table.require_lake())
    parsed = parse({name: value for name, value in validate_settings(settings).items() if value is not None}, lake=True)
    valid_names = {setting.lake_name for setting in SETTINGS.values() if not setting.fixed}
    for name in settings:
        if name not in valid_names:
            raise InvalidConfig(
                f"There is no lake-wide default {name!r}.{did_you_mean(name, valid_names)}", setting=name
            )
    merged = {**context.table.defaults(), **parsed}
    new_defaults = {name: text for name, text in merged.items() if settings.get(name, text) is not None}
    TopicConfig({}, new_defaults).check()
    for topic in context.open_all(context.open_topic):
        configuration.validate_lake_defaults(topic, new_defaults)
    context.table.set_defaults({name: parsed.get(name) for name in settings})
    if "/" not in context.root and any(SETTINGS[name].lake_name in settings for name in derived_views.SETTINGS):
        for topic in context.open_all(context.open_topic):
            derived_views.create(topic.log)
    if silver.TABLE_PROPERTY_SETTINGS & set(settings):
        for topic in context.open_all(context.open_topic):
            retention.apply_retention(topic.log, topic.config, now=context.clock())
