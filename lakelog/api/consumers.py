"""Commit and read the positions of consumer groups."""

from __future__ import annotations

from functools import partial

from lakelog.api.context import TopicContext
from lakelog.api.inspection import list_snapshot_positions
from lakelog.log import validate_position
from lakelog.metadata import positions
from lakelog.model.results import Committed, Position


def commit_position(context: TopicContext, group: str, position: Position) -> Committed:
    """Commit a consumer group's position, replacing its previous one."""
    validate_position.require_valid(
        context.log, context.read_end(), position, partial(list_snapshot_positions, context)
    )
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
