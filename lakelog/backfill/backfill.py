"""The steps of a backfill and of its undo. Both prepare a topic beside the live one, and then switch to it."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics import inheritance, side_topics
from lakelog.api.operations.topics.declarations import apply_declarations
from lakelog.backfill import old_replacements, switch
from lakelog.backfill.exclusion import exclude_other_backfills
from lakelog.backfill.rebuild import Rebuild
from lakelog.backfill.staging import find_orphans
from lakelog.backfill.successor import BackfillOptions, Successor
from lakelog.backfill.undo import Undo
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.names import check_topic_name
from lakelog.model.records import as_datetime
from lakelog.model.results.backfills import Backfilled
from lakelog.model.retry import Attempts
from lakelog.model.text import hints_for_topic
from lakelog.publishing.attempt import Previewed
from lakelog.storage import moving, own_session, table_properties

if TYPE_CHECKING:
    from lakelog.project.settings import Settings


def backfill_topic(
    base: LakeContext,
    settings: Settings,
    name: str,
    options: BackfillOptions,
    *,
    before_switch: Callable[[Backfilled], None] = lambda preview: None,
    properties: Mapping[str, str] | None = None,
) -> Backfilled:
    """Build a topic again from its section of the configuration, or bring back the one before. See `Lake.backfill`.

    Args:
        before_switch: Gets the differences, once. It raises an error to leave the live topic in place.
        properties: Further properties of the new topic's log.
    """
    lake = LakeContext(base.spark, base.root, base.clock)
    check_topic_name(name)
    sources = settings.sources.get(name, ())
    if name not in settings.topics or not sources:
        raise InvalidRequest(
            settings.lookup(name).missing or f"{name} has no sources.",
            effect=NOTHING_WRITTEN,
            fix="A backfill loads the sources in the topic's section again.",
        )
    if not lake.is_lake() and not options.dry_run and find_orphans(lake, name):
        lake.table.create()
    if name in settings.foreign:
        raise settings.foreign[name]
    table_properties.require_writable(lake.root, lake.table.require_lake())
    with hints_for_topic(name), own_session.run_operation(lake.spark), exclude_other_backfills(lake, name) as renew:
        if resumed := _resume_switch(lake, name, options):
            return resumed
        side_topics.require_free_names(lake.table, name)
        if not options.dry_run and inheritance.find_interrupted(lake, name) is not None:
            # Its creation takes over what a deleted topic of this name has left, such as its erased keys.
            apply_declarations(base, settings.select_topics(name), dry_run=False)
        course = Undo if options.undo else Rebuild
        return _prepare_and_switch(
            lake,
            lambda: course(lake, name, settings.topics[name], sources, options, properties or {}),
            before_switch,
            renew,
        )


def complete_switch(base: LakeContext, name: str) -> None:
    """Complete a topic's interrupted switch, if it has one, so that the topic can be opened again."""
    lake = LakeContext(base.spark, base.root, base.clock)
    if lake.is_lake() and side_topics.read_state(lake.table, name).switch is not None:
        with hints_for_topic(name), own_session.run_operation(lake.spark), exclude_other_backfills(lake, name):
            _resume_switch(lake, name, BackfillOptions())


def _resume_switch(lake: LakeContext, name: str, options: BackfillOptions) -> Backfilled | None:
    """Complete an interrupted switch. Return its result if the call asks for the same, and otherwise None."""
    if options.dry_run:
        lake.table.require_no_switch(name)
    plan = switch.find_decided(lake, name)
    if plan is None:
        return None
    result = _finish(lake, plan, Backfilled(name, is_undo=plan.is_undo))
    return result if plan.is_undo == options.undo else None


def _prepare_and_switch(
    lake: LakeContext,
    start: Callable[[], Successor],
    before_switch: Callable[[Backfilled], None],
    renew: Callable[[], object],
) -> Backfilled:
    """Prepare the successor until no write has reached the live topic meanwhile, and switch."""
    successor = start()
    name = successor.name
    if successor.live is not None:
        moving.require_movable(lake.spark, successor.live.bronze)
    old_replacements.require_requeued(successor)
    attempts = Attempts(
        name,
        "could not switch, because other writers kept changing the topic",
        "Stop them for a moment, and repeat the backfill, which continues.",
        effect="The live topic is unchanged.",
    )
    while attempts.start_next():
        if attempts.is_retry:
            successor = start()
            successor.is_retry = True
        preview = successor.prepare()
        if preview.dry_run or preview.repeated:
            return preview
        if not attempts.is_retry:
            before_switch(preview)
        renew()
        side_topics.require_free_names(lake.table, name)
        plan = successor.plan_switch(uuid.uuid4().hex)
        if switch.begin(lake, name, plan, successor.live, successor.end):
            return _finish(lake, plan, preview, successor.previewed)


def _finish(
    lake: LakeContext, plan: side_topics.Switch, result: Backfilled, previewed: Previewed | None = None
) -> Backfilled:
    result = replace(result, published=switch.finish(lake, result.topic, plan, previewed))
    live = switch.open_context(lake, result.topic)
    old_replacements.settle_erasures(live)
    if plan.earlier is None:
        return result
    expiry = side_topics.find_expiry(live, plan.earlier.switched_ms)
    return replace(result, undo_until=None if expiry is None else as_datetime(expiry))
