"""Find how far the old job has read a source, from the versions and values of the adopted rows.

The job has applied an event that equals its row, and everything before that event. It has not applied an event that
would change a row. If a change precedes an applied event, the job has made a mistake or someone has edited the table,
and only the user knows which events are still to be applied.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.comparison.pairing import join_by_key
from lakelog.errors import Damaged, NotFound
from lakelog.sources.adoption import applied_events
from lakelog.sources.adoption.applied_events import NOWHERE, Evidence
from lakelog.sources.adoption.events import SourceEvents
from lakelog.sources.replay import Position, Replay
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# How often the source is read. Each OPTIMIZE or DELETE since the job's last batch may take a read of its own.
MAX_READS = 8
CONTRADICTED = "the table reflects some events, but not others that arrived with them or before them"


class UnknownPosition(Exception):
    """The rows do not tell the position. The argument says why."""


def find_position(source: SourceEvents, current: DataFrame) -> Position:
    """Return the position before which no event would change a row, and after which none has been applied.

    The search moves back from the source's end until the events before it agree with ``current``.

    Raises:
        UnknownPosition: There is no such position, or the table does not store the versions.
    """
    log = source.context.log
    replay = source.replay
    if current.isEmpty() or source.read(replay.end) is None:
        return replay.start
    if log.rule.versioned and not log.rule.columns:
        raise UnknownPosition("the topic has no ordering column")
    if source_only := applied_events.list_source_only_columns(log):
        raise UnknownPosition(f"the table does not store {', '.join(source_only)}")
    if applied_events.has_versions(log, source.volatile):
        return _search(source, current, needs_match=False)
    try:
        # A wrong mapping makes every event look new. With versions, the ties show that.
        return _search(source, current, needs_match=True)
    except UnknownPosition as error:
        raise UnknownPosition(f"the events have no ordering column, and {error}") from error.__cause__


def _search(source: SourceEvents, current: DataFrame, *, needs_match: bool) -> Position:
    log = source.context.log
    replay = source.replay
    position = replay.end
    expected_matches = 0
    for _ in range(MAX_READS):
        events = _read_past(source, position)
        evidence = {} if events is None else applied_events.collect_evidence(log, events, current, source.volatile)
        matches = sum(found.matches for found in evidence.values())
        if matches < expected_matches:
            raise UnknownPosition(CONTRADICTED)
        earlier = {
            partition: place
            for partition, found in evidence.items()
            if (place := step_back(replay, partition, found)) is not None
        }
        if not earlier:
            if needs_match and not matches:
                raise UnknownPosition("none of them equals its row")
            _require_no_hidden_change(replay, position, evidence, events, current)
            return position
        is_split = any(_is_partly_applied(replay, found) for found in evidence.values())
        expected_matches = 0 if is_split else matches
        position = {**position, **earlier}
    raise UnknownPosition("the source has been rewritten too often since the job's last batch")


def _read_past(source: SourceEvents, before: Position) -> DataFrame | None:
    try:
        with tables.translate_errors(str(source.source)):
            return source.read(before)
    except (NotFound, Damaged) as error:
        raise UnknownPosition("the source's earlier versions can no longer be read") from error


def step_back(replay: Replay, partition: int, found: Evidence) -> int | None:
    """Return an earlier place at which to look for a partition's position, or None if no event calls for one.

    Raises:
        UnknownPosition: An event that would change a row precedes an applied event.
    """
    if found.first_change is not None and found.first_change <= found.last_match:
        if replay.is_rewrite(found.last_match) or _is_partly_applied(replay, found):
            return found.last_match
        raise UnknownPosition(CONTRADICTED)
    shuffled = [place for place in found.ordered_places if place >= found.last_match and replay.is_rewrite(place)]
    if found.first_change is None and shuffled:
        # An old event that was written again would hide a newer one.
        return max(shuffled)
    if found.first_change is None and found.last_invalid > found.last_match:
        # The job may have failed on that record, so a load has to report it.
        return max(found.last_match + 1, replay.start[partition])
    return found.first_change


def _is_partly_applied(replay: Replay, found: Evidence) -> bool:
    """Return whether the job stopped inside a file or version, whose applied events can be repeated without harm."""
    place = found.last_match
    return found.first_change == found.first_update == place and found.last_tie < place and not replay.is_rewrite(place)


def _require_no_hidden_change(
    replay: Replay, position: Position, evidence: Mapping[int, Evidence], events: DataFrame | None, current: DataFrame
) -> None:
    """Raise `UnknownPosition` if a change without a newer version may lie between the last match and the position."""
    if any(found.last_tie > found.last_match for found in evidence.values()):
        raise UnknownPosition("an event has the same version as its row, or arrived with it, but has other values")
    last_match = max((found.last_match for found in evidence.values()), default=NOWHERE)
    if replay.has_removals(last_match, position):
        live = current.filter("NOT tombstone")
        if events is None or not join_by_key(live, events, "left_anti").isEmpty():
            raise UnknownPosition("the source has removed rows, and lacks keys that the table has")
