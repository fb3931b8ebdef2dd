"""Read the log's age, size and batch boundaries from its control rows."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from lakelog.metadata.log_rows import STATE_SEGMENT, open_log
from lakelog.metadata.tail import group_by_end_offset
from lakelog.model.names import format_sql_list
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables
from lakelog.storage.reader import TableReader
from lakelog.storage.statement import small_statement


def read_creation_time(log: TopicLog) -> int:
    """Return the log's creation time in milliseconds, from its first state row."""
    query = f"SELECT min(unix_millis(appended_at)) AS ms FROM t WHERE segment = {STATE_SEGMENT}"
    return int(open_log(log).select(query)[0]["ms"] or 0)


def count_bytes_between(log: TopicLog, first: Mapping[int, int], ends: Mapping[int, int]) -> int:
    """Return the size in bytes of the records from ``first`` to ``ends``, which must be batch boundaries."""
    spans = ", ".join(f"({index}, {first.get(index, 0)}, {ends.get(index, 0)})" for index in range(log.partitions))
    size = "CAST(get_json_object(control, '$.octets') AS BIGINT)"
    rows = open_log(log).select(f"""
        SELECT max(CASE WHEN `offset` >= r.low THEN {size} END) AS later,
               max(CASE WHEN `offset` < r.low THEN {size} END) AS earlier
        FROM t JOIN (VALUES {spans}) AS r(part, low, high)
          ON t.`partition` = r.part AND t.`offset` >= r.low - 1 AND t.`offset` < r.high
        WHERE segment >= 0 AND control IS NOT NULL AND `offset` >= {min(first.values(), default=0) - 1}
        GROUP BY `partition`, segment
    """)
    return sum(row["later"] - (row["earlier"] or 0) for row in rows if row["later"] is not None)


def read_batch_starts(log: TopicLog, batches: Collection[str]) -> dict[tuple[str, int], int]:
    """Return the first offset of each (batch ID, partition), for those of ``batches`` that are in the log."""
    if not batches:
        return {}
    rows = tables.read(log.spark, log.table).filter(
        (F.col("partition") >= 0) & (F.col("segment") >= 0) & F.col("control").isNotNull()
    )
    rows = rows.filter(F.col("batch").isin(sorted(batches)))
    records, holes = (
        F.coalesce(F.get_json_object("control", f"$.{name}").cast("bigint"), F.lit(0)) for name in ("records", "holes")
    )
    with tables.translate_errors(log.table), small_statement(log.spark):
        starts = rows.select("batch", "partition", (F.col("offset") + 1 - records - holes).alias("start")).collect()
    return {(row["batch"], row["partition"]): int(row["start"]) for row in starts if row["start"] is not None}


def count_in_ranges(
    bronze: TableReader, ranges: Sequence[tuple[str, int, int, int]]
) -> dict[str, tuple[int, int | None]]:
    """Count the records in named offset ranges, given as (name, partition, first offset, end).

    Returns:
        For each name that has records, their number and the earliest append time in milliseconds.

    Cost: one query over offsets and append times. Files before the ranges are skipped by their statistics.
    """
    if not ranges:
        return {}
    names = sorted({name for name, *_ in ranges})
    numbers = {name: number for number, name in enumerate(names)}
    starts: dict[int, int] = {}
    for _, index, start, _ in ranges:
        starts[index] = min(start, starts.get(index, start))
    # Skip files with a few conditions: delta-rs cannot plan one for each of thousands of partitions.
    pruning = " OR ".join(
        f"(`partition` IN ({format_sql_list(group)}) AND `offset` >= {least})"
        for least, group in group_by_end_offset(starts)
    )
    values = ", ".join(f"({numbers[name]}, {index}, {start}, {stop})" for name, index, start, stop in ranges)
    rows = bronze.select(f"""
        SELECT r.id, count(*) AS records, min(unix_millis(appended_at)) AS ms
        FROM t JOIN (VALUES {values}) AS r(id, part, low, high)
          ON t.`partition` = r.part AND t.`offset` >= r.low AND t.`offset` < r.high
        WHERE segment >= 0 AND control IS NULL AND ({pruning}) GROUP BY r.id
    """)
    return {names[row["id"]]: (row["records"], row["ms"]) for row in rows}
