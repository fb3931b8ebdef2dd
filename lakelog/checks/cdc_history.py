"""Read the earlier records with which `cdc` compares a batch of change events.

A *history* has a topic's records and the valid ones of the batch, ordered by the column ``arrival``. The latest table
is included because retention may have removed a live row from the log. ``event`` and ``row_order`` are NULL for stored
records.

The log has no statistics for keys, so a history of some keys limits the log by offsets, as far as its `Reach` allows.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from enum import Enum, auto
from typing import TYPE_CHECKING

from lakelog.checks.known_keys import UNREADABLE
from lakelog.ingest.staging.spark import assign_partition
from lakelog.latest.fresh import TopicState, read_topic_state
from lakelog.latest.lookup import KeySet, collect_keys
from lakelog.latest.ordering_sql import build_from_offsets_sql
from lakelog.log import bronze
from lakelog.log.origins import ORIGIN_SQL, build_remembered_sql, read_header_sql
from lakelog.metadata.tail import LogEnd
from lakelog.model.changes import (
    LOADED_HEADER,
    LOGGED_HEADER,
    POSITION_HEADER,
    SEEN_HEADER,
    SNAPSHOT_HEADER,
    TRUNCATE_HEADER,
    build_header_sql,
)
from lakelog.model.limits import BROADCAST_MAX_ROWS
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, history, row_order, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

COLUMNS = ("partition", "key", "tombstone", "timestamp", "headers")
# For each log and epoch, the offsets among which this process has found no position. Within an epoch, records are only
# appended or removed, so that stays true. It spares each batch of a snapshot a search of all the batches before it.
_unpositioned: dict[tuple[str, str, int], Mapping[int, range]] = {}


class Reach(Enum):
    """Which of a key's stored records a history must have. It may have more."""

    # The one with the highest position, if that is above 0. The topic is ordered by position.
    HIGHEST_POSITION = auto()
    # The one with the highest version, and all that arrived after it.
    FROM_HIGHEST = auto()
    ALL = auto()


def read_history(log: TopicLog, rows: DataFrame) -> DataFrame:
    """Return the history of all keys. Cost: a scan of the keys and headers of the log and the latest table."""
    return _combine(log, _select_batch(log, rows), bronze.read_records(log), _read_latest(log))


def look_up_history(log: TopicLog, rows: DataFrame, wanted: DataFrame, reach: Reach) -> DataFrame:
    """Return the history of the keys of ``wanted``, which are some of a batch's ``rows``.

    Cost: a scan of the keys' ranges in the latest table, and in the part of the log that ``reach`` needs.
    """
    keys = collect_keys(log, wanted)
    batch = keys.match(_select_batch(log, rows))
    state = None
    with contextlib.suppress(*UNREADABLE):
        state = read_topic_state(log)
    if state is None:
        # The latest table does not tell which records it stands for.
        return _combine(log, batch, keys.scan(bronze.read_records(log)), keys.scan(_read_latest(log)))

    latest = _read_latest(log, state.progress.version)
    # Behind a barrier, the log may have a higher version than the latest table.
    has_highest = not log.rule.barriers
    if reach is Reach.HIGHEST_POSITION:
        if has_highest and not state.progress.empty:
            # Parquet's own statistics skip the row groups that have only snapshot rows.
            latest = latest.filter("version > 0")
        latest = keys.scan(latest)
        starts = _skip_unpositioned(log, state.end, state.tail_starts if has_highest else state.end.starts())
    else:
        latest = frames.checkpoint_lazily(keys.scan(latest.select(*COLUMNS, "offset", "version", "control")))
        starts = _find_starts(state, keys, latest, from_winners=has_highest and reach is Reach.FROM_HIGHEST)
    logged = bronze.read_records(log, at=state.end.version).filter(build_from_offsets_sql(starts))
    return _combine(log, batch, keys.scan(logged), latest)


def join_in_order(rows: DataFrame, found: DataFrame, records: int) -> DataFrame:
    """Left-join a batch of ``records`` rows by ``row_order``. Keep its order, because later steps number it again."""
    if records <= BROADCAST_MAX_ROWS:
        return rows.join(F.broadcast(found), "row_order", "left")
    partitions = row_order.count_partitions(rows, "row_order")
    return row_order.restore_partitions(rows.join(found, "row_order", "left"), "row_order", partitions)


def set_positions(rows: DataFrame, condition: str, position: str) -> DataFrame:
    """Give the rows that meet a condition another position. Both are SQL."""
    others = f"filter(coalesce(headers, array()), header -> NOT header.key <=> '{POSITION_HEADER}')"
    header = build_header_sql(POSITION_HEADER, position)
    return rows.withColumn("headers", F.expr(f"if({condition}, array_append({others}, {header}), headers)"))


def read_key_histories(log: TopicLog, rows: DataFrame, keys: DataFrame, reach: Reach) -> DataFrame:
    """Return the history of some keys. ``top`` is the record that ranked highest before each one, by position."""
    is_loaded = f"{read_header_sql(LOADED_HEADER)} IS NOT NULL AS is_loaded"
    record = f"struct(coalesce(position, 0L) AS position, arrival, seen_at, tombstone, {is_loaded})"
    earlier = "PARTITION BY partition, key ORDER BY arrival ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING"
    return look_up_history(log, rows, keys, reach).withColumn("top", F.expr(f"max({record}) OVER ({earlier})"))


def _find_starts(state: TopicState, keys: KeySet, latest: DataFrame, *, from_winners: bool) -> dict[int, int]:
    """Return the offsets from which to search the log, given the keys' rows in the latest table.

    A key without such a row has no merged record, so new keys never cost a search of the merged log.
    """
    starts = state.tail_starts
    if keys.count and not state.progress.empty:
        for partition, first in latest.groupBy("partition").agg(F.min("offset")).collect():
            starts[partition] = min(first or 0, state.progress.next[partition]) if from_winners else 0
    return starts


def _skip_unpositioned(log: TopicLog, end: LogEnd, starts: Mapping[int, int]) -> dict[int, int]:
    """Advance the offsets from which to search the log for positions, past the records known to have none."""
    identity = (str(log.table), log.uuid, end.epoch)
    searched = _unpositioned.get(identity, {})
    ends = end.ends()
    spans = {index: searched.get(index, range(0)) for index in starts}
    advanced = {index: spans[index].stop if start in spans[index] else start for index, start in starts.items()}
    unknown = {index: start for index, start in advanced.items() if start < ends[index]}
    if not unknown:
        return {}
    records = bronze.read_records(log, at=end.version).filter(build_from_offsets_sql(unknown))
    if not records.filter(f"{read_header_sql(POSITION_HEADER)} > 0").isEmpty():
        return unknown
    _unpositioned[identity] = {index: range(start, ends[index]) for index, start in starts.items()}
    return {}


def _read_latest(log: TopicLog, at: int | None = None) -> DataFrame:
    stored = tables.read(log.spark, log.silver) if at is None else history.read_pinned(log.spark, log.silver, at)
    return stored.filter("bucket >= 0")


def _select_batch(log: TopicLog, rows: DataFrame) -> DataFrame:
    return (
        rows.filter("problem IS NULL")
        .withColumn("partition", F.coalesce("partition", assign_partition(log, F.col("key"))))
        .selectExpr(*COLUMNS, "struct(true AS new, src, block, row_order) AS arrival", "event", "unranked", "row_order")
    )


def _combine(log: TopicLog, batch: DataFrame, logged: DataFrame, latest: DataFrame) -> DataFrame:
    stored = (*COLUMNS, "struct(false AS new, '' AS src, 0L AS block, offset AS row_order) AS arrival")
    remembered = f"{build_remembered_sql(log, latest)} AS position"
    derived = {
        "position": f"coalesce({read_header_sql(POSITION_HEADER)}, position)",
        "read_at": read_header_sql(SNAPSHOT_HEADER),
        "truncated_at": read_header_sql(TRUNCATE_HEADER),
        "logged_at": read_header_sql(LOGGED_HEADER),
        "seen_at": f"coalesce({read_header_sql(SEEN_HEADER)}, unix_millis(timestamp))",
        "origin": ORIGIN_SQL,
    }
    return (
        batch.unionByName(logged.selectExpr(*stored), allowMissingColumns=True)
        .unionByName(latest.selectExpr(*stored, remembered), allowMissingColumns=True)
        .withColumns({name: F.expr(sql) for name, sql in derived.items()})
    )
