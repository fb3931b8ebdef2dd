"""Read the log (bronze) without Spark: end offsets, state, segments and records."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.cleaning.segments import Segments, of_control_rows
from lakelog.errors import InvalidRequest
from lakelog.log.notes import newest_note
from lakelog.log.rows import CLEANER_SEGMENT, RECORD_COLUMNS, STATE_SEGMENT
from lakelog.log.tail import LogEnd, clusters, is_newest, tails_of
from lakelog.model.kinds import Kind, struct
from lakelog.model.names import listed
from lakelog.model.segments import Tail
from lakelog.native import inspection
from lakelog.native.rows import Rows
from lakelog.native.shapes import shaped
from lakelog.native.table import Table

if TYPE_CHECKING:
    import pyarrow

PLACE = ("partition", "offset")
# Target size, in rows and file bytes, of a slice that is sorted in memory. A single file may exceed it.
SLICE, SLICE_OCTETS = 200_000, 64 << 20
IS_RECORD = '"partition" >= 0 AND "segment" >= 0 AND "control" IS NULL'


def log_end(table: Table, partitions: int) -> LogEnd:
    """Read each partition's log end at the opened version, like `log.tail.log_end`.

    Raises:
        Damaged: The log was modified outside lakelog, or its control rows are missing.

    Cost: reads the last commit file, and the data files from its recorded end offsets on. After a RESTORE to a
    timestamp, scans the log's offsets once.
    """
    all_partitions = list(range(partitions))

    def is_intact(candidate: Mapping[str, Any]) -> bool:
        return not inspection.problems(table, partitions) and is_newest(_tails(table, all_partitions, {}), candidate)

    version, metadata = newest_note(table.ref, table.history, is_intact)  # type: ignore[arg-type]
    hints = {int(partition): int(end) for partition, end in metadata.get("ends", {}).items()}
    tails = _tails(table, all_partitions, hints)
    below_hint = [partition for partition in all_partitions if tails[partition].end < hints.get(partition, 0)]
    if below_hint:
        tails |= _tails(table, below_hint, {})
    return LogEnd(version, tails, hints, metadata.get("batch"))


def _tails(table: Table, partitions: Sequence[int], hints: Mapping[int, int]) -> dict[int, Tail]:
    """Read each partition's tail from its last control rows, skipping files below the offsets in ``hints``."""
    states = table.records(
        f'SELECT "partition", "offset", "epoch", "batch", "control" FROM t WHERE "segment" = {STATE_SEGMENT}'
        f' AND "partition" IN ({listed(partitions)}) AND "control" IS NOT NULL'
    )
    newest: dict[int, tuple[Any, ...]] = {}
    for row in states:
        if '"type": "segment"' in row["control"]:
            continue
        order = (-row["offset"], row["epoch"], row["batch"] or "", row["control"])
        newest[row["partition"]] = max(newest.get(row["partition"], order), order)
    rows: list[tuple[Any, ...]] = [
        (partition, epoch, -1, {"offset": 0, "segment": 0, "batch": batch or None, "control": control})
        for partition, (_, epoch, batch, control) in newest.items()
    ]
    for min_offset, group in clusters({partition: hints.get(partition, 0) for partition in partitions}):
        from_clause = (
            f'FROM t WHERE "partition" IN ({listed(group)}) AND "segment" >= 0 AND "offset" >= {min_offset - 1}'
        )
        max_offsets = table.records(f'SELECT "partition", max("offset") AS top {from_clause} GROUP BY "partition"')
        last: dict[int, dict[str, Any]] = {}
        for row in table.records(
            f'SELECT "partition", "offset", "segment", "batch", "control" {from_clause} AND "control" IS NOT NULL'
        ):
            previous = last.get(row["partition"])
            if previous is None or _place(row) > _place(previous):
                last[row["partition"]] = row
        rows += [(row["partition"], None, row["top"], last.get(row["partition"])) for row in max_offsets]
    return tails_of(table.ref, partitions, rows)


def _place(row: Mapping[str, Any]) -> tuple[int, int, str, str]:
    return row["offset"], row["segment"], row["batch"] or "", row["control"]


def require_partition(table: Table, partition: int, partitions: int) -> None:
    """Raise `InvalidRequest` if the partition does not exist."""
    if not 0 <= partition < partitions:
        raise InvalidRequest(f"{table.ref}: there is no partition {partition}; partitions are 0 to {partitions - 1}.")


def records(table: Table, value: Kind, *, partition: int | None = None, offset: int | None = None) -> Rows:
    """Return log records from ``offset`` on, with `RECORD_COLUMNS` and values cast to the current type."""
    stored_schema = table.schema
    filters = [IS_RECORD]
    filters += [] if partition is None else [f'"partition" = {partition}']
    filters += [] if offset is None else [f'"offset" >= {offset}']

    def read(order_by: Sequence[str], limit: int | None) -> Iterator[pyarrow.RecordBatch]:
        names = ", ".join(f'"{name}"' for name in RECORD_COLUMNS)
        query = f"SELECT {names} FROM t WHERE {' AND '.join(filters)}"
        remaining = limit
        for slice_filter in slices(table.places(), limit, partition, offset) if tuple(order_by) == PLACE else [""]:
            for batch in table.batches(query + slice_filter + _ending(order_by, remaining)):
                yield batch.set_column(
                    RECORD_COLUMNS.index("value"),
                    "value",
                    shaped(batch.column("value"), stored_schema["value"].dataType, value),
                )
                remaining = remaining if remaining is None else remaining - batch.num_rows
            if remaining is not None and remaining <= 0:
                return

    return Rows(
        struct([(name, value if name == "value" else stored_schema[name].dataType) for name in RECORD_COLUMNS]), read
    )


def slices(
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
    rows, total_bytes, target_rows, last = 0, 0, SLICE if most is None else min(2 * most, SLICE), None
    for file_partition, min_offset, count, size in files:
        if partition is not None and file_partition != partition:
            continue
        position = (file_partition, min_offset)
        if (rows >= target_rows or total_bytes >= SLICE_OCTETS) and position != last:
            yield _between(after, position)
            after, rows, total_bytes, target_rows = position, 0, 0, min(4 * target_rows, SLICE)
        # A file that starts below the requested offset may contribute no rows, so do not count it.
        wanted = offset is None or min_offset >= offset
        rows, total_bytes, last = rows + wanted * count, total_bytes + wanted * size, position
    yield _between(after, None)


def _between(after: tuple[int, int] | None, before: tuple[int, int] | None) -> str:
    """Build the ``AND`` conditions for ``after <= (partition, offset) < before``."""
    conditions = ""
    if after is not None:
        conditions += f' AND ("partition" > {after[0]} OR ("partition" = {after[0]} AND "offset" >= {after[1]}))'
    if before is not None:
        conditions += f' AND ("partition" < {before[0]} OR ("partition" = {before[0]} AND "offset" < {before[1]}))'
    return conditions


def _ending(order_by: Sequence[str], limit: int | None) -> str:
    """Build the ORDER BY and LIMIT clauses."""
    sort_keys = ", ".join(f'"{name}" ASC NULLS FIRST' for name in order_by)
    return f"{f' ORDER BY {sort_keys}' if sort_keys else ''}{'' if limit is None else f' LIMIT {limit}'}"


def held_segments(table: Table, end: LogEnd) -> tuple[Segments, int]:
    """Return the log's segments, derived from its control rows, and its record count.

    Counterpart of `cleaning.segments.read`. Cost: reads the control column of every file.
    """
    control_columns = ", ".join(
        f'CASE WHEN "control" IS NOT NULL THEN "{name}" END AS "{name}"' for name in ("offset", "epoch")
    )
    rows = table.records(
        f'SELECT "partition", "segment", "control", {control_columns}, count(*) AS n FROM t WHERE "partition" >= 0'
        f' AND ("segment" >= 0 OR "segment" = {CLEANER_SEGMENT}) GROUP BY 1, 2, 3, 4, 5'
    )
    control_rows = [row for row in rows if row["control"] is not None for _ in range(row["n"])]
    segments = of_control_rows(
        ((row["partition"], row["segment"], row["offset"], row["epoch"], row["control"]) for row in control_rows), end
    )
    return segments, sum(row["n"] for row in rows if row["control"] is None and row["segment"] >= 0)


def oldest_age(table: Table, start: Mapping[int, int], ends: Mapping[int, int], now: int) -> int | None:
    """Return the age of the oldest unmerged record in milliseconds, or None if everything is merged."""
    unmerged = [
        ("", partition, start[partition], end) for partition, end in sorted(ends.items()) if end > start[partition]
    ]
    _, oldest_ms = within(table, unmerged).get("", (0, None))
    return None if oldest_ms is None else now - oldest_ms


def within(table: Table, spans: Sequence[tuple[str, int, int, int]]) -> dict[str, tuple[int, int | None]]:
    """Count the records in named offset ranges.

    Args:
        table: The log.
        spans: (name, partition, start offset, exclusive end offset) tuples. A name may have several ranges.

    Returns:
        For each name that has records: their count and earliest append time in milliseconds.

    Cost: one query on offsets and append times. Data skipping excludes files below the start offsets.
    """
    if not spans:
        return {}
    names = sorted({name for name, *_ in spans})
    start_offsets: dict[int, int] = {}
    for _, partition, low, _ in spans:
        start_offsets[partition] = min(low, start_offsets.get(partition, low))
    # Use a few coarse filters for data skipping. delta-rs cannot plan one filter each for thousands of partitions.
    skipping_filter = " OR ".join(
        f'("partition" IN ({listed(group)}) AND "offset" >= {min_offset})'
        for min_offset, group in clusters(start_offsets)
    )
    range_values = ", ".join(
        f"({names.index(name)}, {partition}, {low}, {high})" for name, partition, low, high in spans
    )
    rows = table.records(
        f"SELECT s.column1 AS name, count(*) AS records, arrow_cast(min(t.appended_at), 'Int64') AS us FROM t"
        f' JOIN (VALUES {range_values}) AS s ON t."partition" = s.column2'
        ' AND t."offset" >= s.column3 AND t."offset" < s.column4'
        f" WHERE {IS_RECORD} AND ({skipping_filter}) GROUP BY 1"
    )
    return {names[row["name"]]: (row["records"], None if row["us"] is None else int(row["us"]) // 1000) for row in rows}
