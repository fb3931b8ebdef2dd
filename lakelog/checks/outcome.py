"""Rank a batch together with the topic's rows, to tell whether a doubt about it reaches the published table."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.staging.spark import assign_partition
from lakelog.latest.fold import add_ranks
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.latest.lookup import collect_keys, look_up_rows
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import widen_column

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

COLUMNS = ("partition", "key", "value", "tombstone", "version", "timestamp", "headers")
# Holds for the record that is a key's row once the batch is merged.
IS_PUBLISHED = "rank = best AND NOT tombstone"


def rank_keys(stored: TopicLog, log: TopicLog, rows: DataFrame, wanted: DataFrame, *columns: str) -> DataFrame:
    """Do what `rank_all` does only for the keys of ``wanted``. That costs a lookup instead of a scan."""
    keys = collect_keys(stored, wanted)
    return _rank(stored, log, keys.match(rows), look_up_rows(stored, read_topic_state(stored), keys), columns)


def rank_all(stored: TopicLog, log: TopicLog, rows: DataFrame, *columns: str) -> DataFrame:
    """Rank a request's valid rows with the current rows of the ``stored`` topic, in the types of ``log``.

    The result has `COLUMNS`, those of `add_ranks`, and ``is_new``. The batch also has ``place`` and its ``columns``.
    """
    return _rank(stored, log, rows, read_fresh_rows(stored, read_topic_state(stored)), columns)


def _rank(stored: TopicLog, log: TopicLog, rows: DataFrame, current: DataFrame, columns: Sequence[str]) -> DataFrame:
    current = current.withColumn("value", widen_column(current["value"], stored.types.value, log.types.value))
    derived = {
        "partition": F.coalesce("partition", assign_partition(log, F.col("key"))),
        "tombstone": F.expr("tombstone OR value IS NULL"),
        # Staging dates such a record by its append.
        "timestamp": F.coalesce("timestamp", F.current_timestamp()),
        "is_new": F.lit(True),
    }
    batch = rows.filter("problem IS NULL AND key IS NOT NULL").withColumns(derived)
    batch = batch.withColumn("version", log.rule.version())
    batch = batch.select(*COLUMNS, "is_new", F.struct("src", "block", "row_order").alias("place"), *columns)
    records = batch.unionByName(current.selectExpr(*COLUMNS, "false AS is_new"), allowMissingColumns=True)
    number = "bigint(row_number() OVER (PARTITION BY `partition`, key ORDER BY is_new, place))"
    return add_ranks(log, records.withColumn("offset", F.expr(number)))
