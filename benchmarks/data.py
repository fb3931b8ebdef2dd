"""Generate the input of the load and merge benchmarks: STRING keys in scattered order, with 100-byte payloads."""

from __future__ import annotations

from pathlib import Path

import duckdb

BATCH_RECORDS = 10_000
PAYLOAD = (
    "substr(md5({0}::VARCHAR) || md5(({0} + 1000000007)::VARCHAR) || md5(({0} + 2000000011)::VARCHAR)"
    " || md5(({0} + 3)::VARCHAR), 1, 100)"
)
KEY = "'k' || lpad(({0})::VARCHAR, 15, '0')"


def write_base(folder: Path, keys: int) -> Path:
    """Write the first load, which has the even key numbers in random order, and return its folder."""
    numbers = f"SELECT row_number() OVER () AS i, k FROM (FROM range({keys}) t(k) ORDER BY hash(k))"
    return _write(
        folder / "base",
        f"SELECT i AS id, {KEY.format('2 * k')} AS key, {PAYLOAD.format('i')} AS payload, 1000000 + i AS version"
        f" FROM ({numbers})",
    )


def write_batch(folder: Path, keys: int, number: int, *, narrow: bool = False) -> Path:
    """Write a batch of random keys, 10% new and 20% late, and return its folder.

    The keys of a ``narrow`` batch are within 1% of the key range, at a different place for each ``number``.
    """
    first, width = (keys * ((13 + 37 * number) % 99) // 100, keys // 100) if narrow else (0, keys)
    key = f"2 * ({first} + hash(i + {number * BATCH_RECORDS + keys}) % {width}) + (i % 10 = 9)::INT"
    version = f"CASE WHEN i % 10 < 2 THEN i ELSE {10**10 + number * BATCH_RECORDS} + i END"
    return _write(
        folder / f"{'narrow' if narrow else 'random'}-{number}",
        f"SELECT i AS id, {KEY.format(key)} AS key, {PAYLOAD.format(f'(i + {(number + 1) * 10**10})')} AS payload,"
        f" {version} AS version FROM range({BATCH_RECORDS}) t(i)",
    )


def _write(folder: Path, query: str) -> Path:
    """Write a query's result, unless an earlier run did."""
    if not (folder / "data.parquet").exists():
        folder.mkdir(parents=True, exist_ok=True)
        duckdb.connect().sql(query).write_parquet(str(folder / "_partial"), row_group_size=500_000)
        (folder / "_partial").rename(folder / "data.parquet")
    return folder
