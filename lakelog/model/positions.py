"""Validate consumer positions and plan the next batch. No I/O.

A position is (next offset, epoch). As in KIP-630, validation has three outcomes:

- VALID: continue reading.
- DIVERGING: a restore removed records that the consumer has read. Rewind to where the histories diverge.
- SNAPSHOT: the log no longer has everything after the position. Load a snapshot and continue from its end offsets.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from lakelog.model.log_state import PartitionState

VALID = "VALID"
DIVERGING = "DIVERGING"
SNAPSHOT = "SNAPSHOT"


@dataclass(frozen=True)
class SnapshotPosition:
    """A snapshot's epoch, exclusive end offsets and table version, plus its ID and name if it is registered."""

    epoch: int
    ends: Mapping[int, int]
    name: str | None = None
    version: int | None = None
    id: str | None = None

    @property
    def point(self) -> str | int | None:
        """The value to pass as ``at``: the name, the ID or the table version."""
        return self.name or self.id or self.version

    @property
    def order(self) -> tuple[int, list[int]]:
        """The sort key: epoch, then end offsets."""
        return self.epoch, [end for _, end in sorted(self.ends.items())]

    def __str__(self) -> str:
        """Describe the snapshot for messages."""
        ends = ", ".join(f"{partition}: {end}" for partition, end in sorted(self.ends.items()))
        label = f"the snapshot {self.point}" if self.id else f"version {self.version} of the latest table"
        return f"{label} (epoch {self.epoch}, end offsets {ends})"


@dataclass(frozen=True)
class PositionCheck:
    """The outcome of validating a position.

    For DIVERGING, ``offset`` and ``epoch`` are the position to rewind to. For SNAPSHOT, ``snapshot`` is the one to
    load, or None if none is usable.
    """

    answer: str
    offset: int | None = None
    epoch: int | None = None
    snapshot: SnapshotPosition | None = None


def find_epoch_end(state: PartitionState, log_end: int, epoch: int) -> int | None:
    """Return an epoch's exclusive end offset, or None if the partition has no such epoch."""
    for index, (candidate, _) in enumerate(state.epochs):
        if candidate == epoch:
            return state.epochs[index + 1][1] if index + 1 < len(state.epochs) else log_end
    return None


def find_divergence(state: PartitionState, log_end: int, offset: int, epoch: int) -> tuple[int, int] | None:
    """Return the last (offset, epoch) that a consumer's history shares with the log, or None if they agree.

    A consumer that shares no epoch with the log rewinds to the log's origin.
    """
    end = find_epoch_end(state, log_end, epoch)
    if end is not None and offset <= end:
        return None
    shared = [candidate for candidate, _ in state.epochs if candidate <= epoch]
    if not shared:
        return state.epochs[0][1], state.epochs[0][0]
    return min(find_epoch_end(state, log_end, shared[-1]) or 0, offset), shared[-1]


def find_truncation(state: PartitionState, log_end: int, offset: int, epoch: int) -> tuple[int, int] | None:
    """Like `find_divergence` for a topic-wide epoch, but return None if no record read from this partition was removed.

    A restore drops an epoch from a partition's history if none of its records survive there. A consumer that has not
    read past the previous epoch has lost nothing, unless the history is incomplete (see `is_history_discarded`).
    """
    rewind_to = find_divergence(state, log_end, offset, epoch)
    if rewind_to is not None and rewind_to[0] == offset and not is_history_discarded(state, offset, epoch):
        return None
    return rewind_to


def is_history_discarded(state: PartitionState, offset: int, epoch: int) -> bool:
    """Return whether records read below ``offset`` in ``epoch`` may belong to a history that the log has discarded."""
    return 0 < offset <= state.forgotten and epoch not in dict(state.epochs)


def is_on_history(
    states: Mapping[int, PartitionState], log_ends: Mapping[int, int], snapshot: SnapshotPosition
) -> bool:
    """Return whether a snapshot is on the log's current history, with no records that a restore removed."""
    return all(
        partition in snapshot.ends
        and find_truncation(state, log_ends[partition], snapshot.ends[partition], snapshot.epoch) is None
        for partition, state in states.items()
    )


def find_usable_snapshots(
    states: Mapping[int, PartitionState], log_ends: Mapping[int, int], snapshots: Sequence[SnapshotPosition]
) -> list[SnapshotPosition]:
    """Return the snapshots that a consumer can start from, oldest first.

    These are the `find_covering_snapshots` snapshots that also include every delete that has expired from the log.
    """
    candidates = find_covering_snapshots(states, log_ends, snapshots)
    return [
        snapshot
        for snapshot in candidates
        if all(snapshot.ends[partition] >= state.deletes_from for partition, state in states.items())
    ]


def find_covering_snapshots(
    states: Mapping[int, PartitionState], log_ends: Mapping[int, int], snapshots: Sequence[SnapshotPosition]
) -> list[SnapshotPosition]:
    """Return the snapshots on the current history that cover all records missing from the log, oldest first."""
    candidates = [snapshot for snapshot in snapshots if is_on_history(states, log_ends, snapshot)]
    candidates = [
        snapshot
        for snapshot in candidates
        if all(snapshot.ends[partition] >= state.complete_from for partition, state in states.items())
    ]
    return sorted(candidates, key=lambda snapshot: snapshot.order)


def would_miss_records(state: PartitionState, offset: int, *, versioned: bool) -> bool:
    """Return whether a consumer at ``offset`` would miss removed records or expired tombstones.

    Expired tombstones do not matter at the very start of an untruncated log, where the consumer has nothing to
    delete. They still matter with a versioned rule: a stale record may follow the tombstone, and the log no longer
    shows that it lost.
    """
    if offset == state.origin == state.start and not versioned:
        return offset < state.complete_from
    return offset < max(state.complete_from, state.deletes_from)


def check_position(state: PartitionState, log_end: int, offset: int, epoch: int, *, versioned: bool) -> PositionCheck:
    """Validate a consumer's position. ``versioned`` is whether the topic's ordering rule compares versions.

    Unlike Kafka (see `check_fetch_position`), lakelog keeps the epochs below the log start offset. A consumer at the
    log start can therefore continue if its epoch is on the log's history, whatever the epoch of the oldest snapshot.

    A SNAPSHOT result does not include the snapshot. The caller looks it up if needed.
    """
    if would_miss_records(state, offset, versioned=versioned):
        return PositionCheck(SNAPSHOT)
    if offset == state.origin == state.start:
        return PositionCheck(VALID)
    rewind_to = find_truncation(state, log_end, offset, epoch)
    if rewind_to is None:
        return PositionCheck(VALID)
    return (
        PositionCheck(SNAPSHOT)
        if would_miss_records(state, rewind_to[0], versioned=versioned)
        or is_history_discarded(state, rewind_to[0], epoch)
        else PositionCheck(DIVERGING, *rewind_to)
    )


def check_fetch_position(
    state: PartitionState, log_end: int, offset: int, epoch: int, snapshots: Callable[[], Sequence[SnapshotPosition]]
) -> PositionCheck:
    """Validate a replica's fetch position exactly as KIP-630 specifies.

    The very start of an untruncated log is VALID under every ordering rule (compare `would_miss_records`). The replica
    needs the latest snapshot if it is below the log start, if its epoch precedes the oldest snapshot's, or if it is at
    the log start with a different epoch than that snapshot.

    Args:
        snapshots: Returns the `find_usable_snapshots` snapshots, oldest first. Called only if needed.
    """
    if would_miss_records(state, offset, versioned=False):
        return PositionCheck(SNAPSHOT, snapshot=next(reversed(snapshots()), None))
    if offset == state.origin == state.start:
        return PositionCheck(VALID)
    if (offset == state.start or epoch < state.epoch) and (available := snapshots()):
        oldest_epoch = available[0].epoch
        if epoch < oldest_epoch or (offset == state.start and epoch != oldest_epoch):
            return PositionCheck(SNAPSHOT, snapshot=available[-1])
    rewind_to = find_divergence(state, log_end, offset, epoch)
    if rewind_to is not None and is_history_discarded(state, rewind_to[0], epoch):
        return PositionCheck(SNAPSHOT, snapshot=next(reversed(snapshots()), None))
    return PositionCheck(VALID) if rewind_to is None else PositionCheck(DIVERGING, *rewind_to)


def plan_batch_ends(starts: Mapping[int, int], log_ends: Mapping[int, int], most: int | None) -> dict[int, int]:
    """Return the end offsets of a consumer's next batch, dividing ``most`` offsets evenly among lagging partitions.

    If ``most`` is None, the batch extends to the log end. A compacted range has fewer records than offsets.
    """
    backlog = {
        partition: log_ends[partition] - start for partition, start in starts.items() if log_ends[partition] > start
    }
    if most is None or sum(backlog.values()) <= most:
        return {partition: max(log_ends[partition], start) for partition, start in starts.items()}
    allocated = dict.fromkeys(backlog, 0)
    remaining = most
    for position, (partition, size) in enumerate(sorted(backlog.items(), key=lambda item: (item[1], item[0]))):
        share = -(-remaining // (len(backlog) - position))
        allocated[partition] = min(size, share)
        remaining -= allocated[partition]
    return {partition: start + allocated.get(partition, 0) for partition, start in starts.items()}
