"""Roll (close) active segments without an append, on request or because they are idle."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from dataclasses import replace

from lakelog.log import state
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.cleaning_policy import MAX_CLOCK_LEAD_MS
from lakelog.model.retry import Attempts
from lakelog.model.segments import Tail
from lakelog.model.topic_log import TopicLog


def is_old(tail: Tail, roll_ms: int, now: int) -> bool:
    """Return whether the active segment is older than ``segment.ms`` or ``max.compaction.lag.ms`` allows.

    A first record from the future tells nothing about that. Once the segment is closed, the time of its append counts.
    """
    return tail.first_ms is not None and not -MAX_CLOCK_LEAD_MS <= now - tail.first_ms <= roll_ms


def select_rollable(end: LogEnd, predicate: Callable[[Tail], bool]) -> dict[int, Tail]:
    """Return the partitions whose active segment has records and satisfies ``predicate``."""
    with_records = (tail for tail in end.tails.values() if tail.batch is not None and tail.active < tail.end)
    return {tail.partition: tail for tail in with_records if predicate(tail)}


def simulate_roll(end: LogEnd, predicate: Callable[[Tail], bool]) -> LogEnd:
    """Return the log end that `roll` would produce, without writing."""
    tails = {
        index: replace(tail, state=replace(tail.state, rolled=tail.end))
        for index, tail in select_rollable(end, predicate).items()
    }
    return replace(end, tails={**end.tails, **tails})


def roll(log: TopicLog, predicate: Callable[[Tail], bool], *, now: int) -> dict[int, int]:
    """Close the non-empty active segments that satisfy ``predicate``. The next append starts a new segment.

    Returns:
        The base offset of the next segment in each rolled partition.

    Cost: one small file per rolled partition. Concurrent appends retry.
    """
    attempts = Attempts(log.name, "could not roll the log", effect="Nothing was changed.")
    while attempts.start_next():
        end = read_log_end(log, pin=True)
        state.require_writable(log, end)
        tails = select_rollable(end, predicate)
        states = {index: tail.state.next(uuid.uuid4().hex, rolled=tail.end) for index, tail in tails.items()}
        if not states or state.change_state(log, end, states, "roll", now=now):
            return {index: tail.end for index, tail in sorted(tails.items())}
