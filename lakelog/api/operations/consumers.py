"""Read the log from a position or a time, and keep the positions of consumer groups."""

from __future__ import annotations

import datetime
from functools import partial

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.inspection import list_snapshot_positions
from lakelog.log import read, validate_position
from lakelog.log.read import Fetched
from lakelog.metadata import positions
from lakelog.model.arguments import validate_int
from lakelog.model.json_values import EPOCH
from lakelog.model.results import Committed, Position
from lakelog.storage import table_properties


def read_since(context: TopicContext, since: Position, max_records: int | None) -> Fetched:
    """Validate a position, and read from it to the current log end."""
    validate_int("max_records", max_records, least=1)
    end = context.read_end()
    validate_position.require_valid(context.log, end, since, partial(list_snapshot_positions, context))
    return read.fetch_records(context.log, end, since, max_records)


def find_position_at(context: TopicContext, when: datetime.datetime) -> Position:
    """Return the position of each partition's first record with a timestamp at or after a time."""
    end = context.read_end()
    ms = (when - EPOCH) // datetime.timedelta(milliseconds=1)
    return Position(read.find_offsets_for_time(context.log, end, ms), end.epoch, context.log.uuid)


def commit_position(context: TopicContext, group: str, position: Position) -> Committed:
    """Commit a consumer group's position, replacing its previous one."""
    validate_position.require_valid(
        context.log, context.read_end(), position, partial(list_snapshot_positions, context)
    )
    table_properties.require_writable(context.name, context.properties)
    normalized = Position(dict(sorted(position.offsets.items())), position.epoch, context.log.uuid)
    stored = positions.commit(context.log, group, normalized, now=context.clock())
    return Committed(context.name, stored.group, stored.position, stored.committed_ms, stored.expires_ms)


def read_active_offsets(context: TopicContext) -> dict[str, dict[int, int]]:
    """Return the committed offsets of each consumer group whose position has not expired."""
    now = context.clock()
    return {
        consumer.group: dict(consumer.position.offsets)
        for consumer in positions.read_groups(context.log)
        if consumer.is_active(now)
    }
