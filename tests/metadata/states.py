"""Build the state of a topic without a lake."""

from __future__ import annotations

from lakelog.model.log_state import PartitionState


def make_state(
    *, epochs: tuple[tuple[int, int], ...] = ((0, 0),), start: int = 0, deletes_from: int = 0, records_from: int = 0
) -> PartitionState:
    return PartitionState(
        0, 5, "b", epochs[-1][0], epochs, 0, start, start, max(start, deletes_from), records_from=records_from
    )
