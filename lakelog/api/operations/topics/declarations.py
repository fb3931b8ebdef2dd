"""Create and update topics to match their declarations. Whatever a declaration omits is left as it is."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.topics.configuration import PUBLISHED_COLUMN_SETTINGS, require_publishable
from lakelog.api.operations.topics.inheritance import Inheritance, find_interrupted
from lakelog.api.operations.topics.lifecycle import create_topic, omit_setting_warnings, remove_remains
from lakelog.errors import Invalid, InvalidConfig, LakelogError, Refused, extend_message
from lakelog.ingest.inputs.fitting import keep_widened
from lakelog.latest import kept_history
from lakelog.maintenance import configure
from lakelog.metadata.progress import read_progress
from lakelog.model import config, soft_deletes
from lakelog.model.column_settings import validate_flag
from lakelog.model.declarations import CREATE, NONE, UPDATE, Applied, TopicChange, TopicDeclaration
from lakelog.model.hints import cli_hint, copy_hint, rebuild_hint, spell_option
from lakelog.model.names import TableRef, check_topic_name
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, format_ddl, list_flat_columns
from lakelog.model.targets import TARGETS, follows_name
from lakelog.model.toml_text import format_key, format_value
from lakelog.model.warning import log_warning
from lakelog.model.widening import add_fields, advise_on_views, order_fields, plan_type_changes
from lakelog.publishing import target
from lakelog.snapshots import retention
from lakelog.storage import frames, own_session
from lakelog.storage.local_spark.crashes import translate_crashes
from lakelog.storage.table_properties import COPIED

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake


@dataclass(frozen=True)
class _Plan:
    """The report for one topic, and the part of its declaration that has to be written."""

    change: TopicChange
    pending: TopicDeclaration
    comments: Mapping[str, str] = field(default_factory=dict)


def apply_declarations(lake: BaseLake, declarations: Mapping[str, TopicDeclaration], *, dry_run: bool) -> Applied:
    """Validate all declarations, then create or update the topics that differ. Safe to repeat.

    Raises:
        InvalidConfig: Some declarations cannot be applied. The error lists all of them, and nothing was written.
    """
    table = LakeTable(lake.spark, lake.root)
    listed = [] if table.properties() is None else lake.topics()
    interrupted = {name: saved for name in declarations if (saved := find_interrupted(lake._context, name))}
    existing = [name for name in declarations if name in listed and name not in interrupted]
    defaults = table.defaults()
    plans = []
    errors = {}
    for name, declared in declarations.items():
        try:
            if name in interrupted:
                _require_inherited_tables(lake, name, declared, interrupted[name])
            plans.append((_plan_update if name in existing else _plan_creation)(lake, name, declared, defaults))
        except (Invalid, Refused) as error:
            errors[name] = str(error)
    if errors:
        reasons = " ".join(f"topics.{name}: {reason}" for name, reason in errors.items())
        raise InvalidConfig(f"No topic was changed. {reasons}", topics=errors)
    if not dry_run:
        _execute(lake, [plan for plan in plans if plan.change.action != NONE])
    return Applied(lake.root, dry_run, [plan.change for plan in plans])


def check_creation(lake: BaseLake, name: str, declared: TopicDeclaration) -> None:
    """Raise the error that would keep a declared topic from being created, once its name is free."""
    _plan_creation(lake, name, declared, LakeTable(lake.spark, lake.root).defaults())
    target.require_all_separate(lake.spark, lake.root, name, config.TopicConfig(config.parse(declared.settings)))


def _plan_creation(lake: BaseLake, name: str, declared: TopicDeclaration, defaults: Mapping[str, str]) -> _Plan:
    check_topic_name(name)
    if declared.key is None or declared.value is None:
        raise InvalidConfig("the topic does not exist. Declare its key and value to create it.")
    stored = config.parse(declared.settings)
    settings = config.TopicConfig(stored, defaults)
    settings.check()
    key = frames.parse_type(lake.spark, declared.key, what="key")
    value = frames.parse_type(lake.spark, declared.value, what="value")
    list_flat_columns(key, value)
    OrderingRule.from_config(settings).version_type(value)
    if soft_deletes.SETTING in stored:
        validate_flag(settings, Types(key, value))
    shape = {"key": key.simpleString(), "value": value.simpleString(), "partitions": str(declared.partitions or 1)}
    changes = {item: {"from": None, "to": text} for item, text in (shape | stored).items()}
    return _Plan(TopicChange(name, CREATE, changes, [], list(settings.warnings().values())), declared)


def _plan_update(lake: BaseLake, name: str, declared: TopicDeclaration, defaults: Mapping[str, str]) -> _Plan:
    context = TopicContext(lake.spark, lake.root, name, lake.clock, lambda: defaults)
    log = context.log
    stored = context.settings
    settings = config.parse(declared.settings)
    if declared.key is not None:
        key = frames.parse_type(lake.spark, declared.key, what="key")
        _require_unchanged(name, "key", log.types.key.simpleString(), key.simpleString())
    _require_unchanged(name, "partitions", log.partitions, declared.partitions or log.partitions)
    for setting in [setting for setting in settings if config.SETTINGS[setting].fixed]:
        _require_unchanged(name, setting, log.config.text(setting), settings.pop(setting))
    kept_tables = _find_inherited_tables(lake, name, stored, settings) if COPIED in context.properties else {}
    settings = {setting: text for setting, text in settings.items() if setting not in kept_tables}
    after, changed = config.apply_changes(stored, settings, defaults)
    changes = {setting: {"from": stored.get(setting), "to": text} for setting, text in changed.items()}
    kept = [f"{setting}={text}" for setting, text in stored.items() if setting not in declared.settings]

    value = log.types.value
    if declared.value is not None:
        wanted = frames.parse_type(lake.spark, declared.value, what="value")
        wanted = keep_widened(wanted, log.types.value, after.names(config.INFERRED))
        value = add_fields(wanted, log.types.value)
        list_flat_columns(log.types.key, value)
        kept += [".".join(change.path) for change in plan_type_changes(wanted, value)]
        if plan_type_changes(log.types.value, value):
            value = order_fields(value, log.types.value)
            changes["value"] = {"from": log.types.value.simpleString(), "to": value.simpleString()}

    comments = frames.parse_comments(lake.spark, key=declared.key, value=declared.value)
    for column, comment in comments.items():
        if comment != log.comments.get(column):
            changes[f"comment on {column}"] = {"from": log.comments.get(column), "to": comment}
    if {"value", *PUBLISHED_COLUMN_SETTINGS}.intersection(changes):
        require_publishable(log, after, value)

    rule = OrderingRule.from_config(after)
    notes = list(after.warnings().values())
    rule.version_type(value)
    for setting, kept_table in kept_tables.items():
        kept.append(f"{setting}={stored[setting]}")
        move = cli_hint("topic configure", name, f"{setting}=...")
        notes.append(
            f"{name} keeps publishing to {kept_table}, which it took over as a copy. Declare that as its"
            f" {setting}, or move it with {move}."
        )
    if changed:
        kept_history.require_kept(log, after, changed)
        configure.validate_rule_change(log, rule)
        retention.require_sufficient_retention(log, after, now=lake.clock())
    if rule != log.rule and not (merged := read_progress(log)).empty and merged.rule != rule:
        notes.append(f"Once the ordering rule is {rule}, merges fail until you run {rebuild_hint(name)}.")
    pending = TopicDeclaration(value=format_ddl(value) if "value" in changes else None, settings=changed)
    return _Plan(TopicChange(name, UPDATE if changes else NONE, changes, kept, notes), pending, comments)


def _find_inherited_tables(
    lake: BaseLake, name: str, stored: Mapping[str, str], declared: Mapping[str, str]
) -> dict[str, TableRef]:
    """Return, by setting, a copy's tables that a declared value would abandon because it follows the topic's name."""
    tables = {}
    for kind in TARGETS:
        stored_text = stored.get(kind.setting, "")
        declared_text = declared.get(kind.setting, "")
        if follows_name(declared_text) and not follows_name(stored_text):
            table = target.resolve(lake.spark, lake.root, name, stored_text, kind)
            wanted = target.resolve(lake.spark, lake.root, name, declared_text, kind)
            if table is not None and not target.is_same(table, wanted):
                tables[kind.setting] = table
    return tables


def _require_inherited_tables(lake: BaseLake, name: str, declared: TopicDeclaration, saved: Inheritance) -> None:
    """Refuse to complete the replacement of a copy with a declaration that would abandon the tables that it took over.

    Keeping them would not be enough: the new topic is no copy, so the next ``apply`` would move them.
    """
    if not saved.is_copy:
        return
    if tables := _find_inherited_tables(lake, name, saved.settings, config.parse(declared.settings)):
        lines = [f"{format_key(setting)} = {format_value(saved.settings[setting])}" for setting in tables]
        raise InvalidConfig(
            "its replacement was interrupted, and these settings would stop it from publishing to"
            f" {' and '.join(map(str, tables.values()))}, which it took over as a copy. Repeat the init with"
            f" {spell_option('replace')}, or declare {' and '.join(lines)}."
        )


def _require_unchanged(topic: str, item: str, actual: object, declared: object) -> None:
    if actual != declared:
        option = {item: declared} if item in ("key", "partitions") else {"settings": {item: declared}}
        raise InvalidConfig(
            f"{item} cannot change from {actual} to {declared}. Declare the current value, or copy the topic"
            f" with {copy_hint(topic, **option)}."
        )


def _execute(lake: BaseLake, plans: list[_Plan]) -> None:
    applied: list[str] = []
    for plan in plans:
        name = plan.change.topic
        pending = plan.pending
        try:
            if plan.change.action == UPDATE:
                topic = lake.topic(name)
                former_type = topic.types.value
                topic.configure(pending.settings, value=pending.value)
                for advice in advise_on_views(former_type, topic.types.value):
                    log_warning("%s: %s", name, advice)
                configure.add_comments(topic.log, plan.comments)
            else:
                inherited = find_interrupted(lake._context, name) or Inheritance()
                remove_remains(lake._context, name)
                # The plan already reports these.
                with omit_setting_warnings(), translate_crashes(), own_session.run_operation(lake.spark):
                    create_topic(
                        lake._context,
                        name,
                        key=pending.key,
                        value=pending.value,
                        partitions=pending.partitions or inherited.partitions,
                        config=pending.settings,
                        properties=pending.describe_sources(),
                    )
        except LakelogError as error:
            extend_message(
                error, before=f"topics.{name}:", after=f"Topics applied before it: {', '.join(applied) or 'none'}."
            )
            raise
        applied.append(name)
