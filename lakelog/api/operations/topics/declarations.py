"""Create and update topics to match their declarations. Whatever a declaration omits is left as it is."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.merge import merge_topic
from lakelog.api.operations.topics.configuration import PUBLISHED_COLUMN_SETTINGS, configure_topic, require_publishable
from lakelog.api.operations.topics.inheritance import Inheritance, find_interrupted
from lakelog.api.operations.topics.lifecycle import create_topic, omit_setting_warnings, remove_remains
from lakelog.errors import Invalid, InvalidConfig, LakelogError, LogIncomplete, Refused, extend_message
from lakelog.ingest.inputs.fitting import keep_widened
from lakelog.latest import kept_history
from lakelog.maintenance import configure
from lakelog.metadata.progress import read_progress
from lakelog.model import config, soft_deletes
from lakelog.model.column_settings import validate_flag
from lakelog.model.declarations import BACKFILL, CREATE, INVALID, NONE, UPDATE, Applied, TopicChange, TopicDeclaration
from lakelog.model.hints import backfill_hint
from lakelog.model.names import TableRef, check_topic_name
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, format_ddl, list_flat_columns
from lakelog.model.targets import TARGETS, follows_name
from lakelog.model.toml_text import format_key, format_value
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import COPIED
from lakelog.model.type_text import list_leaves, list_narrowed
from lakelog.model.warning import log_warning
from lakelog.model.widening import add_fields, advise_on_views, order_fields, plan_type_changes
from lakelog.publishing import target
from lakelog.snapshots import retention
from lakelog.storage import frames, own_session
from lakelog.storage.local_spark.crashes import translate_crashes

if TYPE_CHECKING:
    from lakelog.api.binding.lake_context import LakeContext


@dataclass(frozen=True)
class _Plan:
    """The report for one topic, and the part of its declaration that has to be written."""

    change: TopicChange
    pending: TopicDeclaration
    comments: Mapping[str, str] = field(default_factory=dict)
    rebuilds: bool = False


def apply_declarations(lake: LakeContext, declarations: Mapping[str, TopicDeclaration], *, dry_run: bool) -> Applied:
    """Validate all declarations, then create or update the topics that differ. Safe to repeat.

    Raises:
        InvalidConfig: Some declarations cannot be applied. The error lists all of them, and nothing was written.
    """
    plans = _plan(lake, declarations)
    require_applicable([plan.change for plan in plans])
    if not dry_run:
        _execute(lake, [plan for plan in plans if plan.change.action != NONE])
    return Applied(lake.root, dry_run, [plan.change for plan in plans])


def plan_declarations(lake: LakeContext, declarations: Mapping[str, TopicDeclaration]) -> list[TopicChange]:
    """Say what `apply_declarations` would do to each topic, or why it cannot. Writes nothing."""
    return [plan.change for plan in _plan(lake, declarations)]


def require_applicable(changes: Sequence[TopicChange]) -> None:
    """Raise `InvalidConfig` with the errors of all topics, if there are any."""
    if errors := {change.topic: " ".join(change.errors) for change in changes if change.errors}:
        reasons = " ".join(f"topics.{name}: {reason}" for name, reason in errors.items())
        raise InvalidConfig(f"No topic was changed. {reasons}", topics=errors)


def describe_planned_log(lake: LakeContext, name: str, declared: TopicDeclaration, action: str) -> TopicLog:
    """Describe a topic as it will be after a planned action. One that is to be built has no id."""
    defaults = LakeTable(lake.spark, lake.root).defaults()
    current = None if action == CREATE else TopicContext(lake.spark, lake.root, name, lake.clock, lambda: defaults)
    stored = current.settings if current else {}
    settings = config.TopicConfig(stored | config.parse(declared.settings), defaults)
    types = {}
    for side, text in (("key", declared.key), ("value", declared.value)):
        if current is not None and (text is None or (side == "key" and action != BACKFILL)):
            types[side] = getattr(current.types, side)
        else:
            types[side] = frames.parse_type(lake.spark, str(text), what=side)
    if current is not None:
        widened = keep_widened(types["value"], current.types.value, declared.list_inferred(settings))
        types["value"] = add_fields(widened, current.types.value)
    return TopicLog(
        name=name,
        root=lake.root,
        uuid=current.uuid if current and action != BACKFILL else "",
        spark=own_session.resolve(lake.spark),
        table=TableRef.of(lake.root, name, "bronze"),
        silver=TableRef.of(lake.root, name, "silver"),
        types=Types(**types),
        partitions=declared.partitions or (current.partitions if current else 1),
        config=settings,
        rule=OrderingRule.from_config(settings),
    )


def _plan(lake: LakeContext, declarations: Mapping[str, TopicDeclaration]) -> list[_Plan]:
    table = LakeTable(lake.spark, lake.root)
    listed = [] if table.properties() is None else lake.list_topics()
    defaults = table.defaults()
    plans = []
    for name, declared in declarations.items():
        table.require_no_switch(name)
        exists = find_interrupted(lake, name) is None and name in listed
        try:
            plans.append((_plan_update if exists else _plan_creation)(lake, name, declared, defaults))
        except (Invalid, Refused) as error:
            plans.append(_Plan(TopicChange(name, INVALID, {}, [], [], errors=[str(error)]), declared))
    return plans


def check_creation(lake: LakeContext, name: str, declared: TopicDeclaration) -> None:
    """Raise the error that would keep a declared topic from being created, once its name is free."""
    _plan_creation(lake, name, declared, LakeTable(lake.spark, lake.root).defaults())
    target.require_all_separate(lake.spark, lake.root, name, config.TopicConfig(config.parse(declared.settings)))


def _plan_creation(lake: LakeContext, name: str, declared: TopicDeclaration, defaults: Mapping[str, str]) -> _Plan:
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


def _plan_update(lake: LakeContext, name: str, declared: TopicDeclaration, defaults: Mapping[str, str]) -> _Plan:
    context = TopicContext(lake.spark, lake.root, name, lake.clock, lambda: defaults)
    log = context.log
    stored = context.settings
    parsed = config.parse(declared.settings)
    settings = {setting: text for setting, text in parsed.items() if not config.SETTINGS[setting].fixed}
    after, changed = config.apply_changes(stored, settings, defaults)
    rule = OrderingRule.from_config(after)
    kept = [f"{setting}={text}" for setting, text in stored.items() if setting not in declared.settings]
    changes = _compare_fixed(log, declared, parsed)
    obstacles = [f"{item} cannot change from {pair['from']} to {pair['to']}" for item, pair in changes.items()]
    changes |= {setting: {"from": stored.get(setting), "to": text} for setting, text in changed.items()}

    value = log.types.value
    if declared.value is not None:
        wanted = frames.parse_type(lake.spark, declared.value, what="value")
        wanted = keep_widened(wanted, log.types.value, declared.list_inferred(after))
        value = wanted if "key" in changes else add_fields(wanted, log.types.value)
        kept += [".".join(change.path) for change in plan_type_changes(wanted, value)]
        # Under a new key, columns move between key and value.
        narrowed = [] if "key" in changes else list_narrowed(log.types.value, value)
        obstacles += narrowed
        if not obstacles and plan_type_changes(log.types.value, value):
            value = order_fields(value, log.types.value)
        if list_leaves(value) != list_leaves(log.types.value):
            changes["value"] = {"from": log.types.value.simpleString(), "to": value.simpleString()}
    key = log.types.key if declared.key is None else frames.parse_type(lake.spark, declared.key, what="key")
    list_flat_columns(key, value)
    rule.version_type(value)
    if not obstacles:
        obstacles += _check_order(log, rule)
    notes = list(after.warnings().values())
    if obstacles:
        error = f"{'; '.join(obstacles)}. Run {backfill_hint(name)}, or declare what the topic has."
        return _Plan(TopicChange(name, BACKFILL, changes, kept, notes, backfill=obstacles, errors=[error]), declared)

    require_taken_tables(context, after)
    comments = frames.parse_comments(lake.spark, key=declared.key, value=declared.value)
    for column, comment in comments.items():
        if comment != log.comments.get(column):
            changes[f"comment on {column}"] = {"from": log.comments.get(column), "to": comment}
    if {"value", *PUBLISHED_COLUMN_SETTINGS}.intersection(changes):
        require_publishable(log, after, value)
    if changed:
        kept_history.require_kept(log, after, changed)
        retention.require_sufficient_retention(log, after, now=lake.clock())
    rebuilds = rule != log.rule and not (merged := read_progress(log)).empty and merged.rule != rule
    if rebuilds:
        notes.append(f"The ordering rule becomes {rule}, so the latest table is built again from the whole log.")
    pending = TopicDeclaration(value=format_ddl(value) if "value" in changes else None, settings=changed)
    return _Plan(TopicChange(name, UPDATE if changes else NONE, changes, kept, notes), pending, comments, rebuilds)


def _compare_fixed(
    log: TopicLog, declared: TopicDeclaration, settings: Mapping[str, str]
) -> dict[str, dict[str, str | None]]:
    """Return the differences in what is fixed when a topic is created."""
    pairs = {"partitions": (str(log.partitions), str(declared.partitions or log.partitions))}
    if declared.key is not None:
        key = frames.parse_type(log.spark, declared.key, what="key")
        pairs["key"] = (log.types.key.simpleString(), key.simpleString())
    for setting, text in settings.items():
        if config.SETTINGS[setting].fixed:
            pairs[setting] = (log.config.text(setting), text)
    return {item: {"from": actual, "to": wanted} for item, (actual, wanted) in pairs.items() if actual != wanted}


def require_taken_tables(context: TopicContext, settings: config.TopicConfig) -> None:
    """Refuse to abandon a table that a copy took over, only because its declaration follows the copy's name."""
    if COPIED not in context.properties:
        return
    log = context.log
    for kind in TARGETS:
        stored = log.config.text(kind.setting)
        table = target.locate(log.aim_at(kind))
        if table is None or follows_name(stored) or not follows_name(settings.text(kind.setting)):
            continue
        wanted = target.locate(replace(log, config=settings).aim_at(kind))
        if not target.is_same(table, wanted):
            raise InvalidConfig(
                f"{log.name} would publish to {wanted}, and no longer to {table}, which it took over as a copy.",
                fix=f"Declare {format_key(kind.setting)} = {format_value(stored)}, or spell out the new table.",
            )


def _check_order(log: TopicLog, rule: OrderingRule) -> list[str]:
    """Say why the latest table cannot be built again under another ordering rule."""
    try:
        configure.validate_rule_change(log, rule)
    except LogIncomplete:
        return [f"the order cannot change from {log.rule} to {rule}, because the log no longer has all records"]
    return []


def _execute(lake: LakeContext, plans: list[_Plan]) -> None:
    applied: list[str] = []
    for plan in plans:
        name = plan.change.topic
        pending = plan.pending
        try:
            if plan.change.action == UPDATE:
                topic = lake.open_registered(name)
                former_type = topic.types.value
                configure_topic(topic, pending.settings, value=pending.value)
                for advice in advise_on_views(former_type, topic.types.value):
                    log_warning("%s: %s", name, advice)
                configure.add_comments(topic.log, plan.comments)
                if plan.rebuilds:
                    merge_topic(topic, rebuild=True)
            else:
                inherited = find_interrupted(lake, name) or Inheritance()
                remove_remains(lake, name)
                # The plan already reports these.
                with omit_setting_warnings(), translate_crashes(), own_session.run_operation(lake.spark):
                    create_topic(
                        lake,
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
