"""Write generated histories to a topic, and read its tables in the reference model's format."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Any

from tests.oracle import Model, Record
from tests.strategies import Kind, Shape

if TYPE_CHECKING:
    from lakelog import Lake, Topic

_names = itertools.count(1)
Winners = dict[tuple[int, bytes], tuple[int, Record]]
PLAIN = Shape()


def fresh(
    lake: Lake, kind: Kind, *, partitions: int, shape: Shape = PLAIN, config: dict[str, Any] | None = None
) -> Topic:
    """Create a topic with the given rule and shape."""
    settings = {**kind.config, **shape.config, **(config or {})}
    return lake.create_topic(
        f"t{next(_names)}", key=shape.key, value=kind.value, partitions=partitions, config=settings
    )


def _json(octets: bytes | None) -> Any:
    return None if octets is None else {"hex": octets.hex()}


def ndjson(record: Record, partition: int, kind: Kind, shape: Shape) -> dict[str, Any]:
    """Convert a record to its NDJSON form."""
    value = record.value
    if kind.struct:
        value = None if value is None else {"v": value[0], "w": value[1]}
    else:
        value = _json(value)
    return {
        "key": shape.typed(record.key),
        "value": value,
        "timestamp": record.timestamp,
        "partition": partition,
        "tombstone": record.tombstone,
        "headers": [[name, _json(octets)] for name, octets in record.headers],
    }


def batch(pieces: dict[int, list[Record]], kind: Kind, shape: Shape = PLAIN) -> list[dict[str, Any]]:
    """Combine the records of several partitions into one request."""
    return [ndjson(record, partition, kind, shape) for partition, piece in pieces.items() for record in piece]


def _octets(value: Any) -> Any:
    if isinstance(value, (bytearray, bytes)):
        return bytes(value)
    return tuple(value) if value is not None else None


def _shown(row: Any) -> tuple[Any, ...]:
    headers = tuple((header["key"], _octets(header["value"])) for header in row["headers"] or [])
    return (_octets(row["value"]), row["ms"], headers, row["tombstone"])


def seen(record: Record) -> tuple[Any, ...]:
    """Return a record as it would be stored. A null value sets the tombstone flag."""
    return (record.value, record.timestamp, record.headers, record.deletes)


def silver(topic: Topic, at: int | None = None, shape: Shape = PLAIN) -> dict[tuple[int, bytes], tuple[Any, ...]]:
    """Map (partition, key) to (offset, value, timestamp, headers, tombstone). Fail on duplicate keys."""
    return stored(topic.rows(at), shape)


def stored(frame: Any, shape: Shape = PLAIN) -> dict[tuple[int, bytes], tuple[Any, ...]]:
    """Convert a DataFrame of latest-table rows to the format of `silver`."""
    from pyspark.sql import functions as F

    rows = frame.withColumn("ms", F.unix_millis("timestamp")).collect()
    found = {(row["partition"], shape.plain(row["key"])): (row["offset"], *_shown(row)) for row in rows}
    assert len(found) == len(rows), "silver holds one row per partition and key"
    return found


def wanted(model: Model, ends: dict[int, int] | None = None) -> dict[tuple[int, bytes], tuple[Any, ...]]:
    """Return the model's latest table in the format of `silver`."""
    return {key: (offset, *seen(record)) for key, (offset, record) in model.latest(ends).items()}


def log(frame: Any) -> dict[int, list[tuple[Any, ...]]]:
    """List each partition's records as (offset, key, value, timestamp, headers, tombstone), in DataFrame order."""
    from pyspark.sql import functions as F

    found: dict[int, list[tuple[Any, ...]]] = {}
    for row in frame.withColumn("ms", F.unix_millis("timestamp")).collect():
        found.setdefault(row["partition"], []).append((row["offset"], bytes(row["key"]), *_shown(row)))
    return found


def same(topic: Topic, model: Model, actual: dict[Any, Any], expected: dict[Any, Any]) -> None:
    """Assert equality. On failure, show the history of the first differing key or partition as a reproducer."""
    if actual == expected:
        return
    key = sorted(key for key in actual.keys() | expected.keys() if actual.get(key) != expected.get(key))[0]
    partition, of_key = key if isinstance(key, tuple) else (key, None)
    records = [
        (offset, record) for offset, record in enumerate(model.log.get(partition, [])) if of_key in (None, record.key)
    ]
    history = "\n".join(f"  {offset}: {record}" for offset, record in records)
    raise AssertionError(
        f"{topic.rule}: {key}: expected {expected.get(key)}, found {actual.get(key)}; its history:\n{history}"
    )
