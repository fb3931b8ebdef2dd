"""Look up the stored rows of a batch's keys, at a cost that follows the batch and not the table.

Every check of an append finds its rows here, in two steps. `collect_keys` measures the keys with one Spark job.
`look_up_rows` then reads only the files within their ranges, as a merge does, and joins those with the keys. Both
joins have a hint, because Spark underestimates a table of narrow rows and might broadcast it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.latest.fold import add_ranks, build_bucket
from lakelog.latest.fresh import TopicState, build_stored_sql, build_tail_sql, plan_pinned_query
from lakelog.latest.key_ranges import KeyField, find_ranges, list_key_fields
from lakelog.model.limits import BROADCAST_MAX_BYTES, BROADCAST_MAX_ROWS, SINGLE_TASK_MAX_RECORDS
from lakelog.model.names import quote_identifier
from lakelog.model.records import build_size_sql
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames
from lakelog.storage.joins import hint_batch
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row
    from pyspark.sql.types import DataType

# What a broadcast needs for each key, apart from the key's own bytes.
KEY_OVERHEAD_BYTES = 16


class FieldRanges(NamedTuple):
    """The values that some keys have in one field: inclusive ranges of encoded values, and perhaps NULL."""

    field: KeyField
    ranges: list[tuple[Any, Any]]
    has_null: bool

    def build_filter(self, path: str | None = None) -> str:
        """Build a predicate that matches the values, in the key's field or in another column with the same values."""
        field = self.field if path is None else KeyField(path, self.field.data_type)
        return field.build_filter(self.ranges, with_null=self.has_null)


@dataclass(frozen=True)
class KeySet:
    """The keys to look up. They are matched in every partition.

    Attributes:
        rows: A checkpoint of the column ``key``, without NULLs. A key may repeat.
        count: The number of ``rows``.
        octets: Their size in a broadcast.
        buckets: The buckets of the latest table in which they belong.
    """

    rows: DataFrame
    count: int
    octets: int
    buckets: list[int]
    fields: list[FieldRanges]

    @classmethod
    def collect(cls, rows: DataFrame, key_type: DataType, bucket: Column | None = None) -> KeySet:
        """Collect the column ``key`` of some rows.

        Cost: one pass over that column. More keys than one task takes are measured by a second job.
        """
        # The alias makes a new attribute, so that Spark can resolve a join of the rows with their own keys.
        keys = rows.filter("key IS NOT NULL").select(F.col("key").alias("key"))
        keys = frames.checkpoint_lazily(keys, ordered=False)
        fields = list_key_fields(key_type)
        measures = keys.select(
            F.expr(f"{build_size_sql('key', key_type)} + {KEY_OVERHEAD_BYTES}").alias("octets"),
            (F.lit(0) if bucket is None else bucket).alias("bucket"),
            *[F.expr(field.encoded).alias(f"field_{index}") for index, field in enumerate(fields)],
        )
        with plan_once(keys.sparkSession):
            totals = _summarize(measures.limit(SINGLE_TASK_MAX_RECORDS + 1), len(fields), "collect_set({0})")
            if is_large := totals["keys"] > SINGLE_TASK_MAX_RECORDS:
                totals = _summarize(measures, len(fields), "array(min({0}), max({0}))")
        ranges = []
        for index, field in enumerate(fields):
            values = totals[f"values_{index}"]
            found = find_ranges(values, 1) if is_large else find_ranges(values)
            ranges.append(FieldRanges(field, found, has_null=totals[f"known_{index}"] < totals["keys"]))
        return cls(keys, totals["keys"], totals["octets"] or 0, sorted(totals["buckets"]), ranges)

    def hint_join(self, rows: DataFrame) -> DataFrame:
        """Tell Spark how to join rows that are no larger than the keys: by a broadcast if small, else by a shuffle."""
        is_small = self.count <= BROADCAST_MAX_ROWS and self.octets <= BROADCAST_MAX_BYTES
        return hint_batch(rows, can_broadcast=is_small)

    def match(self, rows: DataFrame) -> DataFrame:
        """Keep the rows that have one of the keys. Only the keys are ever broadcast. With none, nothing is read."""
        if not self.count:
            return rows.filter("false")
        matched = rows.join(self.hint_join(self.rows), "key", "left_semi")
        # A join by name moves its column to the front.
        return matched.select(*map(quote_identifier, rows.columns))

    def scan(self, stored: DataFrame) -> DataFrame:
        """Like `match`, for the rows of a table. Files and row groups outside the keys' ranges are skipped."""
        return self.match(stored.filter(" AND ".join(field.build_filter() for field in self.fields) or "true"))


def _summarize(measures: DataFrame, fields: int, values_sql: str) -> Row:
    totals = ["count(*) AS keys", "sum(octets) AS octets", "collect_set(bucket) AS buckets"]
    for index in range(fields):
        totals += [f"{values_sql.format(f'field_{index}')} AS values_{index}", f"count(field_{index}) AS known_{index}"]
    return measures.selectExpr(*totals).collect()[0]


def collect_keys(log: TopicLog, rows: DataFrame) -> KeySet:
    """Collect the column ``key`` of some rows, to look it up in a topic. See `KeySet.collect`."""
    return KeySet.collect(rows, log.types.key, build_bucket(log))


def count_live_keys_roughly(log: TopicLog, state: TopicState) -> int:
    """Count the live keys from the merge counts, without a scan. A delete of a key that was not live makes it too low.

    Cost: if there are unmerged records, two lookups of their keys.
    """
    totals = state.progress.totals()
    merged = totals["inserted"] - totals["deleted"]
    if not state.tail_starts:
        return merged
    keys = collect_keys(log, plan_pinned_query(log, build_tail_sql(log, state)))
    before = 0 if state.progress.empty else _look_up_stored(log, state, keys).filter("NOT tombstone").count()
    return merged - before + look_up_rows(log, state, keys).filter("NOT tombstone").count()


def _look_up_stored(log: TopicLog, state: TopicState, keys: KeySet) -> DataFrame:
    buckets = ", ".join(map(str, keys.buckets or [0]))
    return keys.scan(
        plan_pinned_query(log, f"{build_stored_sql(log, state.progress.version)} AND bucket IN ({buckets})")
    )


def look_up_rows(log: TopicLog, state: TopicState, keys: KeySet) -> DataFrame:
    """Return the rows of `fresh.read_fresh_rows` that have one of the keys. Starts no Spark job.

    Like those, they include unmerged records, tombstones and remembered versions.

    Cost: a scan of the keys' ranges in the latest table and in the log's unmerged records. If there are such records,
    the matching rows are ranked.
    """
    sides = []
    if not state.progress.empty:
        stored = _look_up_stored(log, state, keys)
        if not state.tail_starts:
            return stored
        # A stored row precedes every unmerged record, whatever offset it has kept.
        sides.append(stored.withColumn("arrival", F.lit(-1).cast("bigint")))
    unmerged = keys.scan(plan_pinned_query(log, build_tail_sql(log, state)))
    sides.append(unmerged.withColumn("arrival", F.col("offset")))
    candidates = frames.union_all(sides).withColumnRenamed("offset", "own_offset")
    winners = add_ranks(log, candidates.withColumnRenamed("arrival", "offset")).filter("rank = best")
    return winners.withColumn("offset", F.col("own_offset")).select(*unmerged.columns)
