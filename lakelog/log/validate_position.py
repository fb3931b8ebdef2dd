"""Validate a consumer's position: it can continue (VALID), must rewind (DIVERGING) or must reload (SNAPSHOT)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from lakelog.errors import FencedEpoch, InvalidRequest, OffsetOutOfRange
from lakelog.metadata.tail import LogEnd
from lakelog.model import positions
from lakelog.model.arguments import require_partition
from lakelog.model.positions import DIVERGING, SNAPSHOT, VALID, PositionCheck, SnapshotPosition
from lakelog.model.results import Position, Validated
from lakelog.model.topic_log import TopicLog

SnapshotLoader = Callable[[], Sequence[SnapshotPosition]]


def validate_fetch(
    log: TopicLog, end: LogEnd, partition: int, offset: int, epoch: int, snapshots: SnapshotLoader
) -> Validated:
    """Validate a replica's offset and epoch in one partition, like a Fetch request under KIP-630.

    See `Topic.fetch` for the other arguments and the errors.

    Args:
        snapshots: lists the topic's live snapshots. Called only if needed.
    """
    require_partition(log.name, partition, log.partitions)
    _require_epoch(log, end, epoch)
    if offset < 0:
        raise _build_range_error(log, end, partition, offset, None)
    tail = end.tails[partition]
    result = positions.check_fetch_position(
        tail.state, tail.end, offset, epoch, lambda: list_usable_snapshots(end, snapshots)
    )
    if result.answer == SNAPSHOT and result.snapshot is None:
        raise _build_range_error(log, end, partition, offset, None)
    return _build_result(log, result)


def validate(log: TopicLog, end: LogEnd, position: Position, snapshots: SnapshotLoader) -> Validated:
    """Validate a position across all partitions. SNAPSHOT takes precedence over DIVERGING, and that over VALID.

    ``snapshots`` is called only if the result is SNAPSHOT.

    Raises:
        InvalidRequest: the position belongs to another topic, lacks partitions, or has a future epoch.
        OffsetOutOfRange: an offset is negative.
    """
    _require_compatible(log, end, position)
    results = {index: _classify_partition(log, position, index, end) for index in end.tails}
    if any(result.answer == SNAPSHOT for result in results.values()):
        return _build_result(
            log, PositionCheck(SNAPSHOT, snapshot=next(reversed(list_usable_snapshots(end, snapshots)), None))
        )
    if any(result.answer == DIVERGING for result in results.values()):
        rewind_to = {
            index: position.offsets[index] if result.offset is None else result.offset
            for index, result in results.items()
        }
        return Validated(log.name, DIVERGING, position=Position(rewind_to, end.epoch, log.uuid))
    return Validated(log.name, VALID)


def require_valid(log: TopicLog, end: LogEnd, position: Position, snapshots: SnapshotLoader) -> None:
    """Check that reading from ``position`` would miss no changes.

    Raises:
        FencedEpoch: a restore truncated records that the consumer has read. ``expected`` is the position to rewind to.
        OffsetOutOfRange: records or deletes after the position were removed. The error names the snapshot to load.
        InvalidRequest: see `validate`.
    """
    beyond = [
        (index, offset)
        for index, offset in position.offsets.items()
        if index in end.tails and position.epoch == end.tails[index].epoch and offset > end.tails[index].end
    ]
    _require_compatible(log, end, position)
    if beyond:
        raise _build_range_error(log, end, *beyond[0], None)
    result = validate(log, end, position, snapshots)
    if result.position is not None:
        rewind_to = result.position.offsets
        index = next(
            (index for index in sorted(rewind_to) if rewind_to[index] != position.offsets[index]), min(rewind_to)
        )
        raise FencedEpoch(
            f"{log.name}: the log was restored since epoch {position.epoch}, or a load was reverted, so the records"
            f" read from offset {rewind_to[index]} of partition {index} onward may no longer be in it. Undo their"
            f" effects and resume from {result.position.to_json()}, or bootstrap again.",
            expected=result.position.to_dict(),
            actual=position.to_dict(),
            partition=index,
            offset=rewind_to[index],
            epoch=end.epoch,
        )
    if result.answer == SNAPSHOT:
        index = min(index for index in end.tails if _classify_partition(log, position, index, end).answer == SNAPSHOT)
        place = None
        if result.ends is not None:
            place = SnapshotPosition(result.epoch or 0, result.ends, version=result.version, id=result.snapshot)
        raise _build_range_error(log, end, index, position.offsets[index], place, needs_snapshot=True)


def require_within(log: TopicLog, end: LogEnd, partition: int | None, offset: int, snapshots: SnapshotLoader) -> None:
    """Check that ``offset`` is within the partition's log, or within the overall range if ``partition`` is None.

    Raises:
        OffsetOutOfRange: it is not. Below the log start offset, the error names the snapshot to load.
    """
    partitions = sorted(end.tails) if partition is None else [partition]
    first = min(partitions, key=lambda index: end.tails[index].state.start)
    last = max(partitions, key=lambda index: end.tails[index].end)
    if offset > end.tails[last].end:
        raise _build_range_error(log, end, last, offset, None)
    if offset < end.tails[first].state.start:
        raise _build_range_error(log, end, first, offset, next(reversed(list_usable_snapshots(end, snapshots)), None))


def list_usable_snapshots(end: LogEnd, snapshots: SnapshotLoader) -> list[SnapshotPosition]:
    """Return the snapshots after which the log contains every change, oldest first."""
    return positions.find_usable_snapshots(end.states(), end.ends(), snapshots())


def _classify_partition(log: TopicLog, position: Position, index: int, end: LogEnd) -> PositionCheck:
    tail = end.tails[index]
    return positions.check_position(
        tail.state, tail.end, position.offsets[index], position.epoch, versioned=log.rule.versioned
    )


def _build_result(log: TopicLog, result: PositionCheck) -> Validated:
    snapshot = result.snapshot
    if snapshot is None:
        return Validated(log.name, result.answer, result.offset, result.epoch)
    return Validated(
        log.name,
        result.answer,
        epoch=snapshot.epoch,
        snapshot=snapshot.name or snapshot.id,
        ends=dict(sorted(snapshot.ends.items())),
        version=snapshot.version,
    )


def _require_compatible(log: TopicLog, end: LogEnd, position: Position) -> None:
    if position.uuid is not None and position.uuid != log.uuid:
        raise InvalidRequest(
            f"{log.name}: the position belongs to another topic (UUID {position.uuid}). If this topic was recreated,"
            " bootstrap again."
        )
    if set(position.offsets) != set(range(log.partitions)):
        raise InvalidRequest(
            f"{log.name}: a position needs an offset for every partition, 0 to {log.partitions - 1}; this one has"
            f" partitions {sorted(position.offsets)}."
        )
    _require_epoch(log, end, position.epoch)
    for index, offset in sorted(position.offsets.items()):
        if offset < 0:
            raise _build_range_error(log, end, index, offset, None)


def _require_epoch(log: TopicLog, end: LogEnd, epoch: int) -> None:
    if epoch > end.epoch or epoch < 0:
        raise InvalidRequest(f"{log.name}: epoch {epoch} does not exist: the topic is in epoch {end.epoch}.")


def _build_range_error(
    log: TopicLog,
    end: LogEnd,
    partition: int,
    offset: int,
    snapshot: SnapshotPosition | None,
    *,
    needs_snapshot: bool = False,
) -> OffsetOutOfRange:
    """Build the error for an out-of-range read, including how to recover."""
    tail = end.tails[partition]
    start = tail.state.start
    log_end = tail.end
    deletes_from = tail.state.deletes_from
    reason = f"the log of partition {partition} holds offsets [{start}, {log_end})"
    if start <= offset < tail.state.records_from:
        reason += f", and records below {tail.state.records_from} are missing from it"
    elif start <= offset < deletes_from:
        reason += f", but deletes below {deletes_from} were removed, so the read could miss one"
    elif needs_snapshot and start <= offset <= log_end:
        reason += ", but earlier records have changed since they were read"
    advice = ""
    if needs_snapshot or offset < max(tail.state.complete_from, deletes_from):
        advice = (
            " Bootstrap from the latest table and resume from its position."
            if snapshot is None
            else f" Load {snapshot} and resume from its end offsets."
        )
    details: dict[str, Any] = {}
    if snapshot is not None:
        details = {
            "snapshot": snapshot.point,
            "version": snapshot.version,
            "ends": dict(snapshot.ends),
            "epoch": snapshot.epoch,
        }
    return OffsetOutOfRange(
        f"{log.name}: offset {offset} is out of range: {reason}.{advice}",
        partition=partition,
        offset=offset,
        start=start,
        end=log_end,
        deletes_from=deletes_from,
        **details,
    )
