"""Append records and read the live rows."""

from __future__ import annotations

from typing import Any

from lakelog import Topic

CLEANED = {"min.cleanable.dirty.ratio": 0}


def append_records(topic: Topic, **values: str | None) -> None:
    topic.append(
        [{"key": key, "value": value} if value else {"key": key, "tombstone": True} for key, value in values.items()]
    )


def read_live(topic: Topic, column: str = "value") -> dict[Any, Any]:
    """Return the live rows as a key-to-value mapping. Fail on duplicate keys."""
    rows = topic.latest().collect()
    actual = {row["key"]: row[column] for row in rows}
    assert len(rows) == len(actual)
    return actual
