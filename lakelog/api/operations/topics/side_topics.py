"""What a lake remembers of a topic's backfills, and the end of the topics that they keep beside it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_table import (
    BACKFILL_PROPERTY_PREFIX,
    SIDE_PROPERTY_PREFIX,
    TOPIC_PROPERTY_PREFIX,
    LakeTable,
)
from lakelog.errors import NOTHING_WRITTEN, Damaged, InvalidRequest
from lakelog.maintenance import delete
from lakelog.metadata import snapshot_registry, verdicts
from lakelog.model.hints import spell_command
from lakelog.model.names import TableRef, quote_literal
from lakelog.model.retry import retry_on_conflict
from lakelog.model.side_topics import EARLIER_SUFFIX, STAGED_SUFFIX, find_owner, list_side_names, remove_side_suffix
from lakelog.storage import table_properties, tables
from lakelog.storage.statement import lock_for_commit


@dataclass(frozen=True)
class Staged:
    """The topic that a backfill is building.

    Attributes:
        basis: A digest of all that it was built from. If that changes, it is built again.
        started_ms: When it was created.
    """

    basis: str
    started_ms: int


@dataclass(frozen=True)
class Earlier:
    """The topic that the last backfill has replaced.

    Attributes:
        switched_ms: The time of the switch.
        ends: Its log end at the switch, by partition.
        live_ends: The log end of its successor at the switch.
        definition: A digest of the section that the successor was built from.
        has_same_keys: A key of the successor means the same row in it, so an erasure can find that row.
        settings: The successor's settings at the switch, or when an undo last passed their changes on.
    """

    switched_ms: int
    ends: list[int]
    live_ends: list[int]
    definition: str
    has_same_keys: bool
    settings: dict[str, str]


@dataclass(frozen=True)
class Switch:
    """The plan of a switch. It takes effect once the outgoing log has the intent with this id.

    Attributes:
        outgoing: The id of the live topic, or None if there is none.
        incoming: The id of the topic that takes its name.
        version: The version of the incoming latest table that has passed the audit, if there was one.
        earlier: What to remember for an undo. None if this is the undo, or if there is no live topic.
    """

    id: str
    outgoing: str | None
    incoming: str
    is_undo: bool
    version: int | None
    earlier: Earlier | None


@dataclass(frozen=True)
class BackfillState:
    """The property of the lake's table for one topic."""

    staged: Staged | None = None
    earlier: Earlier | None = None
    switch: Switch | None = None


def read_state(table: LakeTable, topic: str) -> BackfillState:
    """Return what the lake remembers of a topic's backfills. Starts no Spark job."""
    stored = json.loads((table.properties() or {}).get(BACKFILL_PROPERTY_PREFIX + topic, "{}"))
    state = BackfillState()
    if staged := stored.get("staged"):
        state = replace(state, staged=Staged(**staged))
    if earlier := stored.get("earlier"):
        state = replace(state, earlier=Earlier(**earlier))
    if switch := stored.get("switch"):
        planned = switch["earlier"] and Earlier(**switch["earlier"])
        state = replace(state, switch=Switch(**{**switch, "earlier": planned}))
    return state


def store_state(table: LakeTable, topic: str, state: BackfillState, topics: dict[str, str] | None = None) -> None:
    """Store the state, and in the same commit register the topic or its side topics under the ids in ``topics``."""
    changes: dict[str, str | None] = {}
    for name, uuid in (topics or {}).items():
        prefix = TOPIC_PROPERTY_PREFIX if name == topic else SIDE_PROPERTY_PREFIX
        changes[prefix + name] = uuid
    changes[BACKFILL_PROPERTY_PREFIX + topic] = None if state == BackfillState() else json.dumps(asdict(state))
    _change_lake(table, changes)


def _change_lake(table: LakeTable, changes: Mapping[str, str | None]) -> None:
    retry_on_conflict(table.root, lambda: table_properties.change(table.spark, table.table, changes))


def require_free_names(table: LakeTable, topic: str) -> None:
    """Raise `InvalidRequest` if another topic has the name of one of a topic's side topics. Starts no Spark job."""
    for name in list_side_names(topic):
        if _is_users_topic(table, name):
            copy = spell_command("topic copy", name, "NEW")
            raise InvalidRequest(
                f"A backfill of {topic} needs the name {name}, which another topic has.",
                effect=NOTHING_WRITTEN,
                fix=f"Copy that topic to another name with `{copy}`, and then delete it.",
                name="TOPIC_ALREADY_EXISTS",
            )


def _is_users_topic(table: LakeTable, name: str) -> bool:
    """Return whether a topic with the name of a side topic is there, and is none. The lake's list may be outdated."""
    listed = table.require_lake()
    if TOPIC_PROPERTY_PREFIX + name in listed:
        return True
    if SIDE_PROPERTY_PREFIX + name in listed or read_state(table, remove_side_suffix(name)).switch is not None:
        return False
    try:
        stored = table_properties.read(table.spark, TableRef.of(table.root, name, "bronze")) or {}
    except Damaged:
        # Its deletion was interrupted.
        return False
    return table_properties.IDENTITY in stored and find_owner(name, stored) is None


def drop_side_topic(table: LakeTable, name: str) -> None:
    """Delete a side topic with its snapshots and verdicts, or what an interruption has left of it."""
    spark = table.spark
    registered = table.require_lake().get(SIDE_PROPERTY_PREFIX + name)
    if registered is None and (_is_users_topic(table, name) or not delete.list_tables(spark, table.root, name)):
        return
    stored = delete.read_topic_uuid(spark, table.root, name)
    delete.drop(spark, table.root, name, stored)
    entries = [entry for entry in snapshot_registry.read_entries(spark, table.root) if entry.topic == name]
    snapshot_registry.remove(spark, table.root, entries)
    rename_verdicts(table, name, None)
    if registered is not None:
        _change_lake(table, {SIDE_PROPERTY_PREFIX + name: None})


def rename_verdicts(table: LakeTable, name: str, new_name: str | None) -> None:
    """Give a side topic's verdicts to another topic, or delete them. They quote keys, which an erasure must find."""
    ref = verdicts.locate_table(table.root)
    if table_properties.read(table.spark, ref) is None:
        return
    statement = f"DELETE FROM {ref.sql()}"  # noqa: S608
    if new_name is not None:
        statement = f"UPDATE {ref.sql()} SET topic = {quote_literal(new_name)}"  # noqa: S608

    def run() -> None:
        with lock_for_commit(table.spark, ref), tables.translate_errors(ref):
            table.spark.sql(f"{statement} WHERE topic = {quote_literal(name)}").collect()

    retry_on_conflict(ref, run)


def discard(table: LakeTable, topic: str, *, staged: bool = False, earlier: bool = False) -> None:
    """Forget and delete a topic's staged or earlier topic. A kill leaves tables that the next call deletes."""
    state = read_state(table, topic)
    remaining = replace(state, staged=None if staged else state.staged, earlier=None if earlier else state.earlier)
    if remaining != state:
        store_state(table, topic, remaining)
    if staged:
        drop_side_topic(table, topic + STAGED_SUFFIX)
    if earlier:
        drop_side_topic(table, topic + EARLIER_SUFFIX)


def discard_all(table: LakeTable, topic: str) -> None:
    """Delete all that backfills have left of a topic that is being deleted."""
    if has_side_topics(table, topic):
        discard(table, topic, staged=True, earlier=True)
        store_state(table, topic, BackfillState())


def discard_by_name(table: LakeTable, name: str) -> bool:
    """Delete a side topic at the user's request, which ends its backfill or undo. Return False for any other topic."""
    if SIDE_PROPERTY_PREFIX + name not in table.require_lake():
        return False
    owner = remove_side_suffix(name)
    table.require_no_switch(owner)
    discard(table, owner, staged=name.endswith(STAGED_SUFFIX), earlier=name.endswith(EARLIER_SUFFIX))
    return True


def has_side_topics(table: LakeTable, topic: str) -> bool:
    """Return whether a backfill has left anything beside a topic. Starts no Spark job."""
    names = [BACKFILL_PROPERTY_PREFIX + topic]
    names += [SIDE_PROPERTY_PREFIX + name for name in list_side_names(topic)]
    return not (table.properties() or {}).keys().isdisjoint(names)


def open_earlier(live: TopicContext) -> TopicContext:
    """Open the topic that the last backfill has replaced."""
    return TopicContext(live.user_session, live.root, live.name + EARLIER_SUFFIX, live.clock, live.lake_defaults)


def find_expiry(live: TopicContext, since_ms: int) -> int | None:
    """Return when a side topic from this time expires, or None if the topic keeps its snapshots forever."""
    retention = live.config.number("snapshot.retention.ms")
    return None if retention < 0 else since_ms + retention


def expire(live: TopicContext) -> TopicContext | None:
    """Delete the side topics that are older than ``snapshot.retention.ms``. Return the earlier one if it stays."""
    table = LakeTable(live.user_session, live.root)
    state = read_state(table, live.name)
    if state.switch is not None or not has_side_topics(table, live.name):
        return None

    def is_over(since_ms: int) -> bool:
        expiry = find_expiry(live, since_ms)
        return expiry is not None and expiry <= live.clock()

    drops_staged = state.staged is None or is_over(state.staged.started_ms)
    drops_earlier = state.earlier is None or is_over(state.earlier.switched_ms)
    discard(table, live.name, staged=drops_staged, earlier=drops_earlier)
    return None if drops_earlier else open_earlier(live)
