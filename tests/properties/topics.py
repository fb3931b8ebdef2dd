"""Write generated histories to a topic, and read its tables in the reference model's format."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Any

from tests.oracle import Model, Record
from tests.strategies import Layout, RuleCase

if TYPE_CHECKING:
    from lakelog import Lake, Topic

_names = itertools.count(1)
Winners = dict[tuple[int, bytes], tuple[int, Record]]
PLAIN = Layout()


def create_topic(
    lake: Lake, kind: RuleCase, *, partitions: int, shape: Layout = PLAIN, config: dict[str, Any] | None = None
) -> Topic:
    """Create a topic with the given rule and shape."""
    settings = {**kind.config, **shape.config, **(config or {})}
    return lake.create_topic(
        f"t{next(_names)}", key=shape.key, value=kind.value, partitions=partitions, settings=settings
    )


def _encode_bytes(octets: bytes | None) -> Any:
    return None if octets is None else {"hex": octets.hex()}


def to_ndjson(record: Record, partition: int, kind: RuleCase, shape: Layout) -> dict[str, Any]:
    """Convert a record to its NDJSON form."""
    value = record.value
    if kind.struct:
        value = None if value is None else {"v": value[0], "w": value[1]}
    else:
        value = _encode_bytes(value)
    return {
        "key": shape.typed(record.key),
        "value": value,
        "timestamp": record.timestamp,
        "partition": partition,
        "tombstone": record.tombstone,
        "headers": [[name, _encode_bytes(octets)] for name, octets in record.headers],
    }


def build_batch(pieces: dict[int, list[Record]], kind: RuleCase, shape: Layout = PLAIN) -> list[dict[str, Any]]:
    """Combine the records of several partitions into one request."""
    return [to_ndjson(record, partition, kind, shape) for partition, piece in pieces.items() for record in piece]


def _normalize_value(value: Any) -> Any:
    if isinstance(value, (bytearray, bytes)):
        return bytes(value)
    return tuple(value) if value is not None else None


def _normalize_row(row: Any) -> tuple[Any, ...]:
    headers = tuple((header["key"], _normalize_value(header["value"])) for header in row["headers"] or [])
    return (_normalize_value(row["value"]), row["ms"], headers, row["tombstone"])


def normalize_record(record: Record) -> tuple[Any, ...]:
    """Return a record as it would be stored. A null value sets the tombstone flag."""
    return (record.value, record.timestamp, record.headers, record.deletes)


def read_silver(topic: Topic, at: int | None = None, shape: Layout = PLAIN) -> dict[tuple[int, bytes], tuple[Any, ...]]:
    """Map (partition, key) to (offset, value, timestamp, headers, tombstone). Fail on duplicate keys."""
    return collect_latest(topic.rows(at), shape)


def collect_latest(frame: Any, shape: Layout = PLAIN) -> dict[tuple[int, bytes], tuple[Any, ...]]:
    """Convert a DataFrame of latest-table rows to the format of `read_silver`."""
    from pyspark.sql import functions as F

    rows = frame.withColumn("ms", F.unix_millis("timestamp")).collect()
    actual = {(row["partition"], shape.plain(row["key"])): (row["offset"], *_normalize_row(row)) for row in rows}
    assert len(actual) == len(rows), "silver holds one row per partition and key"
    return actual


def compute_expected(model: Model, ends: dict[int, int] | None = None) -> dict[tuple[int, bytes], tuple[Any, ...]]:
    """Return the model's latest table in the format of `read_silver`."""
    return {key: (offset, *normalize_record(record)) for key, (offset, record) in model.latest(ends).items()}


def read_log(frame: Any) -> dict[int, list[tuple[Any, ...]]]:
    """List each partition's records as (offset, key, value, timestamp, headers, tombstone), in DataFrame order."""
    from pyspark.sql import functions as F

    by_partition: dict[int, list[tuple[Any, ...]]] = {}
    for row in frame.withColumn("ms", F.unix_millis("timestamp")).collect():
        by_partition.setdefault(row["partition"], []).append((row["offset"], bytes(row["key"]), *_normalize_row(row)))
    return by_partition


def assert_same(topic: Topic, model: Model, actual: dict[Any, Any], expected: dict[Any, Any]) -> None:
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
