"""Read and check a log that several processes wrote."""

from __future__ import annotations

from typing import Any


def read_log(topic: Any) -> dict[int, list[tuple[int, str]]]:
    """Return each partition's (offset, key) pairs in order."""
    by_partition: dict[int, list[tuple[int, str]]] = {}
    for row in topic.read().select("partition", "offset", "key").collect():
        by_partition.setdefault(row["partition"], []).append((row["offset"], row["key"]))
    return by_partition


def assert_contiguous_and_unique(topic: Any, records: dict[int, int]) -> dict[int, list[str]]:
    """Assert the record counts, contiguous offsets from 0 and unique keys. Return the keys in order."""
    by_partition = read_log(topic)
    assert {partition: len(rows) for partition, rows in by_partition.items()} == records, (
        "a record was lost or duplicated"
    )
    for partition, rows in by_partition.items():
        assert [offset for offset, _ in rows] == list(range(len(rows))), partition
        assert len({key for _, key in rows}) == len(rows), partition
    return {partition: [key for _, key in rows] for partition, rows in by_partition.items()}
