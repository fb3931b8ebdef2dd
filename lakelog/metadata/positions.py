"""Committed consumer group offsets (``_lakelog/positions``), which protect unread records from truncation.

The table is partitioned by topic and has one row per (topic, group). Rows left by a deleted topic of the same name
have a different UUID and are ignored. A group blocks truncation for ``offsets.retention.ms`` after its last commit.
Its row is kept after that, so a returning consumer can still validate its position.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from lakelog.errors import InvalidRequest
from lakelog.model.names import TableRef, quote_literal
from lakelog.model.records import as_datetime
from lakelog.model.results import Position
from lakelog.model.topic_log import TopicLog
from lakelog.storage.reader import select_if_exists
from lakelog.storage.small_table import SmallTable

COLUMNS = "topic STRING, uuid STRING, group_id STRING, offsets STRING, epoch INT, committed_at TIMESTAMP"
MAX_GROUP_LENGTH = 255


@dataclass(frozen=True)
class Registration:
    """A group's committed position, with its commit and expiry times in Unix milliseconds."""

    group: str
    position: Position
    committed_ms: int
    expires_ms: int

    def is_active(self, now: int) -> bool:
        """Return whether the registration has not expired, and so still blocks truncation."""
        return now < self.expires_ms


def get_table(root: str) -> SmallTable:
    """Return the lake's table of consumer positions."""
    return SmallTable(TableRef.of(root, "_lakelog", "positions"), COLUMNS, ("topic",))


def validate_group_name(group: str) -> None:
    """Raise `InvalidRequest` if a group name is empty, too long or not printable."""
    if not group or len(group) > MAX_GROUP_LENGTH or not group.isprintable():
        raise InvalidRequest(f"{group!r} is not a valid group name. Use 1 to {MAX_GROUP_LENGTH} printable characters.")


def read_groups(log: TopicLog) -> list[Registration]:
    """Return the topic's consumer groups, sorted by name."""
    query = """
        SELECT group_id, offsets, epoch, uuid, unix_millis(committed_at) AS ms
        FROM t WHERE topic = :topic AND uuid = :uuid
    """
    rows = select_if_exists(log.spark, get_table(log.root).table, query, topic=log.name, uuid=log.uuid)
    groups = []
    for row in sorted(rows, key=lambda row: row["group_id"]):
        position = Position.from_dict({**row, "offsets": json.loads(row["offsets"])})
        expires_ms = row["ms"] + log.config.number("offsets.retention.ms")
        groups.append(Registration(row["group_id"], position, row["ms"], expires_ms))
    return groups


def commit(log: TopicLog, group: str, position: Position, *, now: int) -> Registration:
    """Store a group's position, replacing the previous one. Repeating a commit only updates its time.

    Cost: one small MERGE. The first call creates the table.
    """
    offsets = json.dumps({str(index): offset for index, offset in sorted(position.offsets.items())})
    clauses = "WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
    _merge_group(log, group, clauses, offsets=offsets, epoch=position.epoch, now=now)
    return Registration(group, position, now, now + log.config.number("offsets.retention.ms"))


def unregister(log: TopicLog, group: str) -> bool:
    """Unregister a group with one small MERGE. Return whether it was registered."""
    if get_table(log.root).read(log.spark) is None:
        return False
    return _merge_group(log, group, "WHEN MATCHED THEN DELETE", offsets="", epoch=0, now=0)


def _merge_group(log: TopicLog, group: str, clauses: str, *, offsets: str, epoch: int, now: int) -> bool:
    row = (log.name, log.uuid, group, offsets, epoch, as_datetime(now))
    same_group = f"t.topic = {quote_literal(log.name)} AND t.topic = s.topic AND t.group_id = s.group_id"
    return get_table(log.root).merge(log.spark, [row], on=same_group, clauses=clauses)
