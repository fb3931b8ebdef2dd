"""What a JDBC source remembers of its last load, in the topic's ledger.

Each load that writes adds an entry. The entry is named by its sequence number, which is chosen before the table is
read. Of two concurrent loads only one commits, so an older read cannot follow a newer one. A restore rewinds the
entries together with the rows.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from typing import TYPE_CHECKING, Any

from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.source_positions import DatabaseRead
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from lakelog.sources.jdbc.reading import JdbcTableReader


@dataclass(frozen=True)
class ReadState:
    """One entry. The field names are stored, and entries of earlier releases lack those that have a default.

    Attributes:
        number: Its sequence number.
        layout: The result of `hash_layout`.
        cursor: The highest cursor value that was read.
        compared: When all rows were last read, in milliseconds.
        label: What was read, for the list of loads.
        substituted: The columns whose stand-in values have been reported.
        topic: The id of the topic that was loaded. A copy inherits the entry, but may have other types.
        columns: The ``position`` and the Spark ``type`` of each column, by its name in the topic.
        identity: That of the `SourceTable`.
        storage: That of the `SourceTable`.
        highest_key: The end of the `Extent`'s ``key_range``.
        log: For a table that is followed through a replication slot, the fields of its `LogPosition`.
        excluded: The position of each excluded column, or None once it has been dropped.
    """

    number: int
    layout: str
    cursor: int | None
    compared: int
    label: str
    substituted: Sequence[str] = ()
    topic: str | None = None
    columns: Mapping[str, Mapping[str, Any]] | None = None
    identity: str | None = None
    storage: str | None = None
    highest_key: int | None = None
    log: Mapping[str, Any] | None = None
    excluded: Mapping[str, int | None] | None = None

    def has_columns_of(self, reader: JdbcTableReader) -> bool:
        """Return whether the table still has the columns that were read, and not others of the same names and types."""
        return self.layout == hash_layout(reader) and self.columns in (None, describe_columns(reader))

    def build_token(self, source: str) -> SourceToken:
        """Return the token that stores this entry with an append."""
        return SourceToken.of(source, [LedgerEntry(f"read {self.number}", 0, "", more=asdict(self))])


def read_last_state(log: TopicLog, source: str) -> ReadState | None:
    """Read a source's newest entry, or return None if it has not loaded the topic."""
    reads = [DatabaseRead.of(entry) for entry in ledger.read_entries(log, source).values()]
    if not reads:
        return None
    last = max(reads, key=lambda read: read.number).state
    return ReadState(**{field.name: last[field.name] for field in fields(ReadState) if field.name in last})


def hash_layout(reader: JdbcTableReader) -> str:
    """Return a digest of what can change rows without changing their cursor values: the columns and the mapping."""
    columns = [(column.source, column.name, column.type.ddl) for column in reader.columns]
    declared = [column.declared for column in reader.table.columns]
    layout = [columns, declared, reader.source.cursor, reader.source.mapping.arguments(), *reader.missing_exclusions]
    return hashlib.sha256(json.dumps(layout, sort_keys=True).encode()).hexdigest()[:16]


def describe_columns(reader: JdbcTableReader) -> dict[str, dict[str, Any]]:
    """Return the ``columns`` of a `ReadState`."""
    return {column.name: {"position": column.described.position, "type": column.type.ddl} for column in reader.columns}
