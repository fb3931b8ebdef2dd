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
# rows; timestamps are the connector's processing time, which a redelivery changes.
POSITIONED = "positioned"
UNPOSITIONED = "unpositioned"
TRUNCATING = "truncating"
CONNECTOR_TIME = "connector time"
# The topic's key is not the message key, and some changes share their position with the rest of their transaction. The
# decoder reports this among the warnings of those records.
REKEYED = "rekeyed"
# Some changes are inserts from a tool that sends no TRUNCATE. The decoder reports this like `REKEYED`.
INSERTED = "inserted"
# Some updates do not say whether they changed their key. The decoder reports this like `REKEYED`.
MAY_CHANGE_KEY = "may change key"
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

# The record's rank in the database log.
POSITION_HEADER = "source.position"
# Marks a snapshot row, and holds the position at which it was read.
SNAPSHOT_HEADER = "source.snapshot"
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
