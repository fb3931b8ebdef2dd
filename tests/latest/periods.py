"""Read a topic's periods with both engines."""

import datetime

import pyarrow

from lakelog import Lake

UTC = datetime.UTC


def read_both(topic):
    """Return the history's rows, on which Spark and the reader without a JVM must agree, ids and types included."""
    by_spark = topic.history(fresh=True).toArrow()
    native = pyarrow.table(Lake(topic.root).topic(topic.name).history(fresh=True).toArrow())
    assert by_spark.column_names == native.column_names
    rows = [sorted(table.to_pylist(), key=lambda row: row["_offset"]) for table in (by_spark, native)]
    assert rows[0] == rows[1]
    return rows[0]


def format_bound(time):
    """Shorten a time in March 2023 to its day, with the hour unless that is midnight."""
    if time is None or (time.year, time.month) != (2023, 3):
        return time
    return f"{time.day} {time.hour}h" if getattr(time, "hour", 0) else time.day


def list_periods(topic, column="plan"):
    """List each key's periods as (value, start, end)."""
    periods = {}
    for row in sorted(read_both(topic), key=lambda row: (row["_valid_from"], row["_is_current"])):
        assert row["_is_current"] == (row["_valid_to"] is None)
        bounds = map(format_bound, (row["_valid_from"], row["_valid_to"]))
        periods.setdefault(row["id"], []).append((row[column], *bounds))
    return periods


def to_ms(day, hour=0):
    return int(datetime.datetime(2023, 3, day, hour, tzinfo=UTC).timestamp() * 1000)
