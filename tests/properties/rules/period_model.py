"""The periods of one key, by the rules in docs/guides/history.md. It shares no code with lakelog.

Records are those of `tests.oracle`, and all times are in milliseconds.
"""

import datetime
import itertools
from dataclasses import dataclass
from typing import Any, NamedTuple

from tests.oracle import Record, Rule

DAY = 86_400_000
TIME_HEADERS = ("lakelog.dump.time", "lakelog.change.time")
DERIVED = "lakelog.version"


class Shape(NamedTuple):
    """What decides a topic's periods.

    Attributes:
        has_times: The bounds are times. Otherwise they are versions, or else offsets.
        is_by_time: The first ordering column is a time.
        precision: The smallest difference between two such times.
        tracked: The positions of the value's fields that must change for a period to start, or None.
    """

    rule: Rule
    has_times: bool = False
    is_by_time: bool = False
    precision: int = 1
    tracked: tuple[int, ...] | None = None


class Period(NamedTuple):
    """The offset of the record whose values a period shows, and its bounds."""

    offset: int
    start: Any
    end: Any
    is_current: bool


@dataclass
class Change:
    """A record with what the history knows of it.

    Attributes:
        own_time: The time in its version.
        time: When it takes effect, unless its version says so.
        is_revision: A later delivery has changed the row without advancing its version.
    """

    offset: int
    record: Record
    version: Any
    own_time: int | None
    time: int | None = None
    is_revision: bool = False

    @property
    def deletes(self):
        return self.record.deletes

    @property
    def is_derived(self):
        return any(name == DERIVED for name, _ in self.record.headers)

    @property
    def stated(self):
        """The texts of its time headers."""
        return [text for name, text in self.record.headers if name in TIME_HEADERS]

    @property
    def source_time(self):
        if not self.stated or not self.stated[-1]:
            return None
        return round(datetime.datetime.fromisoformat(self.stated[-1].decode()).timestamp() * 1000)


def compute_periods(shape, records):
    """Return the periods of a key's (offset, record) pairs, in the order of the rule."""
    changes = _rank(shape, records)
    if shape.has_times and shape.rule.strategy == "offset":
        _date_by_arrival(changes)
    elif shape.has_times:
        _date_by_version(shape, changes)
    groups = _group(shape, _drop_repeats(changes))
    periods = []
    for group, following in itertools.pairwise([*groups, None]):
        if not group[0].deletes:
            end = following and _find_end(shape, group[-1], following[0])
            periods.append(Period(group[-1].offset, _find_start(shape, group[0]), end, following is None))
    return periods


def _rank(shape, records):
    """Sort by the rule. Everything from a barrier on follows everything before it."""
    rule = shape.rule
    barriers = itertools.accumulate(rule.is_barrier(record) for _, record in records)
    ranked = sorted(zip(barriers, records, strict=True), key=lambda item: (item[0], rule.rank(item[1][1], item[1][0])))
    changes = []
    for _, (offset, record) in ranked:
        own_time = record.value[rule.columns[0]] if shape.is_by_time and record.value else None
        changes.append(Change(offset, record, rule.version(record), own_time))
    return changes


def _date_by_arrival(changes):
    """No change is earlier than the one before it, but a mere timestamp gives way to a later record's stated time."""
    times = []
    for index, change in enumerate(changes):
        stated_later = [later.source_time for later in changes[index:] if later.source_time is not None]
        times.append(change.source_time or min([change.record.timestamp, *stated_later]))
        change.time = max(times)


def _date_by_version(shape, changes):
    """Date the changes that their versions do not date. None is later than one that outranks it."""
    times = []
    floors = []
    original_time = None
    for index, change in enumerate(changes):
        rows = [earlier for earlier in changes[:index] if not earlier.deletes]
        previous = changes[index - 1] if index else None
        floors.append(change.own_time or _find_last(row.own_time for row in rows))
        kind = _classify(change, previous, rows)
        change.is_revision = kind.is_revision
        if not kind.is_redelivery:
            is_dated = change.own_time is not None and not kind.needs_time
            original_time = change.own_time if is_dated else _find_change_time(shape, change, floors[-1])
        times.append(original_time)
    for index, change in enumerate(changes):
        time = min(times[index:])
        # A delete without a time may end a period where it starts, which is the version of the row before it.
        has_fallback = change.own_time or (change.deletes and index and changes[index - 1].own_time)
        if not has_fallback or floors[index] is None or time > floors[index]:
            change.time = time


class _Kind(NamedTuple):
    needs_time: bool
    is_revision: bool = False
    is_redelivery: bool = False


def _classify(change, previous, rows):
    """Tell how a change relates to the one before it, and to the key's earlier ``rows``, which are not deletes."""
    inherits = change.is_derived and change.version == (previous and previous.version)
    if change.version is None or change.version != _find_last(row.version for row in rows):
        return _Kind(needs_time=inherits)
    if change.deletes:
        return _Kind(needs_time=True)
    is_unchanged = change.record.value == rows[-1].record.value
    if previous.deletes:
        return _Kind(needs_time=inherits or is_unchanged or bool(change.stated))
    seen = change.source_time or change.record.timestamp
    is_later = bool(change.stated) and (previous.source_time is None or seen > previous.source_time)
    if is_later and not is_unchanged:
        return _Kind(needs_time=True, is_revision=True)
    return _Kind(needs_time=inherits, is_redelivery=not inherits)


def _find_change_time(shape, change, floor):
    """Return the time that the source states, or else the record's timestamp, but none before ``floor``."""
    stated = change.source_time
    time = change.record.timestamp
    if stated is not None and (floor is None or stated > floor):
        time = stated
    elif stated is not None and floor < stated + DAY:
        # The row changed on the day of the dump, so the dump was taken later on that day.
        time = min(time, stated + DAY)
    return max(time - time % shape.precision, floor or 0)


def _find_last(values):
    return next((value for value in reversed(list(values)) if value is not None), None)


def _drop_repeats(changes):
    """Drop a change that the next one replaces, and one without a version of its own that changes nothing."""
    kept = []
    for previous, change, following in zip([None, *changes], changes, [*changes[1:], None], strict=False):
        is_unchanged = (
            previous and not (previous.deletes or change.deletes) and previous.record.value == change.record.value
        )
        is_repeat = is_unchanged and (change.version is None or change.is_derived)
        if not is_repeat and not (following and _replaces(following, change)):
            kept.append(change)
    return kept


def _replaces(change, previous):
    if change.version is None or change.version != previous.version or change.deletes or change.is_derived:
        return False
    return change.time is None or not (previous.deletes or change.is_revision)


def _group(shape, changes):
    """Join the successive changes that agree in the tracked columns."""

    def identify(change):
        if shape.tracked is None or change.deletes:
            return change.offset
        return [change.record.value[index] for index in shape.tracked]

    return [list(group) for _, group in itertools.groupby(changes, identify)]


def _find_start(shape, change):
    """Return a bound: a time, an offset, or a version as the tuple of its columns."""
    if shape.has_times:
        return change.time or change.own_time
    if shape.rule.strategy == "offset":
        return change.offset
    if change.version is None or shape.rule.strategy != "column":
        return change.version and change.version[0]
    fields = tuple(change.record.value[index] for index in shape.rule.columns)
    return fields if len(fields) > 1 else fields[0]


def _find_end(shape, last, following):
    if shape.has_times and following.deletes and following.version is None:
        return following.time or last.own_time
    return _find_start(shape, following)
