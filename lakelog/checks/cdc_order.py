"""Correct the change events that the topic's ordering rule would put in another order than their source has."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.checks.cdc_history import Reach, join_in_order, look_up_history, read_key_histories, set_positions
from lakelog.model.changes import UNSEQUENCED
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

REDELIVERED = "Skipped redelivered changes, because their keys have later ones."
IS_FIRST_SQL = "row_number() OVER (PARTITION BY partition, key, origin, position ORDER BY arrival) = 1"


def drop_redelivered(log: TopicLog, rows: DataFrame, records: int) -> tuple[DataFrame, int]:
    """Remove the changes that repeat an earlier state of their key, and count them.

    Unless positions order the topic, such a change would win until its redelivery has caught up. A lower position
    alone could also follow a restart. So the key must have had that position, or the change must have been committed
    before the higher one was read.
    """
    earlier = "PARTITION BY partition, key, origin ORDER BY arrival ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING"
    top = f"max(struct(position, seen_at)) OVER ({earlier}) AS top"
    repeated = frames.checkpoint_lazily(
        look_up_history(log, rows, rows, Reach.ALL)
        .selectExpr("row_order", "unranked", "position", top, f"{IS_FIRST_SQL} AS is_first")
        .filter("NOT unranked AND position < top.position")
        .join(rows.select("row_order", "committed_at"), "row_order")
        .filter("NOT is_first OR committed_at <= top.seen_at")
        .selectExpr("row_order", "true AS is_repeated")
    )
    count = repeated.count()
    if not count:
        return rows, 0
    kept = join_in_order(rows, repeated, records).filter("is_repeated IS NULL").drop("is_repeated")
    return kept.withColumn("row_order", F.monotonically_increasing_id()), count


def raise_waiting_inserts(log: TopicLog, rows: DataFrame, records: int) -> DataFrame:
    """Rank an `UNSEQUENCED` insert above the delete of its key that it has waited for.

    PostgreSQL logs an INSERT before it waits, so the insert has the lower LSN, although it is read after the delete. A
    redelivered insert repeats a position, and one from a late file was read earlier. The position just above the
    delete is inside that record, so no change has it.
    """
    inserts = rows.filter(F.array_contains("marks", UNSEQUENCED))
    waited = (
        read_key_histories(log, rows, inserts, Reach.ALL)
        .withColumn("is_first", F.expr(IS_FIRST_SQL))
        .filter("top.tombstone AND position < top.position AND is_first AND seen_at >= top.seen_at")
        .join(inserts, "row_order", "left_semi")
        .selectExpr("row_order", "top.position + 1 AS raised")
    )
    return set_positions(join_in_order(rows, waited, records), "raised IS NOT NULL", "raised").drop("raised")
