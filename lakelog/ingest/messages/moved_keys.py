"""Order the messages of a key that occurs in several Kafka partitions, as after partitions were added.

A batch is written one source partition after the other, so the highest partition would win. Offsets cannot be compared
across partitions, but timestamps can. Within a partition, the offsets still decide.

Versions make the order irrelevant, except between equal versions, and for a tombstone, which has no version.
"""

from __future__ import annotations

from dataclasses import replace

from lakelog.ingest.files.file_order import RANK_FORMAT
from lakelog.ingest.request import Request
from lakelog.model.changes import TOMBSTONE, TRUNCATE
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import UNORDERED_PARTITIONS
from lakelog.model.ordering import OrderingRule
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.storage import frames

BY_TIME = "(PARTITION BY key ORDER BY last_at, src)"


def order_moved_keys(request: Request, rule: OrderingRule) -> Request:
    """Put each key's partitions in the order of their last messages. Add a hazard if timestamps do not settle it.

    Cost: one Spark job that shuffles the keys, unless there is one source partition or versions decide everything.
    """
    has_unversioned_deletes = rule.barriers or (TOMBSTONE in request.events and rule.strategy != "timestamp")
    if not request.combines_partitions or (rule.versioned and not has_unversioned_deletes):
        return request
    is_barrier = F.lit(True)
    if rule.versioned:
        is_barrier = (F.col("tombstone") | F.col("value").isNull()) & rule.version().isNull()
    rows = request.rows if request.repeatable else frames.checkpoint_lazily(request.rows)
    places = (
        rows.filter("key IS NOT NULL AND problem IS NULL")
        .groupBy("key", "src")
        .agg(
            F.max_by("timestamp", "row_order").alias("last_at"),
            F.max(rule.version()).alias("version"),
            F.bool_or(is_barrier).alias("has_barrier"),
        )
        .withColumn("needs_order", F.expr("bool_or(has_barrier) OVER (PARTITION BY key)"))
        .selectExpr(
            "key",
            "src",
            f"row_number() OVER {BY_TIME} - 1 AS place",
            f"src < lag(src) OVER {BY_TIME} AND (needs_order OR version <=> lag(version) OVER {BY_TIME})"
            " AS is_misplaced",
            f"lead(src) OVER {BY_TIME} IS NULL AND needs_order AS is_last",
            f"count(last_at) OVER {BY_TIME} < row_number() OVER {BY_TIME}"
            f" OR last_at <=> lag(last_at) OVER {BY_TIME} AS is_unordered",
        )
        .filter("place > 0")
    )
    misplaced, unordered = places.selectExpr("count_if(is_misplaced)", "count_if(is_last AND is_unordered)").collect()[
        0
    ]
    # A TRUNCATE applies to the rows before it, which must therefore stay where they are.
    if misplaced and TRUNCATE in request.events:
        misplaced, unordered = 0, max(misplaced, unordered)
    hazards = (*request.hazards, _describe(unordered, rule)) if unordered else request.hazards
    if not misplaced:
        return replace(request, rows=rows, hazards=hazards)
    ranked = rows.join(places.select("key", "src", "place"), ["key", "src"], "left").withColumn(
        "src", F.format_string(f"{RANK_FORMAT}%s", F.coalesce("place", F.lit(0)), "src")
    )
    ordered = ranked.repartition("src").sortWithinPartitions("src", "row_order").select(*rows.columns)
    renumbered = ordered.withColumn("row_order", F.monotonically_increasing_id())
    return replace(request, rows=renumbered, hazards=hazards, repeatable=False)


def _describe(count: int, rule: OrderingRule) -> Hazard:
    advice = "Set compaction.strategy to column or header, so that a version decides."
    if rule.versioned:
        advice = "A tombstone has no version to decide, so send the last message of each such key again."
    return Hazard(
        f"Several Kafka partitions have messages for {format_count(count, 'key')}, and their timestamps do not say"
        f" which is the newest. {advice}",
        kind=UNORDERED_PARTITIONS,
    )
