"""Add what only the sources can tell to the changes of ``apply``: if a run would fail, and which rows are stale."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.operations.topics.declarations import describe_planned_log
from lakelog.errors import LakelogError, TopicNotFound
from lakelog.model.declarations import BACKFILL, CREATE, INVALID, NONE, TopicChange
from lakelog.model.hints import backfill_hint
from lakelog.model.text import hints_for_topic
from lakelog.project.differences import require_upstream
from lakelog.project.settings import Settings
from lakelog.publishing import target
from lakelog.quality import suite_loader
from lakelog.quality.suites import STAGES
from lakelog.sources import loaded_with, rehearsal
from lakelog.sources.checkouts import keep_identities
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.protocol import Source
from lakelog.storage import own_session, table_properties

if TYPE_CHECKING:
    from lakelog.api.binding.lake_context import LakeContext


def note_stale_rows(lake: LakeContext, settings: Settings, change: TopicChange) -> TopicChange:
    """Add the mappings and transforms that have changed since a topic's rows were loaded."""
    if change.action in (CREATE, INVALID) or not settings.sources.get(change.topic):
        return change
    context = lake.open_registered(change.topic)
    sources = keep_identities(context, settings.sources[change.topic])
    stale = [item.describe() for item in loaded_with.list_changes(context, sources)]
    if not stale:
        return change
    advice = f"Rows that are already loaded stay as they are. Only {backfill_hint(change.topic)} changes them."
    warnings = change.warnings if change.backfill else [*change.warnings, advice]
    return replace(change, backfill=[*change.backfill, *stale], warnings=warnings)


def complete_plan(lake: LakeContext, settings: Settings, changes: Sequence[TopicChange]) -> list[TopicChange]:
    """Try the sources of each topic against its new definition. Writes nothing."""
    changing = {change.topic for change in changes if change.action != NONE}
    planned = []
    for change in changes:
        if change.topic in settings.topics and change.action != INVALID:
            with hints_for_topic(change.topic), own_session.run_operation(lake.spark):
                change = _try_sources(lake, settings, note_stale_rows(lake, settings, change), changing)
        if change.backfill:
            change = replace(change, action=BACKFILL)
        planned.append(change)
    return planned


def _try_sources(lake: LakeContext, settings: Settings, change: TopicChange, changing: set[str]) -> TopicChange:
    name = change.topic
    errors = list(change.errors)
    warnings = list(change.warnings)
    try:
        if name in settings.foreign:
            raise settings.foreign[name]
        require_upstream(settings, name, lambda upstream: lake.open_registered(upstream))
    except LakelogError as error:
        return replace(change, errors=[*errors, str(error)])
    # A backfill starts from nothing, like a new topic.
    topic = None if change.action in (CREATE, BACKFILL) else lake.open_registered(name)
    log = describe_planned_log(lake, name, settings.topics[name], change.action)
    sources = settings.sources[name] if topic is None else keep_identities(topic, settings.sources[name])
    try:
        for stage in STAGES:
            suite_loader.load_gate_suite(log, stage)
    except LakelogError as error:
        errors.append(str(error))
    for source in sources:
        try:
            rehearsal.check_code(lake.spark, source)
            if topic is not None:
                loaded_with.require_current(topic, source)
            if pending := [item for item in _list_read(settings, name, source) if _awaits(lake, item, changing)]:
                warnings.append(f"{source} was not tried, because {', '.join(pending)} has yet to be applied or run.")
                continue
            # The first check of a Kafka source records its offsets.
            if topic is not None and not isinstance(source, KafkaSource):
                source.check(topic)
            if not rehearsal.check_input(log, source) and (source.mapping.expressions or source.transform):
                warnings.append(f"{source} has no rows to try, so the columns that it reads were not checked.")
        except LakelogError as error:
            errors.append(str(error) if str(source) in str(error) else f"{source}: {error}")
    return replace(change, errors=errors, warnings=warnings)


def _list_read(settings: Settings, name: str, source: Source) -> list[str]:
    """List the other topics whose tables a source or its transform reads."""
    names = list(settings.after.get(name, ())) if source.transform else []
    if (table := source.delta_table) is not None:
        names += [item for item in settings.topics if target.is_same(table, settings.locate_published(item))]
    return names


def _awaits(lake: LakeContext, name: str, changing: set[str]) -> bool:
    """Return whether a topic's published table does not yet look as it will."""
    if name in changing:
        return True
    try:
        table = target.locate(lake.open_registered(name).log)
    except TopicNotFound:
        return True
    return table is not None and table_properties.read(lake.spark, table) is None
