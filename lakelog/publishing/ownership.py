"""Decide whether a topic may write to a table.

The last publish in the table's history names its topic. Delta expires that history, so the topic also records the id of
its table and its `Publisher`, in properties of its log.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from lakelog.errors import Refused
from lakelog.model.hints import cli_hint, command_hint
from lakelog.model.names import TableRef
from lakelog.model.retry import retry_on_conflict
from lakelog.model.targets import CURRENT, TARGETS
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import (
    FORMER_COLUMNS,
    PREDECESSORS,
    RENAMED_COLUMNS,
)
from lakelog.publishing import columns, copies
from lakelog.publishing.copies import OtherLake
from lakelog.publishing.state import Cursor, TableState, describe_commit, read_state
from lakelog.publishing.target import is_same, locate, resolve
from lakelog.storage import table_properties, tables
from lakelog.storage.deltars.table import Table
from lakelog.storage.home import Relation
from lakelog.storage.reader import read_properties_without_spark
from lakelog.storage.statement import small_statement
from lakelog.storage.table_properties import ORIGINAL

NOT_MANAGED = "TABLE_NOT_MANAGED"
TABLE_CHANGED = "PUBLISHED_TABLE_CHANGED"


class Predecessor(NamedTuple):
    """A topic whose table another one takes over.

    Attributes:
        uuid: Its id.
        columns: Its columns, which may be dropped or get any other type.
        renames: The names that they have in the other topic.
    """

    uuid: str
    columns: Sequence[str]
    renames: Mapping[str, str]

    @classmethod
    def of(cls, log: TopicLog, renames: Mapping[str, str] | None = None) -> Predecessor:
        """Describe a topic."""
        return cls(log.uuid, columns.build_schema(columns.select_types(log)).names, renames or {})


class Publisher(NamedTuple):
    """What a publish needs to know about the one before it, even if that has left the table's history.

    Attributes:
        uuid: The topic that published.
        time_columns: The values that ``publish.time.column`` has had, ending with the last.
        origin: As in `Cursor`.
        period_columns: As in `Cursor`.
    """

    uuid: str
    time_columns: Sequence[str]
    origin: dict[str, str] | None = None
    period_columns: Sequence[str] = ()


def _read_properties(log: TopicLog) -> dict[str, str]:
    stored = table_properties.read(log.spark, log.table) if log.spark else read_properties_without_spark(log.table)
    return stored or {}


def read_publisher(log: TopicLog, table: TableRef) -> Publisher | None:
    """Return what `record` stored about a table, or None if it is not the recorded one."""
    stored = _read_properties(log)
    if log.target.owned not in stored:
        return None
    if stored[log.target.owned] != (tables.read_table_id(log.spark, table) if log.spark else Table(table).id):
        return None
    return _parse_publisher(log, stored)


def _parse_publisher(log: TopicLog, stored: Mapping[str, str]) -> Publisher | None:
    return Publisher(**log.target.publisher.read(stored)) if log.target.publisher in stored else None


def list_time_columns(log: TopicLog, table_id: str) -> Sequence[str]:
    """Return the columns of a table that are recorded as having held the time of a publish."""
    stored = _read_properties(log)
    publisher = _parse_publisher(log, stored) if stored.get(log.target.owned) == table_id else None
    return () if publisher is None else publisher.time_columns


def find_time_column(log: TopicLog, table: TableRef, state: TableState) -> str | None:
    """Return the time column of the last publish, which is blank if it had none. Return None without a publish."""
    if state.cursor is not None:
        return state.cursor.time_column
    publisher = read_publisher(log, table) if state.is_expired else None
    return None if publisher is None else publisher.time_columns[-1]


def is_owned(log: TopicLog, table: TableRef, state: TableState) -> bool:
    """Return whether this topic was the last to publish to a table, or has replaced the one that was."""
    if state.cursor is not None:
        is_same_topic = state.cursor.uuid == log.uuid or find_predecessor(log, state) is not None
        return is_same_topic and state.cursor.target == log.target
    if state.never_published:
        # The id is recorded before the first publish, so an interrupted adoption leaves it too.
        return False
    return read_publisher(log, table) is not None


def find_predecessor(log: TopicLog, state: TableState | None) -> Predecessor | None:
    """Return the table's last publisher, if this topic has replaced it."""
    if state is None or state.never_published or (state.cursor and state.cursor.uuid == log.uuid):
        return None
    stored = _read_properties(log)
    last = state.cursor or _parse_publisher(log, stored)
    if last is None or last.uuid not in PREDECESSORS.read(stored):
        return None
    former = FORMER_COLUMNS.read(stored) or Predecessor.of(log).columns
    return Predecessor(last.uuid, former, RENAMED_COLUMNS.read(stored))


def add_period_columns(
    log: TopicLog, table: TableRef, state: TableState, predecessor: Predecessor | None
) -> Predecessor | None:
    """Let the columns that the last publish added to a history table get other names and types, as settings change."""
    if log.target == CURRENT:
        return predecessor
    last = state.cursor or (read_publisher(log, table) if state.is_expired else None)
    if last is None or not last.period_columns:
        return predecessor
    known = predecessor or Predecessor(last.uuid, [], {})
    renames = dict(zip(last.period_columns, columns.list_period_columns(log), strict=True))
    return Predecessor(known.uuid, [*known.columns, *last.period_columns], {**known.renames, **renames})


def build_succession(log: TopicLog, renamed: Mapping[str, str]) -> dict[str, str]:
    """Return the derived properties with which a topic that replaces this one takes over its table."""
    stored = table_properties.read(log.spark, log.table) or {}
    # An earlier replacement may not have published yet.
    former = {*Predecessor.of(log).columns, *FORMER_COLUMNS.read(stored)}
    earlier = {old: renamed.get(new, new) for old, new in RENAMED_COLUMNS.read(stored).items()}
    return {
        PREDECESSORS: " ".join([log.uuid, *PREDECESSORS.read(stored)]),
        FORMER_COLUMNS: json.dumps(sorted(former)),
        RENAMED_COLUMNS: json.dumps({**earlier, **renamed}),
    }


def is_original(log: TopicLog, state: TableState) -> bool:
    """Return whether this topic is an import of the table's last publisher, which may still exist somewhere.

    An export has no earlier records, so an import never takes over a history table.
    """
    if log.target != CURRENT:
        return False
    original = (table_properties.read(log.spark, log.table) or {}).get(ORIGINAL)
    return state.cursor is not None and state.cursor.uuid == original


def find_owned(log: TopicLog) -> TableRef | None:
    """Return the topic's published table if it exists and is this topic's to change, otherwise None."""
    table = locate(log)
    state = None if table is None else read_state(log, table)
    if table is None or state is None or not is_owned(log, table, state):
        return None
    return None if find_other_lake(log, table, state) else table


def list_owned(log: TopicLog) -> list[tuple[TopicLog, TableRef]]:
    """List the tables of `find_owned` for all targets. Each comes with the topic aimed at it."""
    return [(aimed, table) for aimed in map(log.aim_at, TARGETS) if (table := find_owned(aimed))]


def list_former_tables(log: TopicLog) -> list[TableRef]:
    """Return the tables that the target's setting no longer names, and that no other topic has taken over."""
    stored = _read_properties(log)
    if log.target.owned not in stored:
        return []
    former: list[TableRef] = []
    # The table beside the topic is never recorded.
    for setting in ("true", *_list_recorded_tables(log, stored)):
        table = resolve(log.spark, log.root, log.name, setting, log.target)
        if table is None or any(is_same(table, other) for other in (locate(log), *former)):
            continue
        state = read_state(log, table)
        if state is None or state.never_published:
            continue
        origin = state.cursor.origin if state.cursor else None
        is_ours = state.cursor is None or is_owned(log, table, state)
        if is_ours and (origin is None or origin["root"] == log.root):
            former.append(table)
    return former


def _list_recorded_tables(log: TopicLog, stored: Mapping[str, str]) -> list[str]:
    last = _parse_publisher(log, stored)
    newest = [last.origin["table"]] if last and last.origin else []
    return sorted({*log.target.former_tables.read(stored), *newest})


def find_other_lake(log: TopicLog, table: TableRef, state: TableState | None) -> OtherLake | None:
    """Return the lake at another root that a table belongs to. After a move, only a missing table counts as that."""
    last = state.cursor if state and state.cursor else _parse_publisher(log, _read_properties(log))
    if last is None or last.origin is None or (state is None and last.origin["table"] != str(table)):
        return None
    other = copies.compare_origin(log, table, last.origin)
    return other if other and (other.relation.may_be_copy or state is None) else None


def require_own_lake(log: TopicLog, table: TableRef, state: TableState | None, *, overwrite: bool) -> None:
    """Raise `Refused` in a copy of the lake that publishes to a table. ``overwrite`` settles a doubtful case."""
    other = find_other_lake(log, table, state)
    if other is None or (state is not None and not is_owned(log, table, state)):
        return
    if overwrite and other.relation is not Relation.COPIED:
        copies.accept(log, other)
        return
    if other.relation is Relation.COPIED:
        takeover = f"If this lake replaces that one, first rename or remove {other.root}."
    else:
        takeover = f"If no other lake is in use, keep that table with {format_overwrite_hint(log.name)}."
    raise Refused(
        f"{log.name}: {table} was published from {other.root}, but this lake is at {log.root}, so it was copied or"
        " moved.",
        effect="Nothing was published.",
        fix=f"Set {log.target.setting} to a table of its own, which {cli_hint('apply')} does for a relative path."
        f" {takeover}",
        name=NOT_MANAGED,
        table=str(table),
    )


def record(log: TopicLog, table_id: str, cursor: Cursor) -> None:
    """Record a table as this topic's. A change is one metadata commit on the log, which running appends retry."""
    former = [name for name in list_time_columns(log, table_id) if name != cursor.time_column]
    last = _parse_publisher(log, _read_properties(log))
    origin = last.origin if last and copies.is_same_origin(last.origin, cursor.origin) else cursor.origin
    publisher = Publisher(cursor.uuid, [*former, cursor.time_column], origin, cursor.period_columns)._asdict()
    if not cursor.period_columns:
        del publisher["period_columns"]
    changes: dict[str, str] = {log.target.owned: table_id, log.target.publisher: json.dumps(publisher)}
    if last and last.origin and last.origin != origin:
        changes[log.target.former_tables] = json.dumps(_list_recorded_tables(log, _read_properties(log)))
    if not changes.items() <= _read_properties(log).items():
        with small_statement(log.spark):
            retry_on_conflict(log.name, lambda: table_properties.change(log.spark, log.table, changes))


def format_overwrite_hint(topic: str) -> str:
    """Return the call that discards the changes of other writers."""
    return command_hint("publish(overwrite=True)", "publish", topic, overwrite=True)


def build_changed_error(log: TopicLog, table: TableRef, state: TableState) -> Refused:
    """Build the error for a published table whose rows another writer changed."""
    commits = [describe_commit(commit) for commit in reversed(state.foreign)]
    listed = ", ".join(commits[:3]) + (f" and {len(commits) - 3:,} more" if len(commits) > 3 else "")
    # A topic that is taking the table over does not own it yet.
    owner = log.name if state.cursor is None else state.cursor.topic
    return Refused(
        f"{log.name}: another writer changed the {log.target.noun} {table} in {listed}.",
        effect="Nothing was published.",
        fix="Stop that writer, append any changes that you want to keep to the topic, and run"
        f" {format_overwrite_hint(owner)} to make the table match the topic again.",
        name=TABLE_CHANGED,
        table=str(table),
        versions=[int(commit["version"]) for commit in reversed(state.foreign)],
    )


def build_unmanaged_error(log: TopicLog, table: TableRef, state: TableState) -> Refused:
    """Build the error for a table that has rows or a publisher, but is not this topic's."""
    if state.cursor is None:
        problem = "has rows that lakelog did not publish"
    elif state.cursor.topic == log.name and state.cursor.target == log.target:
        problem = f"was published by another topic named {log.name}, which may have been deleted"
    else:
        problem = f"is the {state.cursor.target.noun} of the topic {state.cursor.topic}"
    adopt = command_hint("lake.adopt()", "adopt", "NEW", table, key_columns="COLUMNS")
    advice = f"To keep its rows, create a topic from it with {adopt}. To resume an interrupted adoption, repeat it."
    if log.target != CURRENT:
        advice = "It may have periods that this topic lacks, so copy or rename it if you need them."
    if is_original(log, state):
        problem = "was published by the topic that this one was imported from"
        advice = f"If that topic is no longer in use, take the table over with {format_overwrite_hint(log.name)}."
    return Refused(
        f"{log.name}: {table} {problem}.",
        effect="Nothing was published.",
        fix=f"Set {log.target.setting} to another table, or drop this one. {advice}",
        name=NOT_MANAGED,
        table=str(table),
    )
