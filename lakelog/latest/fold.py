"""Rank the records in a range of the log to find each key's winner.

A record counts as late if it loses to the best record before it in the log, whether that one is in the same range or
already in the latest table. The counts therefore do not depend on how the log is split into merges.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

from lakelog.latest import plans
from lakelog.latest.key_ranges import MAX_RANGES, find_ranges, list_key_fields
from lakelog.latest.plans import Plan
from lakelog.log import bronze
from lakelog.metadata.log_rows import RECORD_COLUMNS
from lakelog.model.limits import (
    BROADCAST_MAX_BYTES,
    BROADCAST_MAX_ROWS,
    SHORT_KEY_BYTES,
    SINGLE_TASK_MAX_RECORDS,
    weigh_records,
)
from lakelog.model.records import Types, build_size_sql, sum_header_bytes
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, joins
from lakelog.storage.statement import plan_once, small_statement

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

KEY_HASH = "key_hash"


@dataclass(frozen=True)
class RankedRange:
    """A ranked range of the log, ready to be compared with the latest table. Both DataFrames are checkpointed.

    Attributes:
        types: The topic's key and value types.
        rows: The records with their ``rank``, their key's ``best`` rank and, for versioned rules, the best rank
            ``before`` them. For a large range under the ``offset`` strategy, only the winners.
        size: An upper bound on the number of records.
        records: All records, if ``rows`` has only the winners.
        estimated_bytes: An estimate of their size, or 0.
    """

    types: Types
    rows: DataFrame
    size: int
    records: DataFrame | None = None
    estimated_bytes: int = 0

    @property
    def fits_one_task(self) -> bool:
        """Whether the records are few and small enough to be ranked and written without a shuffle."""
        return weigh_records(self.size, self.estimated_bytes) <= SINGLE_TASK_MAX_RECORDS

    def is_winner(self) -> Column:
        """Build the condition that a row wins its key within the range."""
        return F.col("key").isNotNull() & (F.col("rank") == F.col("best"))

    def hint_join(self, frame: DataFrame, *wide_columns: str) -> DataFrame:
        """Make a join broadcast a DataFrame if it is small enough for the driver's memory, and otherwise shuffle.

        Args:
            frame: Has at most one row per winner.
            wide_columns: Which of ``key`` and ``value`` it includes. Its other columns are assumed to be small.
        """
        return joins.hint_batch(frame, can_broadcast=self.can_broadcast(*wide_columns))

    def can_broadcast(self, *wide_columns: str) -> bool:
        """Return whether the winners, with ``key``, ``value`` or both, are small enough for the driver's memory."""
        return (
            self.size <= BROADCAST_MAX_ROWS and sum(self.octets[side] for side in wide_columns) <= BROADCAST_MAX_BYTES
        )

    @property
    def octets(self) -> dict[str, int]:
        """The bytes in the winners' keys (``key``) and values and headers (``value``)."""
        return {side: int(self._summary[side] or 0) for side in ("key", "value")}

    @property
    def winners(self) -> int:
        """The number of winners, which is that of the distinct keys in each partition."""
        return int(self._summary["winners"])

    @property
    def shuffles_little(self) -> bool:
        """Whether the rows are in one task, and join the latest table without a shuffle of it."""
        return self.fits_one_task and self.octets["key"] <= BROADCAST_MAX_BYTES

    @property
    def has_short_keys(self) -> bool:
        """Whether thousands of keys like the winners' take little memory."""
        return self.octets["key"] <= SHORT_KEY_BYTES * self.size

    def build_scan_filter(self) -> str:
        """Build a predicate on the latest table that matches the winners' buckets and key ranges."""
        if not self._summary["buckets"]:
            return "FALSE"
        limit = MAX_RANGES if self.size <= SINGLE_TASK_MAX_RECORDS else 1
        ranges = [
            field.build_filter(find_ranges(self._summary[f"field_{index}"], limit))
            for index, field in enumerate(list_key_fields(self.types.key))
        ]
        return " AND ".join([f"bucket IN ({', '.join(map(str, sorted(self._summary['buckets'])))})", *ranges])

    @cached_property
    def _summary(self) -> Any:
        """The winners' number, sizes, buckets and keys; for a large range, only the extreme keys."""
        key = F.expr(build_size_sql("key", self.types.key))
        value = F.expr(build_size_sql("value", self.types.value)) + sum_header_bytes(F.col("headers"))
        aggregate = "collect_list({0})" if self.size <= SINGLE_TASK_MAX_RECORDS else "array(min({0}), max({0}))"
        fields = [
            F.expr(aggregate.format(field.encoded)).alias(f"field_{index}")
            for index, field in enumerate(list_key_fields(self.types.key))
        ]
        totals = F.sum(key).alias("key"), F.sum(value).alias("value"), F.collect_set("bucket").alias("buckets")
        with small_statement(self.rows.sparkSession, self.size):
            return self.rows.filter(self.is_winner()).agg(F.count("*").alias("winners"), *totals, *fields).collect()[0]


def rank_range(
    log: TopicLog, start: Mapping[int, int], ends: Mapping[int, int], at: int, *, octets: int = 0
) -> RankedRange:
    """Rank the records from ``start`` to ``ends`` (exclusive) at log version ``at``, by (partition, key).

    Cost: the range is read once and cached. Up to 100,000 records are sorted in one task, or fewer if ``octets`` says
    that they are wide. Larger ranges take an aggregation and a semi-join under the ``offset`` strategy, or a shuffle
    and sort under the others.
    """
    size = sum(end - start[index] for index, end in ends.items())
    rows = read_with_versions(log, start, ends, at)
    if not plans.choose(log, Plan.RANK_BY_SHUFFLE, if_cheaper=weigh_records(size, octets) > SINGLE_TASK_MAX_RECORDS):
        with small_statement(log.spark, size), plan_once(log.spark):
            return RankedRange(log.types, frames.checkpoint_lazily(add_ranks(log, rows.coalesce(1))), size)
    if log.rule.versioned:
        ranked = add_ranks(log, rows.withColumn(KEY_HASH, F.xxhash64("key")), KEY_HASH).drop(KEY_HASH)
        return RankedRange(log.types, frames.checkpoint_lazily(ranked, ordered=False), size, estimated_bytes=octets)
    records = frames.checkpoint_lazily(rows, ordered=False)
    last = (
        records.filter("key IS NOT NULL")
        .groupBy("partition", "key")
        .agg(F.max("offset").alias("offset"))
        .select("partition", "offset")
    )
    last = joins.hint_batch(last, can_broadcast=size <= BROADCAST_MAX_ROWS)
    winners = records.join(last, ["partition", "offset"], "left_semi")
    ranked = winners.select("*", F.col("offset").alias("rank"), F.col("offset").alias("best"))
    return RankedRange(
        log.types, frames.checkpoint_lazily(ranked, ordered=False), size, records, estimated_bytes=octets
    )


def read_with_versions(log: TopicLog, start: Mapping[int, int], ends: Mapping[int, int], at: int) -> DataFrame:
    """Read the records from ``start`` to ``ends`` (exclusive), adding their bucket, version and validity flag."""
    rows = bronze.read_range(log, start, ends, at)
    invalid = [log.rule.invalid_version().alias("invalid")] if log.rule.strategy == "header" else []
    return rows.select(
        *RECORD_COLUMNS, build_bucket(log).alias("bucket"), log.rule.version().alias("version"), *invalid
    )


def build_bucket(log: TopicLog) -> Column:
    """Compute the bucket of the latest table in which a row's ``key`` belongs."""
    buckets = log.config.number("silver.buckets")
    return (F.lit(0) if buckets == 1 else F.pmod(F.xxhash64("key"), F.lit(buckets))).cast("int")


def add_ranks(log: TopicLog, rows: DataFrame, *sort_prefix: str) -> DataFrame:
    """Add each row's ``rank``, its key's ``best`` rank and, for versioned rules, the best rank ``before`` it.

    Args:
        sort_prefix: A column that depends only on the key, such as its hash. Spark sorts by a binary prefix of a
            window's first column, and compares whole rows wherever that is equal, as the partition mostly is.
    """
    from pyspark.sql import Window

    by_key = Window.partitionBy(*sort_prefix, "partition", "key")
    ordered = by_key.orderBy("offset")
    barrier = None
    if log.rule.barriers:
        up_to_row = ordered.rowsBetween(Window.unboundedPreceding, Window.currentRow)
        unversioned_delete = F.when(log.rule.is_barrier(F.col("version")), F.col("offset"))
        rows = rows.withColumn(
            "barrier", F.coalesce(F.max(unversioned_delete).over(up_to_row), F.lit(-1).cast("bigint"))
        )
        barrier = F.col("barrier")
    rows = rows.withColumn("rank", log.rule.rank(barrier=barrier))
    if not log.rule.versioned:
        return rows.select("*", F.max("rank").over(by_key).alias("best"))
    before = F.max("rank").over(ordered.rowsBetween(Window.unboundedPreceding, -1))
    # With the same order, Spark computes both in one pass.
    best = F.max("rank").over(ordered.rowsBetween(Window.unboundedPreceding, Window.unboundedFollowing))
    return rows.select("*", before.alias("before"), best.alias("best"))
