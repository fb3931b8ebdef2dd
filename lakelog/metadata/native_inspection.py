"""Check the log's integrity without Spark. Counterpart of `metadata.inspection`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from lakelog.metadata.control_rows import parse_control
from lakelog.metadata.inspection import describe_problems
from lakelog.metadata.log_rows import STATE_SEGMENT
from lakelog.storage.deltars.table import Table

# Initial statistics of one batch in one partition: the records found, and what the batch's control row declares.
EMPTY_BATCH_STATS: Mapping[str, Any] = {
    "records": 0,
    "offsets": 0,
    "first": None,
    "last": None,
    "unmarked": 0,
    "end": None,
    "claimed": None,
    "holes": None,
}
BatchStats = dict[Any, dict[Any, dict[str, Any]]]


def find_problems(table: Table, partitions: int) -> list[str]:
    """Return one message per integrity problem in the log, like `inspection.check_log`.

    Cost: one scan of the log's offsets. Keeps one row per batch and partition in memory.
    """
    data_partitions = '("partition" IS NULL OR "partition" >= 0)'
    batches: BatchStats = {}
    for row in table.query_rows(
        'SELECT "partition", "batch", count(*) AS records, count(DISTINCT "offset") AS offsets,'
        ' min("offset") AS first, max("offset") AS last,'
        ' sum(CASE WHEN "segment" IS NULL OR "epoch" IS NULL THEN 1 ELSE 0 END) AS unmarked'
        f' FROM t WHERE {data_partitions} AND ("segment" IS NULL OR "segment" >= 0) AND "control" IS NULL GROUP BY 1, 2'
    ):
        batches.setdefault(row["partition"], {})[row["batch"]] = {**EMPTY_BATCH_STATS, **row}
    states: dict[Any, tuple[Any, ...]] = {}
    for row in table.query_rows(
        f'SELECT "partition", "segment", "offset", "epoch", "batch", "control" FROM t WHERE {data_partitions}'
        f' AND ("segment" IS NULL OR "segment" >= 0 OR "segment" = {STATE_SEGMENT}) AND "control" IS NOT NULL'
    ):
        content = parse_control(row)
        if row["segment"] == STATE_SEGMENT:
            if content.get("type", "segment") != "segment":
                order = (-(row["offset"] or 0), row["epoch"] or 0, row["control"])
                states[row["partition"]] = max(states.get(row["partition"], order), order)
            continue
        stats = batches.setdefault(row["partition"], {}).setdefault(row["batch"], dict(EMPTY_BATCH_STATS))
        if content.get("type") == "batch":
            declared = {"end": row["offset"], "claimed": content.get("records"), "holes": content.get("holes")}
            stats |= {
                name: max((value for value in (stats[name], new) if value is not None), default=None)
                for name, new in declared.items()
            }
    return [problem.message for problem in describe_problems(_summarize_partitions(batches, states), partitions)]


def _summarize_partitions(batches: BatchStats, states: Mapping[Any, tuple[Any, ...]]) -> Iterator[dict[str, Any]]:
    """Yield each partition's metrics in the format that `metadata.inspection` uses."""
    for partition in sorted({*batches, *states}, key=lambda partition: -1 if partition is None else partition):
        state = None
        if partition in states:
            _, epoch, control = states[partition]
            state = {"epoch": epoch, "control": control}
        content = {} if state is None else parse_control(state)
        # Records below this offset may have been removed.
        floor = max(content.get("cleaned") or 0, content.get("start") or 0)
        yield {"partition": partition, "state": state, **_count_anomalies(batches.get(partition, {}), floor)}


def _count_anomalies(batches: Mapping[Any, Mapping[str, Any]], floor: int) -> dict[str, Any]:
    """Count a partition's records and each kind of anomaly in its batches."""
    counts = dict.fromkeys(
        ("records", "repeated_offsets", "foreign_records", "records_without_batch", "missing", "between", "outside"), 0
    )
    for batch, stats in batches.items():
        counts["records"] += stats["records"]
        counts["repeated_offsets"] += stats["records"] - stats["offsets"]
        counts["foreign_records"] += stats["records"] if batch is None else stats["unmarked"]
        counts["records_without_batch"] += (
            stats["records"] - stats["unmarked"] if batch is not None and stats["end"] is None else 0
        )
    spans = sorted((stats["first"], stats["last"]) for stats in batches.values() if stats["first"] is not None)
    max_offset = -1
    for first, last in spans:
        # Batches with overlapping offset ranges have assigned the same offsets twice.
        counts["repeated_offsets"] += max(0, min(last, max_offset) - first + 1)
        max_offset = max(max_offset, last)
    ends = [(stats["last"] if stats["end"] is None else stats["end"], batch) for batch, stats in batches.items()]
    next_offset = 0
    for batch_end, batch in sorted((pair for pair in ends if pair[0] is not None), key=lambda pair: pair[0]):
        stats = batches[batch]
        end = stats["end"]
        claimed = stats["claimed"]
        if batch is not None and end is not None:
            counts["outside"] += stats["last"] is not None and stats["last"] > end
            if end >= floor:
                base_offset = end + 1 - (stats["records"] if claimed is None else claimed) - (stats["holes"] or 0)
                # If a batch straddles the floor, its records below the floor may have been removed.
                counts["missing"] += (
                    0 if claimed is None else max(0, claimed - max(floor - base_offset, 0) - stats["records"])
                )
                counts["between"] += max(0, base_offset - max(next_offset, floor))
        next_offset = batch_end + 1
    return {**counts, "first": spans[0][0] if spans else None}
