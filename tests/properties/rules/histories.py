"""Random changes of a few days, for each kind of history. Versions, values and times often tie, or are missing."""

import datetime
from typing import NamedTuple

from tests.oracle import Record, Rule
from tests.properties.rules.period_model import DAY, DERIVED, TIME_HEADERS, Period, Shape, compute_periods

UTC = datetime.UTC
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND = datetime.timedelta(milliseconds=1)
FIRST_DAY = 19_417 * DAY
FIELDS = ("at", "rev", "plan", "note")
AT, REV, PLAN, NOTE = range(len(FIELDS))
TIMES = {"history.time": "true"}
BY_HEADER = {"compaction.strategy": "header", "compaction.strategy.header": "seq"}


class History(NamedTuple):
    """A kind of history: its model, the equivalent settings, and the type of the column ``at``."""

    name: str
    shape: Shape
    settings: dict[str, str]
    time_type: str = "TIMESTAMP"

    def __str__(self):
        return self.name

    @property
    def value(self):
        return f"at {self.time_type}, rev INT, plan STRING, note STRING"

    def encode_value(self, value):
        """Convert a record's value to the fields that a topic takes."""
        if value is None:
            return None
        at = value[AT] and to_datetime(value[AT])
        if at and self.time_type != "TIMESTAMP":
            at = at.date() if self.time_type == "DATE" else at.replace(tzinfo=None)
        return dict(zip(FIELDS, (at, *value[1:]), strict=True))


def order_by(names, unversioned="win_by_offset"):
    return {"compaction.strategy": "column", "compaction.strategy.column": names, "tombstone.unversioned": unversioned}


BY_AT = Shape(Rule("column", columns=(AT,), barriers=True), has_times=True, is_by_time=True)
BY_AT_AND_REV = BY_AT._replace(rule=Rule("column", columns=(AT, REV), barriers=True))
BY_REV = Shape(Rule("column", columns=(REV,), barriers=True))
TWO_COLUMNS = History("time-and-revision", BY_AT_AND_REV, order_by("at, rev") | TIMES)
ARRIVALS = History("dated-arrivals", Shape(Rule(), has_times=True), TIMES)
HISTORIES = (
    History("time", BY_AT, order_by("at")),
    History("local-time", BY_AT._replace(rule=Rule("column", columns=(AT,))), order_by("at", "lose"), "TIMESTAMP_NTZ"),
    History("date", BY_AT._replace(precision=DAY), order_by("at"), "DATE"),
    History("tracked", BY_AT._replace(tracked=(PLAN,)), order_by("at") | {"history.columns": "plan"}),
    History("struct-of-times", BY_AT_AND_REV, order_by("at, rev")),
    TWO_COLUMNS,
    History("revision", BY_REV, order_by("rev")),
    History("dated-revision", BY_REV._replace(has_times=True), order_by("rev") | TIMES),
    History("offset", Shape(Rule(), tracked=(REV, PLAN)), {"history.columns": "*,-note,-at"}),
    ARRIVALS,
    History("timestamp", Shape(Rule("timestamp"), has_times=True), {"compaction.strategy": "timestamp"}),
    History(
        "dated-header",
        Shape(Rule("header", header="seq"), has_times=True, tracked=(AT, REV, PLAN, NOTE)),
        BY_HEADER | TIMES,
    ),
)


def to_datetime(ms):
    return EPOCH + ms * MILLISECOND


def draw_record(draw, history, key):
    def draw_time(days, step):
        return FIRST_DAY + draw.randrange(0, days * DAY, step)

    at = draw_time(2, max(DAY // 2, history.shape.precision)) + (0 if history.time_type == "DATE" else 61_001)
    at = draw.choice([at, at, at, FIRST_DAY + DAY, FIRST_DAY + DAY, None])
    value = (at, draw.choice([1, 1, 2, None]), draw.choice(["a", "a", "b", None]), draw.choice("xxxy"))
    stated = to_datetime(draw_time(5, DAY // 2)).isoformat().encode()
    optional = {
        ("seq", draw.randrange(3).to_bytes(8, "big")): 0.8,
        (DERIVED, b"inherited"): 0.12,
        (TIME_HEADERS[0], draw.choice([stated, stated, b""])): 0.3,
        (TIME_HEADERS[1], to_datetime(draw_time(5, DAY // 2)).isoformat().encode()): 0.25,
    }
    headers = tuple(header for header, share in optional.items() if draw.random() < share)
    is_delete = draw.random() < 0.25
    value = None if is_delete and draw.random() < 0.5 else value
    return Record(key, value, draw_time(6, DAY // 4), headers, is_delete)


def expect_periods(history, records):
    """Map each key among (offset, record) pairs to its periods, in the order of their offsets."""
    by_key = {}
    for offset, record in records:
        by_key.setdefault(record.key, []).append((offset, record))
    periods = {key: sorted(compute_periods(history.shape, own)) for key, own in by_key.items()}
    return {key: own for key, own in periods.items() if own}


def to_period(row):
    """Convert a row of the history, as a dict, to the model's form."""
    return Period(row["_offset"], _to_bound(row["_valid_from"]), _to_bound(row["_valid_to"]), row["_is_current"])


def _to_bound(value):
    if isinstance(value, dict):
        return _to_bound(value["v0"])
    if isinstance(value, datetime.datetime):
        return (value.replace(tzinfo=value.tzinfo or UTC) - EPOCH) // MILLISECOND
    return (value - EPOCH.date()).days * DAY if isinstance(value, datetime.date) else value
