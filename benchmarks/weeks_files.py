"""The files of `weeks`: a first load, and then changes that mostly go to the newest keys, as those of orders do."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
import pyarrow as pa

COLUMNS = ("id", "name", "note", "version")
NEW_SHARE = 0.2
# The updates go to this share of the keys, apart from the scattered ones.
NEWEST_SHARE = 0.02
LATE_SHARE = 0.1
DELETE_SHARE = 0.05
TEXT_BYTES = 16


class Workload(NamedTuple):
    """The table and its changes. ``scattered`` is the share of the updates that go to any key."""

    keys: int = 5_000_000
    changes: int = 25_000
    days: int = 14
    runs_a_day: int = 1
    scattered: float = 0
    has_uuid_keys: bool = False

    @property
    def runs(self) -> int:
        """The number of runs after the first load."""
        return self.days * self.runs_a_day


def generate_files(workload: Workload) -> Iterator[pa.Table]:
    """Yield a row for each key, and then the changes of each run. No two changes have the same version."""
    chance = np.random.default_rng(0)
    changes = workload.changes
    added = int(changes * NEW_SHARE)
    updated = changes - added

    def draw_texts(rows: int) -> pa.Array:
        digits = pa.py_buffer(chance.bytes(TEXT_BYTES * rows).hex().encode())
        return pa.Array.from_buffers(pa.binary(2 * TEXT_BYTES), rows, [None, digits]).cast("string")

    def build(numbers: np.ndarray, versions: np.ndarray, delete_share: float) -> pa.Table:
        rows = len(numbers)
        operations = pa.array(["U", "D"]).take((chance.random(rows) < delete_share).astype("int8"))
        columns = [ids.take(numbers), draw_texts(rows), draw_texts(rows), versions, operations]
        return pa.table(columns, names=[*COLUMNS, "op"])

    all_keys = workload.keys + workload.runs * added
    ids = draw_texts(all_keys) if workload.has_uuid_keys else pa.array(np.arange(all_keys))
    yield build(np.arange(workload.keys), np.zeros(workload.keys, "int64"), 0)
    for run in range(1, workload.runs + 1):
        known = workload.keys + (run - 1) * added
        newest = chance.integers(int(known * (1 - NEWEST_SHARE)), known, size=updated)
        anywhere = chance.integers(known, size=updated)
        existing = np.where(chance.random(updated) < workload.scattered, anywhere, newest)
        periods = np.where(chance.random(changes) < LATE_SHARE, chance.integers(run, size=changes), run)
        versions = (periods * (workload.runs + 1) + run) * changes + np.arange(changes)
        yield build(np.concatenate([existing, np.arange(known, known + added)]), versions, DELETE_SHARE)
