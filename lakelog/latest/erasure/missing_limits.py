"""Derive what a topic had consumed at the erasures that do not record it. See `erased_inputs`.

Those are the erasures of releases up to 0.6.0, and those that a repair has listed again. An upgrade and a repair store
the result, so nothing else has to allow for them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Erasure, Note
from lakelog.latest.erasure.erased_inputs import Load, Positions, combine_positions, list_offsets, read_loads
from lakelog.metadata.tail import LogEnd
from lakelog.model.topic_log import TopicLog


def save_missing_limits(log: TopicLog, end: LogEnd, uuids: Sequence[str]) -> None:
    """Store the limits that are missing for the erasures of the topics with these ids."""
    erasures = erased.read_erasures(log.spark, log.root, *uuids)
    known = erased.read_notes(log, erased.LIMITS, uuids)
    erased.add(log.spark, log.root, _reconstruct_limits(log, end, erasures, known))


def reconstruct_positions(loads: Iterable[Load], times: Iterable[int]) -> Iterator[tuple[Positions, bool]]:
    """Yield, for each of some ascending times, the positions that have advanced and whether they are an estimate.

    Maintenance may have trimmed the entries around a time. The source's next entry then starts beyond the known
    position. The whole gap counts as consumed, because any part of it may hold erased values.
    """
    later = sorted(loads, key=lambda load: (load.entry.taken_ms, sum(load.starts.values())), reverse=True)
    known: Positions = {}
    for time in times:
        parts = []
        while later and later[-1].entry.taken_ms <= time:
            parts.append(later.pop().positions)
        known = combine_positions([known, *parts])
        next_loads = {load.source: load for load in later}
        starts = combine_positions(load.starts for load in next_loads.values())
        gaps = {name: start for name, start in starts.items() if start > known.get(name, 0)}
        yield combine_positions([*parts, gaps]), bool(gaps)


def _reconstruct_limits(log: TopicLog, end: LogEnd, erasures: Sequence[Erasure], known: Sequence[Note]) -> list[Note]:
    """Build the missing `erased.LIMITS` of erasures from the times in the ledger.

    A copy inherits the ledger with its times, so this also works for an ancestor's erasures. The notes belong to
    this topic, because the ancestor may have consumed other input since the copy.
    """
    noted = {note.id for note in known}
    missing = {item.id: item for item in erasures if item.id not in noted}.values()
    if not missing:
        return []
    found = reconstruct_positions(read_loads(log), [erasure.at for erasure in missing])
    notes: list[Note] = []
    for erasure, (positions, is_estimate) in zip(missing, found, strict=True):
        # An ancestor's log offsets need not be Kafka offsets.
        mirror = end.tails[0].state.mirror if erasure.uuid == log.uuid else None
        content = {
            "number": len(notes) - len(missing),
            "positions": combine_positions([positions, list_offsets(mirror, erasure.ends)]),
            "is_estimate": is_estimate,
        }
        notes.append(Note(log.uuid, erased.LIMITS, erasure.id, content, erasure.at))
    return notes
