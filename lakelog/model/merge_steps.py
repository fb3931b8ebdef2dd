"""Choose the end offsets of a bounded merge step so that it never splits a commit. No I/O."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class BatchEnd:
    """An append's end offset in one partition. ``after`` is the log table version its writer read, or -1."""

    batch: str
    partition: int
    end: int
    after: int = -1


def plan_step_ends(start: Mapping[int, int], batches: Sequence[BatchEnd], max_records: int) -> dict[int, int]:
    """Return each partition's exclusive end offset for the next merge step.

    Appends are taken in causal order. Each follows the earlier appends in all of its partitions, and the appends to
    other partitions that its writer had seen. Only concurrent appends may be taken in either order.

    Args:
        start: Each partition's first unmerged offset.
        batches: The appends after ``start``, sorted by partition and offset.
        max_records: The number of records to merge, rounded up to a commit boundary.
    """
    queues: dict[int, deque[BatchEnd]] = {}
    blocked_count: dict[str, int] = {}
    batch_partitions: dict[str, list[int]] = {}
    for batch_end in batches:
        queues.setdefault(batch_end.partition, deque()).append(batch_end)
        batch_partitions.setdefault(batch_end.batch, []).append(batch_end.partition)
        blocked_count[batch_end.batch] = blocked_count.get(batch_end.batch, 0) + 1
    ready: list[tuple[int, int, str]] = []

    def unblock_head(queue: deque[BatchEnd]) -> None:
        if queue:
            blocked_count[queue[0].batch] -= 1
            if not blocked_count[queue[0].batch]:
                heapq.heappush(ready, (queue[0].after, queue[0].partition, queue[0].batch))

    for queue in queues.values():
        unblock_head(queue)
    ends = dict(start)
    taken = 0
    while taken < max_records and ready:
        batch = heapq.heappop(ready)[2]
        for partition in batch_partitions[batch]:
            batch_end = queues[partition].popleft()
            taken = taken + batch_end.end - ends[partition]
            ends[partition] = batch_end.end
            unblock_head(queues[partition])
    if taken < max_records:  # The limit was not reached, so include all remaining appends.
        ends |= {partition: queue[-1].end for partition, queue in queues.items() if queue}
    return ends
