"""The vocabulary of database change streams, shared by the decoder and the append."""

from __future__ import annotations

# Kinds of events. A TOMBSTONE is a null value whose delete event the decoder has not seen.
CHANGE = "change"
SNAPSHOT = "snapshot"
DELETE = "delete"
TOMBSTONE = "tombstone"
TRUNCATE = "truncate"
SKIPPED = "skip"
# Follows the last row of a table's full snapshot, and has the snapshot's position.
SNAPSHOT_END = "snapshot end"
# Further facts in `Request.events`: some changes have a log position; some have none; a TRUNCATE deletes the earlier
# rows.
POSITIONED = "positioned"
UNPOSITIONED = "unpositioned"
TRUNCATING = "truncating"
# Some changes may be repeated ones that follow a later change of their key.
REWOUND = "rewound"
# The end of a snapshot has no position, so times tell which keys the snapshot lacks.
UNPOSITIONED_END = "unpositioned snapshot end"
# A TRUNCATE has no position, and deletes the rows that arrived before it.
UNPOSITIONED_TRUNCATE = "unpositioned truncate"
# Some changes have a placeholder instead of an unchanged large (TOAST) value, and are completed like partial updates.
UNAVAILABLE = "unavailable"
UNAVAILABLE_REMEDY = (
    "run ALTER TABLE ... REPLICA IDENTITY FULL in the source database, quarantine the messages already sent"
    " (quality.on.failure=quarantine; see docs/guides/data-quality.md), and snapshot their rows again"
)
# The remedy for an update that has only the changed columns, and no earlier row to take the others from.
ABSENT_REMEDY = (
    "have the source log all columns, or set the decode option absent.columns to null if such columns are NULL or no"
    " longer exist"
)
# Subtracted from a time that is only near the commit, so that a restart of the positions is never inferred from that
# time alone wrongly. It covers a long statement, and a local clock at the end of daylight saving time.
COMMIT_MARGIN_MS = 3_600_000

# Marks: what the decoder tells the append about a record or its stream, among the record's warnings. The user does not
# see them. A request has them in the column ``marks``, and all of them in `ChangeSummary.marks`.
MARK = "\x1e"
# The topic's key is not the message key, and the change shares its position with the rest of its transaction.
REKEYED = f"{MARK}rekeyed"
# An insert from a tool that sends no TRUNCATE, and one of those that lacks a column.
INSERTED = f"{MARK}inserted"
PARTIAL_INSERT = f"{MARK}partial insert"
# An insert whose position is not in commit order.
UNSEQUENCED = f"{MARK}unsequenced"
# An update that does not say whether it changed its key.
MAY_CHANGE_KEY = f"{MARK}may change key"
# The first row of a table's snapshot, if it has no position.
SNAPSHOT_START = f"{MARK}snapshot start"
# A tombstone that is skipped, because it does not name its row or its table.
STRAY_TOMBSTONE = f"{MARK}stray tombstone"
# Precedes the name of a field, of which an update has changed a part that it cannot apply.
UNAPPLIED = f"{MARK}unapplied "
# Marks about the stream are set once, so they stay on an invalid record.
STREAM_MARK = f"{MARK}stream "
# Whether the stream has an event for each delete, or only a tombstone.
DELETE_EVENTS = f"{STREAM_MARK}delete events"
ONLY_TOMBSTONES = f"{STREAM_MARK}only tombstones"
# Precedes a JSON object that tells for each column of a schema whether it has a default.
SCHEMA = f"{STREAM_MARK}schema "

# The record's rank in the database log.
POSITION_HEADER = "source.position"
# Marks a snapshot row, and holds the position at which it was read.
SNAPSHOT_HEADER = "source.snapshot"
# Marks a snapshot row that has no position, and holds the time at which it was read.
LOADED_HEADER = "source.loaded"
# The same time, only in the first row of that snapshot.
STARTED_HEADER = "source.started"
# Marks a TRUNCATE and the deletes made from it, and holds its position.
TRUNCATE_HEADER = "source.truncate"
# Where a change was written to the log, if it ranks higher because it was committed later.
LOGGED_HEADER = "source.lsn"
# The database, schema, table and server of a change, as a JSON array.
ORIGIN_HEADER = "source.origin"
# When a change was read from the log, if that is not the record timestamp.
SEEN_HEADER = "source.seen"
# The recent restarts of the source's positions, as JSON.
RESTARTS_HEADER = "source.restarts"
POSITION_ORDERING = {"compaction.strategy": "header", "compaction.strategy.header": POSITION_HEADER}


def build_header_sql(name: str, number: str) -> str:
    """Return SQL for a header that holds a BIGINT expression as 8 big-endian bytes."""
    return f"named_struct('key', '{name}', 'value', unhex(lpad(hex({number}), 16, '0')))"
