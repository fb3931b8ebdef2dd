"""The history that readers should see, from the deliveries that are in effect. It shares no code with lakelog."""

import datetime
import itertools
from typing import Any, NamedTuple

from tests.properties.incidents.feeds import FIRST_DAY
from tests.properties.incidents.sources import DUMPS, UNORDERED


class Period(NamedTuple):
    """A quantity that a key has had. The bounds are revisions, or the dates of files. A current one has no end."""

    id: int
    qty: int
    start: Any
    end: Any


def compute_periods(model, loads):
    """Return the sorted periods of some loads, without the erased changes."""
    if model.source.kind == DUMPS:
        events = _compare_dumps(model, sorted(number for load in loads for number in load.numbers))
    elif model.source.kind == UNORDERED:
        events = [
            (change.id, _date_delivery(number), None if change.op == "D" else change.qty)
            for load in loads
            for number in load.numbers
            for change in model.deliveries[number]
            if change not in model.erased
        ]
    else:
        changes = {change for load in loads for change in load.changes} - model.erased
        events = [(change.id, change.rev, None if change.op == "D" else change.qty) for change in changes]
    periods = []
    for key, group in itertools.groupby(sorted(events, key=lambda event: event[:2]), lambda event: event[0]):
        _, times, quantities = zip(*group, strict=True)
        periods += map(Period, itertools.repeat(key), quantities, times, [*times[1:], None])
    return sorted((period for period in periods if period.qty is not None), key=order_periods)


def order_periods(period):
    return period.id, period.start, period.end is None


def _date_delivery(number):
    return datetime.datetime.combine(FIRST_DAY + datetime.timedelta(number), datetime.time(), datetime.UTC)


def _compare_dumps(model, numbers):
    """Yield the key, the time and the new quantity, or None, of each difference between successive dumps."""
    before = {}
    for number in numbers:
        time = _date_delivery(number)
        rows = {change.id: change.qty for change in model.deliveries[number] if change not in model.erased}
        yield from ((key, time, rows.get(key)) for key in before | rows if before.get(key) != rows.get(key))
        before = rows
