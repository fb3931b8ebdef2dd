"""The Parquet files of changes with which lakelog and AUTO CDC are compared."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

FILE_SCHEMA = pa.schema({"id": "int64", "note": "string", "amount": "int64", "version": "int64", "op": "string"})
LATE_SHARE = 0.4
DELETE_SHARE = 0.2
REPEATED_SHARE = 0.02
TEXT_BYTES = 16
# The time of version 0, in seconds since 1970.
FIRST_SECOND = 1_500_000_000


class Change(NamedTuple):
    """A row of an input file."""

    id: int | None
    note: str | None
    amount: int | None
    version: int | None
    op: str | None = "U"


def deliver(folder: Path, changes: Iterable[Change]) -> Path:
    """Write changes as the next file of a directory."""
    return write_next_file(folder, to_table(changes))


def to_table(changes: Iterable[Change]) -> pa.Table:
    """Convert changes to the rows of a file."""
    return pa.Table.from_pylist([change._asdict() for change in changes], FILE_SCHEMA)


def date_versions(rows: pa.Table) -> pa.Table:
    """Replace each version by a time, like that of a column ``updated_at``. A step is a millisecond."""
    micros = (FIRST_SECOND * 1000 + rows["version"].to_numpy()) * 1000
    return rows.set_column(rows.column_names.index("version"), "version", pa.array(micros, pa.timestamp("us", "UTC")))


def write_next_file(folder: Path, rows: pa.Table) -> Path:
    """Write a table as the next file of a directory."""
    folder.mkdir(exist_ok=True)
    number = len(list(folder.iterdir())) + 1
    file = folder / f"{number:04}.parquet"
    pq.write_table(rows, file)
    # A run does not rely on the modification time of a file that has just been written.
    os.utime(file, (number, number))
    return file


def generate_files(
    keys: int, changes: int, count: int, *, has_text_keys: bool = False, hot_share: float = 0
) -> Iterator[pa.Table]:
    """Yield a row for each key, and then ``count - 1`` files of changes to twice as many scattered keys as changes.

    A late change belongs to the period of an earlier file. Only exact repeats share a version, because AUTO CDC does
    not define the winner of a tie within a batch. ``hot_share`` of the changes go to a single key.
    """
    chance = np.random.default_rng(0)

    def draw_texts(rows: int) -> pa.Array:
        digits = pa.py_buffer(chance.bytes(TEXT_BYTES * rows).hex().encode())
        return pa.Array.from_buffers(pa.binary(2 * TEXT_BYTES), rows, [None, digits]).cast("string")

    def build(numbers: np.ndarray, versions: np.ndarray, delete_share: float) -> pa.Table:
        rows = len(numbers)
        operations = pa.array(["U", "D"]).take((chance.random(rows) < delete_share).astype("int8"))
        columns = [ids.take(numbers), draw_texts(rows), chance.integers(100_000, size=rows), versions, operations]
        return pa.table(columns, names=FILE_SCHEMA.names)

    ids = draw_texts(keys) if has_text_keys else pa.array(np.arange(keys))
    yield build(np.arange(keys), np.zeros(keys, "int64"), 0)
    active = chance.choice(keys, min(keys, 2 * changes), replace=False)
    for number in range(1, count):
        numbers = np.where(chance.random(changes) < hot_share, active[0], chance.choice(active, changes))
        periods = np.where(chance.random(changes) < LATE_SHARE, chance.integers(number, size=changes), number)
        table = build(numbers, (periods * count + number) * changes + np.arange(changes), DELETE_SHARE)
        repeats = table.take(chance.choice(changes, int(changes * REPEATED_SHARE), replace=False))
        yield pa.concat_tables([table, repeats])
