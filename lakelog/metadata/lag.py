"""Consumer lag: how far each group is behind the log end, in offsets, remaining records and time."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.errors import InvalidRequest
from lakelog.metadata.extent import count_in_ranges
from lakelog.metadata.log_rows import open_log
from lakelog.metadata.positions import Registration
from lakelog.metadata.tail import LogEnd
from lakelog.model import positions
from lakelog.model.positions import DIVERGING, SNAPSHOT, VALID
from lakelog.model.results import GroupLag, Lag, Position
from lakelog.model.topic_log import TopicLog


def compute_lag(log: TopicLog, end: LogEnd, groups: Sequence[Registration], *, now: int) -> Lag:
    """Compute the lag of every group, largest first."""
    ranges = list_unread_ranges(end, groups)
    if len(ranges) > 100_000:
        raise InvalidRequest(
            f"{log.name}: {len(groups)} consumer groups are too many to report at once. Forget the unused ones."
        )
    backlog = count_in_ranges(open_log(log, end.version), ranges) if ranges else {}
    ends = sorted(end.ends().items())
    lags = []
    for group in groups:
        records, first_ms = backlog.get(group.group, (0, None))
        lag = GroupLag(
            group.group,
            group.position,
            {index: max(stop - group.position.offsets.get(index, 0), 0) for index, stop in ends},
            records,
            None if first_ms is None else now - first_ms,
            group.committed_ms,
            group.expires_ms,
            not group.is_active(now),
            _classify_position(end, group.position, log.rule.versioned),
        )
        lags.append(lag)
    lags.sort(key=lambda entry: (-sum(entry.offsets.values()), entry.group))
    return Lag(log.name, end.ends(), end.epoch, lags)


def _classify_position(end: LogEnd, position: Position, versioned: bool) -> str:
    answers = {
        positions.check_position(
            tail.state, tail.end, position.offsets.get(index, 0), position.epoch, versioned=versioned
        ).answer
        for index, tail in end.tails.items()
    }
    return next(answer for answer in (SNAPSHOT, DIVERGING, VALID) if answer in answers)


def list_unread_ranges(end: LogEnd, groups: Sequence[Registration]) -> list[tuple[str, int, int, int]]:
    """Return the unread ranges as (group, partition, start offset, end offset)."""
    return [
        (group.group, index, group.position.offsets.get(index, 0), tail.end)
        for group in groups
        for index, tail in end.tails.items()
        if group.position.offsets.get(index, 0) < tail.end
    ]
