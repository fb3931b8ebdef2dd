"""The change event: one change to one row of a source table, whichever tool reported it. Runs on executors."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

from lakelog.ingest.values.converter import NO_SCHEMA as NO_SCHEMA
from lakelog.ingest.values.converter import Schema as Schema


class TableName(NamedTuple):
    """A source table. A database that has no schemas, or a tool that does not name the database, leaves that None."""

    database: str | None
    schema: str | None
    name: str

    def __str__(self) -> str:
        return ".".join(filter(None, self))


@dataclass(slots=True)
class ChangeEvent:
    """One change to one row, with its values still as the message spells them.

    Attributes:
        operation: A kind of event from `lakelog.model.changes`.
        table: The source table, if the message names it.
        row: The columns after the change, or those of the deleted row. A delete needs only its key.
        key: The source's key columns and their values. If it is None, the topic's key columns are read from ``row``.
        previous: Columns before an update. If the topic's key differs in them, the previous key is deleted.
        position: The rank of the change in the source's log, from 0 to 2^63-1. It must not fall from one commit to the
            next. Changes at the same position are ordered by arrival.
        timestamp: The record timestamp in milliseconds. The default is the time of the Kafka message.
        committed_at: When the source committed the change, in milliseconds. It reveals a restart of the positions, so
            set it only if they are in commit order.
        changed_at: When the change happened at the source, in milliseconds, if that differs from ``timestamp``.
        server: The server that assigned the position, as ``NAME/ID``. A failover keeps the name and changes the id.
        logged_at: Where the change was written to the log, if that is below ``position``.
        schema: The Connect schema of ``row`` and ``previous``. Reuse the object while it does not change.
        key_schema: The Connect schema of ``key``.
        document: The message, in which the options ``position.field`` and ``timestamp.field`` name a field.
        partial: The columns that ``row`` lacks are unchanged, and keep their current values.
        is_insert: The key had no row. Set it only if the tool sends no TRUNCATE and may omit columns of an insert.
        may_change_key: It is an update, and the tool would not name the previous key if that had changed.
        subject: For a message that is skipped, what such messages are, in the plural: ``heartbeats``.
    """

    operation: str
    table: TableName | None = None
    row: Any = None
    key: Any = None
    previous: Any = None
    position: int | None = None
    timestamp: int | None = None
    committed_at: int | None = None
    server: str | None = None
    logged_at: int | None = None
    schema: Schema | None = None
    key_schema: Schema | None = None
    document: Any = None
    partial: bool = False
    subject: str | None = None
    is_insert: bool = False
    may_change_key: bool = False
    changed_at: int | None = None
