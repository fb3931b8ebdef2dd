"""The state of a reader that follows a log."""

from __future__ import annotations

from typing import Any

from tests.oracle import Model, Record, Rule
from tests.properties import topics

Held = dict[tuple[int, bytes], tuple[int, Record]]


def apply(model: Model, held: Held, log: dict[int, list[tuple[Any, ...]]]) -> None:
    """Apply records in log order. Each replaces its key's current record if it outranks it."""
    for partition, records in log.items():
        for offset, key, value, timestamp, headers, tombstone in records:
            record = Record(key, value, timestamp, headers, tombstone)
            best = held.get((partition, key))
            if best is None or model.beats(offset, record, best):
                held[partition, key] = (offset, record)


def load_state(rows: Any, rule: Rule) -> Held:
    """Convert table rows to consumer state, giving remembered versions the header or value the model needs."""
    versions = {
        (row["partition"], bytes(row["key"])): row["version"]
        for row in rows.select("partition", "key", "version").collect()
    }
    state = {}
    for place, (offset, value, timestamp, headers, tombstone) in topics.collect_latest(rows).items():
        version = versions[place]
        if tombstone and value is None and not headers and version is not None:
            if rule.strategy == "header":
                headers = ((rule.header, version.to_bytes(8, "big", signed=True)),)
            elif rule.strategy == "column":
                value = tuple(version) if len(rule.columns) > 1 else (version, None)
        state[place] = (offset, Record(place[1], value, timestamp, headers, tombstone))
    return state


def normalize_state(held: Held) -> dict[Any, Any]:
    return {key: (offset, *topics.normalize_record(record)) for key, (offset, record) in held.items()}
