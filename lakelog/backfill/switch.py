"""Give a live topic's name to the topic beside it. The tables move whole, so both keep their versions and snapshots.

1. Store the plan in the lake's table.
2. Commit an intent to the live log, provided that it still ends where the handover read it. This decides the switch:
   until then the live topic is as it was, and from then on no write reaches it.
3. Move the live tables aside, and the others into their place.
4. Register both topics under their new names, in one commit.
5. Publish, and remove the plan.

Each step from the third on can be repeated.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.publishing import publish_topic
from lakelog.api.operations.topics import side_topics
from lakelog.api.operations.topics.side_topics import BackfillState, Switch
from lakelog.errors import LakelogError, extend_message
from lakelog.latest import derived_views, views
from lakelog.log import state as log_state
from lakelog.maintenance import maintain
from lakelog.maintenance.delete import read_topic_uuid
from lakelog.metadata import snapshot_registry
from lakelog.metadata.tail import LogEnd, scan_log_end
from lakelog.model.hints import spell_command
from lakelog.model.log_state import SWITCH, Intent
from lakelog.model.names import TableRef
from lakelog.model.results import Published
from lakelog.model.retry import retry_on_conflict
from lakelog.model.side_topics import EARLIER_SUFFIX, STAGED_SUFFIX
from lakelog.model.targets import TARGETS
from lakelog.model.topic_properties import ACCEPTED_ROOTS, BELONGS_TO, PAUSED
from lakelog.publishing import ownership, target
from lakelog.publishing.attempt import Previewed
from lakelog.sources import loaded_with
from lakelog.storage import commit_cache, moving, table_properties

# The properties that belong to the topic's name, and so stay with it in both directions.
NAME_PROPERTIES = (
    PAUSED,
    ACCEPTED_ROOTS,
    *(name for kind in TARGETS for name in (kind.owned, kind.publisher, kind.former_tables)),
)


def begin(lake: LakeContext, name: str, plan: Switch, live: TopicContext | None, end: LogEnd | None) -> bool:
    """Store the plan and stop the live topic's writers. Return False, with nothing changed, if its log has moved."""
    before = side_topics.read_state(lake.table, name)
    side_topics.store_state(lake.table, name, replace(before, switch=plan))
    if live is None or end is None:
        return True
    intent = Intent(SWITCH, plan.id)
    states = {index: tail.state.next(intent.id, intent=intent) for index, tail in end.tails.items()}
    if log_state.change_state(live.log, end, states, "intent", now=lake.clock(), of_state=False) is not None:
        return True
    side_topics.store_state(lake.table, name, before)
    return False


def find_decided(lake: LakeContext, name: str) -> Switch | None:
    """Return the plan of an interrupted switch that has to be completed. One that was never decided is removed."""
    state = side_topics.read_state(lake.table, name)
    plan = state.switch
    if plan is None or plan.outgoing is None or read_topic_uuid(lake.spark, lake.root, name) != plan.outgoing:
        return plan
    parked = read_topic_uuid(lake.spark, lake.root, _name_sides(name, plan)[1])
    if parked == plan.outgoing:
        # An object store has the log twice while it is moved.
        return plan
    intent = scan_log_end(open_context(lake, name).log).intent
    if intent is not None and intent.id == plan.id:
        return plan
    side_topics.store_state(lake.table, name, replace(state, switch=None))
    return None


def finish(lake: LakeContext, name: str, plan: Switch, previewed: Previewed | None = None) -> Published | None:
    """Take the remaining steps of a decided switch, and return the publish."""
    source, parking = _name_sides(name, plan)
    if lake.get_registered_uuid(name) != plan.incoming:
        _exchange_tables(lake, name, plan)
        topics = {name: plan.incoming}
        if plan.outgoing is not None:
            outgoing = open_context(lake, parking)
            _hand_over_name(outgoing, open_context(lake, name), is_undo=plan.is_undo)
            change_properties(outgoing, {BELONGS_TO: name})
            topics[parking] = plan.outgoing
        side_topics.store_state(lake.table, name, BackfillState(earlier=plan.earlier, switch=plan), topics)
    live = open_context(lake, name)
    views.create(live.log)
    derived_views.create(live.log)
    try:
        published = (
            publish_topic(live, version=plan.version, previewed=previewed) if target.is_published(live.log) else None
        )
    except LakelogError as error:
        _clean_up(lake, name, plan)
        advice = "The topic has been switched, and the next run tries to publish it again."
        if plan.earlier is not None:
            advice += f" To go back, run `{spell_command('backfill', name, undo=True)}`."
        extend_message(error, after=advice)
        raise
    _clean_up(lake, name, plan)
    return published


def open_context(lake: LakeContext, name: str) -> TopicContext:
    """Open a topic, registered or not."""
    return TopicContext(lake.user_session, lake.root, name, lake.clock, lake.table.defaults)


def _name_sides(name: str, plan: Switch) -> tuple[str, str]:
    """Return the name that the incoming topic has, and the name that the outgoing one gets."""
    if plan.is_undo:
        return name + EARLIER_SUFFIX, name + STAGED_SUFFIX
    return name + STAGED_SUFFIX, name + EARLIER_SUFFIX


def _exchange_tables(lake: LakeContext, name: str, plan: Switch) -> None:
    source, parking = _name_sides(name, plan)
    if plan.outgoing is not None:
        # The topic that was there is registered until it is gone, and the outgoing one only after both moves.
        if lake.get_registered_uuid(parking) is not None:
            side_topics.drop_side_topic(lake.table, parking)
        _move_topic(lake, name, parking, owner=plan.outgoing, move_id=plan.id)
    _move_topic(lake, source, name, owner=plan.incoming, move_id=plan.id)
    commit_cache.end_trust()
    side_topics.rename_verdicts(lake.table, source, name)


def _move_topic(lake: LakeContext, old: str, new: str, *, owner: str, move_id: str) -> None:
    """Move a topic's tables, and tell the registry where its snapshots are.

    The log is the first to leave the live name and the last to arrive there, so nobody opens half a topic.
    """
    spark = lake.spark
    roles = [*maintain.list_copies(spark, lake.root, old, owner), "quarantine", "silver", "bronze"]
    if new.startswith(f"{old}__"):
        roles.reverse()
    for role in roles:
        source = TableRef.of(lake.root, old, role)
        moving.move_table(spark, source, TableRef.of(lake.root, new, role), owner=owner, move_id=move_id)
    entries = [entry for entry in snapshot_registry.read_entries(spark, lake.root, owner) if entry.topic != new]
    if not moving.keeps_history(spark, TableRef.of(lake.root, new, "silver")):
        snapshot_registry.remove(spark, lake.root, [entry for entry in entries if entry.copy is None])
    renamed = [replace(entry, topic=new) for entry in entries]
    snapshot_registry.update(spark, lake.root, *renamed, when="true", columns=("topic",))


def _hand_over_name(outgoing: TopicContext, incoming: TopicContext, *, is_undo: bool) -> None:
    """Give the incoming topic the pause and the published tables, and tell it which mappings it replaces."""
    wanted: dict[str, str | None] = {name: outgoing.properties.get(name) for name in NAME_PROPERTIES}
    wanted |= ownership.build_succession(outgoing.log, {})
    wanted |= loaded_with.record_replaced(outgoing.properties, incoming.properties, is_undo=is_undo)
    change_properties(incoming, wanted)


def change_properties(topic: TopicContext, wanted: Mapping[str, str | None]) -> None:
    """Set those properties of a log that differ, and unset those given as None."""
    changes = {name: text for name, text in wanted.items() if text != topic.properties.get(name)}
    if changes:
        retry_on_conflict(topic.name, lambda: table_properties.change(topic.spark, topic.bronze, changes))
        topic.refresh()


def _clean_up(lake: LakeContext, name: str, plan: Switch) -> None:
    source, parking = _name_sides(name, plan)
    side_topics.drop_side_topic(lake.table, source)
    if plan.is_undo:
        side_topics.drop_side_topic(lake.table, parking)
    elif plan.outgoing is not None:
        release(open_context(lake, parking))
    side_topics.store_state(lake.table, name, BackfillState(earlier=plan.earlier))


def release(earlier: TopicContext) -> None:
    """Close the intent of a topic that was moved aside, so that an erasure or an undo can write to it."""
    end = scan_log_end(earlier.log)
    if end.intent is not None and end.intent.operation == SWITCH:
        log_state.complete_intent(earlier.log, end.intent, now=earlier.clock())
