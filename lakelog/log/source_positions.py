"""Decide which of a source's ledger entries its position still depends on. No I/O.

A Kafka topic, a database or a Delta table gets an entry with each load. Its reader takes the highest value of each
field over all entries, so an entry that holds none of those values is superseded.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import Any


def find_superseded(states: Sequence[Mapping[str, Any] | None]) -> set[int]:
    """Return the indexes of the superseded entries, given the ``more`` of each. Of equal values, the last one counts.

    The entries of files and of streaming batches are never superseded, because each is looked up by its name.
    """
    highest: dict[Hashable, tuple[Any, int]] = {}
    positions = set()
    for index, state in enumerate(states):
        if state:
            for field, value in _list_fields(state).items():
                positions.add(index)
                if field not in highest or value >= highest[field][0]:
                    highest[field] = value, index
    return positions - {index for _, index in highest.values()}


def is_database_read(state: Mapping[str, Any]) -> bool:
    """Return whether a position belongs to a database table, which can be read only as it is now."""
    return "layout" in state


def parse_kafka_ranges(name: str, state: Mapping[str, Any]) -> dict[int, tuple[int, int]]:
    """Return the [first, end) offsets that a Kafka entry consumed. The entry is named after the previous position."""
    starts = {**dict(pair.split(":") for pair in name.split(",") if ":" in pair), **state["from"]}
    ranges = {int(index): (int(starts[index]), end) for index, end in state["to"].items() if index in starts}
    return {index: (first, end) for index, (first, end) in sorted(ranges.items()) if first < end}


def _list_fields(state: Mapping[str, Any]) -> dict[Hashable, Any]:
    if is_database_read(state):
        return {"number": state["number"]}
    if "offsets" in state:  # a table in a database's change stream
        return {(topic, partition): offset for topic, partition, offset in state["offsets"]}
    if isinstance(state.get("to"), int):  # a Delta table
        return {"version": state["to"]}
    fields: dict[Hashable, Any] = {
        (name, partition): value for name in ("to", "from", "last") for partition, value in state.get(name, {}).items()
    }
    if "caught_up_ms" in state:
        fields["caught_up_ms"] = state["caught_up_ms"]
    return fields
