"""Read log records without a JVM."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from lakelog.metadata.log_rows import RECORD_COLUMNS
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.storage.deltars.arrow_types import evolve_array
from lakelog.storage.deltars.rows import Rows
from lakelog.storage.deltars.table import Table

if TYPE_CHECKING:
    import pyarrow

POSITION_COLUMNS = ("partition", "offset")
# Target size, in rows and file bytes, of a slice that is sorted in memory. A single file may exceed it.
SLICE_ROWS = 200_000
SLICE_BYTES = 64 << 20
IS_RECORD = '"partition" >= 0 AND "segment" >= 0 AND "control" IS NULL'


def read_records(
    table: Table, value: DeltaType, *, partition: int | None = None, offset: int | None = None, end: int | None = None
) -> Rows:
    """Return log records in [``offset``, ``end``), with `RECORD_COLUMNS` and values cast to the current type."""
    stored_schema = table.schema
    filters = [IS_RECORD]
    filters += [] if partition is None else [f'"partition" = {partition}']
    filters += [] if offset is None else [f'"offset" >= {offset}']
    filters += [] if end is None else [f'"offset" < {end}']

    def read(order_by: Sequence[str], limit: int | None) -> Iterator[pyarrow.RecordBatch]:
        names = ", ".join(f'"{name}"' for name in RECORD_COLUMNS)
        query = f"SELECT {names} FROM t WHERE {' AND '.join(filters)}"
        remaining = limit
        for slice_filter in (
            plan_slices(table.list_record_files(), limit, partition, offset)
            if tuple(order_by) == POSITION_COLUMNS
            else [""]
        ):
            for batch in table.query_batches(query + slice_filter + _build_order_and_limit(order_by, remaining)):
                yield batch.set_column(
                    RECORD_COLUMNS.index("value"),
                    "value",
                    evolve_array(batch.column("value"), stored_schema["value"].dataType, value),
                )
                remaining = remaining if remaining is None else remaining - batch.num_rows
            if remaining is not None and remaining <= 0:
                return

    return Rows(
        build_struct([(name, value if name == "value" else stored_schema[name].dataType) for name in RECORD_COLUMNS]),
        read,
    )


def plan_slices(
    files: Iterable[tuple[int, int, int, int]],
    most: int | None,
    partition: int | None = None,
    offset: int | None = None,
) -> Iterator[str]:
    """Yield filters that split the log into consecutive slices, each small enough to sort in memory.

    Args:
        files: Sorted (partition, minimum offset, rows, bytes) of each data file.
        most: The number of records requested, or None for all. The first slice covers twice as many rows, to allow
            for control rows, and later slices grow. A small limit therefore opens only the first files.
        partition: The only partition to read, if any.
        offset: The first offset to read, if any.
    """
    after: tuple[int, int] | None = None
    rows = 0
    total_bytes = 0
    target_rows = SLICE_ROWS if most is None else min(2 * most, SLICE_ROWS)
    last = None
    for file_partition, min_offset, count, size in files:
        if partition is not None and file_partition != partition:
            continue
        position = (file_partition, min_offset)
        if (rows >= target_rows or total_bytes >= SLICE_BYTES) and position != last:
            yield _build_range_filter(after, position)
            after = position
            rows = 0
            total_bytes = 0
            target_rows = min(4 * target_rows, SLICE_ROWS)
        # A file that starts below the requested offset may contribute no rows, so do not count it.
        wanted = offset is None or min_offset >= offset
        rows = rows + wanted * count
        total_bytes = total_bytes + wanted * size
        last = position
    yield _build_range_filter(after, None)


def _build_range_filter(after: tuple[int, int] | None, before: tuple[int, int] | None) -> str:
    """Build the ``AND`` conditions for ``after <= (partition, offset) < before``."""
    conditions = ""
    if after is not None:
        conditions += f' AND ("partition" > {after[0]} OR ("partition" = {after[0]} AND "offset" >= {after[1]}))'
    if before is not None:
        conditions += f' AND ("partition" < {before[0]} OR ("partition" = {before[0]} AND "offset" < {before[1]}))'
    return conditions


def _build_order_and_limit(order_by: Sequence[str], limit: int | None) -> str:
    """Build the ORDER BY and LIMIT clauses."""
    sort_keys = ", ".join(f'"{name}" ASC NULLS FIRST' for name in order_by)
    return f"{f' ORDER BY {sort_keys}' if sort_keys else ''}{'' if limit is None else f' LIMIT {limit}'}"
