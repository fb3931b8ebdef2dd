"""Repair a topic that cannot even be opened, because its log or the lake's list of topics is lost."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.binding.lake_table import RUNS_SCHEMA, SIDE_PROPERTY_PREFIX, TOPIC_PROPERTY_PREFIX
from lakelog.api.operations import pausing
from lakelog.api.operations.repair import files, log, stages
from lakelog.api.operations.repair.plan import PreviewEnded, RepairPlan
from lakelog.errors import Damaged, InvalidRequest, NotFound, TopicNotFound
from lakelog.latest import derived_views, views
from lakelog.maintenance.maintain import SYSTEM_TABLES
from lakelog.metadata.progress import read_progress, read_stored_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.names import TableRef, check_topic_name
from lakelog.model.results import Repaired
from lakelog.model.side_topics import SUFFIXES
from lakelog.model.text import format_count, hints_for_topic
from lakelog.recovery.repair import damage, spark_only, topic_definition
from lakelog.recovery.repair.refill import Shortfall
from lakelog.storage import frames, table_properties, tables
from lakelog.storage.filesystem import list_directory
from lakelog.storage.salvage.survey import survey_table
from lakelog.storage.table_properties import FORMAT, FORMAT_VERSION, IDENTITY

DEFAULTS_LOST = "the lake's defaults were lost. Set them again before a run cleans the log with other retention times"


@dataclass(repr=False)
class _LostTopic(TopicContext):
    """A topic without a log, as its ``recovered`` properties define it."""

    recovered: dict[str, str] = field(default_factory=dict)

    def refresh(self) -> None:
        self.apply_properties(self.recovered)


def repair_by_name(context: LakeContext, plan: RepairPlan) -> Repaired:
    """Repair a topic and the lake's system tables. See `Lake.repair`."""
    name = plan.topic
    with contextlib.suppress(PreviewEnded), hints_for_topic(name), tables.translate_errors(name):
        # This raises the usual error for an unknown topic, before anything is written. Damage is reported below.
        with contextlib.suppress(Damaged):
            if _read_identity(context, name) is None:
                context.open_registered(name)
        files.salvage_tables(context.spark, context.root, plan)
        for system_table in () if plan.dry_run else SYSTEM_TABLES:
            files.drop_if_empty(context.spark, TableRef.of(context.root, "_lakelog", system_table))
        if not context.is_lake():
            _recreate_lake_table(context, plan)
        context.table.require_writable()
        if table_properties.read(context.spark, TableRef.of(context.root, name, "bronze")) is None:
            _recreate_log(context, plan)
        _register(context, plan)
        return stages.repair_rows(context.open_registered(name), plan)
    return stages.build_preview(plan)


def list_repairable(context: LakeContext) -> list[str]:
    """List the lake's topics, by their tables if its own list is unreadable."""
    is_listed = "runs" not in damage.find_damage(context.spark, context.root, None) and context.is_lake()
    return context.list_topics() if is_listed else list(_find_topics(context)) or context.list_topics()


def has_shared_losses(context: LakeContext) -> bool:
    """Return whether the system tables have losses, at which every topic's repair stops before it shows its own."""
    damaged = damage.find_damage(context.table.session, context.root, None)
    return any(survey.has_lost_rows for survey in damaged.values()) or ("runs" not in damaged and not context.is_lake())


def _find_topics(context: LakeContext, *, sides: bool = False) -> dict[str, str]:
    """Return the id of each topic that has a log or a latest table, or with ``sides`` of each side topic."""
    if "/" in context.root:
        names = list_directory(context.spark, context.root)
    else:
        names = sorted({table.rpartition("_")[0] for table in tables.list_tables(context.spark, context.root, "")})
    names = [name for name in names if _is_side_topic(context, name) == sides]
    return {name: identity for name in names if (identity := _read_identity(context, name))}


def _is_side_topic(context: LakeContext, name: str) -> bool:
    if name.endswith(SUFFIXES):
        with contextlib.suppress(Damaged, InvalidRequest, TopicNotFound):
            return context.open_topic(name).log.owner is not None
    return False


def _read_identity(context: LakeContext, name: str) -> str | None:
    """Read a topic's id from whichever of its tables still has it."""
    try:
        check_topic_name(name)
    except InvalidRequest:
        return None
    for table in (TableRef.of(context.root, name, role) for role in ("bronze", "silver")):
        survey = survey_table(context.spark, table)
        properties = table_properties.read(context.spark, table) if survey is None else survey.properties
        if properties and IDENTITY in properties:
            return properties[IDENTITY]
    return None


def _recreate_lake_table(context: LakeContext, plan: RepairPlan) -> None:
    topics = _find_topics(context)
    plan.approve(
        [f"{context.table.table}, which lists the topics, is missing"],
        f"list {', '.join(topics)} again",
        ["the run reports and the lake's defaults are lost, so every topic is paused until you have set the defaults"],
    )
    # The pauses come first, because runs start again as soon as the table exists.
    for name in topics:
        # No run gets as far as cleaning a topic whose log is damaged too.
        with contextlib.suppress(Damaged, TopicNotFound):
            pausing.pause_topic(context.open_topic(name), DEFAULTS_LOST)
    listed = {TOPIC_PROPERTY_PREFIX + name: identity for name, identity in topics.items()}
    # What an undo needs is lost, so the next maintenance of their topics deletes these.
    listed |= {SIDE_PROPERTY_PREFIX + name: identity for name, identity in _find_topics(context, sides=True).items()}
    tables.create(
        frames.create_local_frame(context.spark, RUNS_SCHEMA, []),
        context.table.table,
        properties={FORMAT: str(FORMAT_VERSION), **listed},
    )
    plan.done.append(f"listed and paused {format_count(len(topics), 'topic')}: {', '.join(topics)}")


def _recreate_log(context: LakeContext, plan: RepairPlan) -> None:
    spark = context.spark
    name = plan.topic
    latest = TableRef.of(context.root, name, "silver")
    if context.get_registered_uuid(name) is None:
        raise context.build_not_found_error(name)
    if "silver" in damage.find_damage(spark, context.root, name) or spark_only.find_problem(spark, latest):
        raise damage.build_both_lost_error(name)
    merged = read_stored_progress(spark, latest)
    reported = topic_definition.read_reported(spark, context.root, name, merged.uuid)
    properties = reported or {FORMAT: str(FORMAT_VERSION), **topic_definition.describe_rule(merged.rule)}
    properties |= topic_definition.derive_properties(spark, latest, merged)
    topic = _LostTopic(context.user_session, context.root, name, context.clock, context.table.defaults, properties)
    shortfall = Shortfall(f"the log {topic.bronze} is missing", None, read_progress(topic.log, from_rows=True))
    lost = "the column comments and the choices of an init() in Python"
    if not reported:
        lost += " and all settings but the ordering rule"
    losses = [*log.describe_losses(shortfall, has_latest=True), f"{lost} are lost, and must be applied again"]
    plan.approve([shortfall.problem], "create it again from the latest table", losses)
    files.drop_if_empty(spark, topic.bronze)
    log.write_log(topic, plan, shortfall, properties, rebuild=not reported)
    created = context.open_topic(name).log
    views.create(created)
    derived_views.create(created)


def _register(context: LakeContext, plan: RepairPlan) -> None:
    """List a topic that is newer than the lake's table. One that is being created or deleted is left alone."""
    topic = context.open_topic(plan.topic)
    if context.get_registered_uuid(plan.topic) == topic.uuid or topic.log.owner is not None:
        return
    try:
        if read_progress(topic.log).empty or read_log_end(topic.log).intent is not None:
            return
    except (Damaged, NotFound):
        return
    plan.approve(
        [f"{context.table.table} does not list the topic, and may be an older copy"],
        "list it again",
        ["later changes of the lake's defaults are lost, so the topic is paused until you have checked them"],
    )
    pausing.pause_topic(topic, DEFAULTS_LOST)
    context.table.register_topic(topic.name, topic.uuid)
    plan.done.append("the topic was listed again")
