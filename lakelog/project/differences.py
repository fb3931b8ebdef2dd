"""Stop a load if lakelog.toml and the lake define a topic differently.

The file owns what it declares, and the lake holds the applied copy. A run never applies the file by itself, because an
outdated checkout could then shorten a retention.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, extend_message
from lakelog.ingest.columns import is_inferred
from lakelog.model import config
from lakelog.model.config import KEPT_COLUMNS, TopicConfig
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.targets import CURRENT
from lakelog.model.toml_text import format_key, format_value
from lakelog.model.topic_properties import TAKEOVER
from lakelog.model.type_text import is_widening, list_leaves, parse_leaves
from lakelog.publishing import target

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.api.binding.lake_context import LakeContext
    from lakelog.project.settings import Settings

# The starts of the settings that only decide when and how cheaply work is done. A difference in any other stops a load.
TUNING = (
    "deletion.vectors",
    "maintenance.",
    "max.record.bytes.between.snapshots",
    "max.snapshot.interval.ms",
    "max.staleness.ms",
    "merge.",
    "min.cleanable.dirty.ratio",
    "publish.deletion.vectors",
    "publish.layout",
    "run.retention.ms",
    "scratch.directory",
    "segment.",
    "silver.buckets",
)


def require_applied(settings: Settings, context: TopicContext, start_spark: Callable[[], LakeContext]) -> list[str]:
    """Check a topic against its declaration, and return a warning if only its tuning differs.

    Spark starts only to find out whether other types or another order can be applied in place.

    Raises:
        InvalidConfig: A load would not give the rows that the file describes. The error names the command to run.
    """
    name = context.name
    declared = settings.topics.get(name)
    # A paused topic loads nothing, and its runs do not fail.
    if declared is None or context.pause is not None:
        return []
    if name in settings.foreign:
        raise settings.foreign[name]
    try:
        wanted = _build_config(context, declared)
    except InvalidConfig as error:
        extend_message(error, before=f"{settings.origin}: topics.{name}:")
        raise
    actual = context.config
    differing = [setting for setting in declared.settings if wanted.text(setting) != actual.text(setting)]
    if TAKEOVER in context.properties and set(wanted.names(KEPT_COLUMNS)) <= set(actual.names(KEPT_COLUMNS)):
        # The first load of an adopted table adds the columns that its source lacks.
        differing = [setting for setting in differing if setting != KEPT_COLUMNS]
    deciding = [setting for setting in differing if not setting.startswith(TUNING)]
    found = [f"{setting} is {format_value(actual.text(setting))} in the lake" for setting in deciding]
    if not has_declared_types(declared, context.types, actual) or OrderingRule.from_config(wanted) != context.rule:
        found += _compare_on_spark(settings, name, start_spark())
    if found:
        raise InvalidConfig(
            f"{name} differs from {settings.origin}: {'; '.join(found)}.",
            effect=NOTHING_WRITTEN,
            fix=f"Run {settings.apply_hint}. If the lake is right, declare what it has instead.",
            setting=f"topics.{name}",
            differences=found,
        )
    if not differing:
        return []
    stale = ", ".join(f"{setting}={actual.text(setting)}" for setting in differing)
    fix = f"Run {settings.apply_hint}, or edit the {'mapping' if settings.is_mapping else 'file'}."
    return [f"{name} runs with {stale}, unlike {settings.origin}. {fix}"]


def require_upstream(settings: Settings, name: str, open_topic: Callable[[str], TopicContext]) -> None:
    """Check that the topics which the sources of a topic name still publish to the tables that are read for them."""
    for upstream, table in settings.upstream.get(name, {}).items():
        if CURRENT.setting in settings.topics.get(upstream, TopicDeclaration()).settings:
            continue
        context = open_topic(upstream)
        if not target.is_same(table, target.locate(context.log)):
            published = context.config.text(CURRENT.setting)
            value = format_value(published) if target.is_enabled(published) else "true"
            raise InvalidConfig(
                f"{name} reads the topic {upstream}, which does not publish to {table}.",
                effect=NOTHING_WRITTEN,
                fix=f"Add {format_key(CURRENT.setting)} = {value} to the settings of [topics.{upstream}], and run"
                f" {settings.apply_hint}.",
                setting=f"topics.{name}.sources",
            )


def has_declared_types(declared: TopicDeclaration, types: Types, settings: TopicConfig) -> bool:
    """Return whether a topic is known to have its declared types, apart from columns that input added or widened."""
    if declared.key is not None:
        key = parse_leaves(declared.key) or {}
        if list(key.items()) != list(list_leaves(types.key).items()):
            return False
    if declared.value is None:
        return True
    value = parse_leaves(declared.value)
    stored = list_leaves(types.value)
    if value is None or not value.keys() <= stored.keys():
        return False
    inferred = declared.list_inferred(settings)
    for path, leaf in value.items():
        is_widened = bool(path) and is_inferred(path[0], inferred) and is_widening(leaf, stored[path])
        if leaf != stored[path] and not is_widened:
            return False
    return True


def _build_config(context: TopicContext, declared: TopicDeclaration) -> TopicConfig:
    return TopicConfig({**context.settings, **config.parse(declared.settings)}, context.lake_defaults())


def _compare_on_spark(settings: Settings, name: str, lake: LakeContext) -> list[str]:
    """Describe a value type that ``apply`` would change, or raise the error of a change that it cannot make."""
    from lakelog.api.operations.topics.declarations import plan_declarations

    (change,) = plan_declarations(lake, {name: settings.topics[name]})
    if change.errors:
        raise InvalidConfig(
            f"{name} differs from {settings.origin}: {' '.join(change.errors)}",
            effect=NOTHING_WRITTEN,
            setting=f"topics.{name}",
            differences=change.backfill or change.errors,
        )
    return [f"the value is {change.changes['value']['from']} in the lake"] if "value" in change.changes else []
