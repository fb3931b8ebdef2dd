"""Put rows back into the Spark partitions and the order that they had when they were numbered."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# `monotonically_increasing_id` has the number of the Spark partition above these bits.
ROW_BITS = 33
# With this many candidates for each partition, the chance that none hashes to it is below 1e-27.
KEYS_PER_PARTITION = 64


def count_partitions(rows: DataFrame, position: str) -> int:
    """Count the Spark partitions from a column of `monotonically_increasing_id`. Cost: one scan of that column."""
    return (int(rows.agg(F.max(position)).collect()[0][0] or 0) >> ROW_BITS) + 1


def restore_partitions(rows: DataFrame, position: str, partitions: int) -> DataFrame:
    """Arrange rows by a column of `monotonically_increasing_id`.

    Unlike a global sort, which samples, this gives the same partitions on every read.

    Args:
        partitions: The result of `count_partitions`, or 1 to combine all partitions.

    Cost: for several partitions, one small query now and a shuffle on each read.
    """
    if partitions == 1:
        placed = rows.coalesce(1)
    else:
        keys = _find_shuffle_keys(rows.sparkSession, partitions)
        placed = rows.repartition(partitions, build_lookup(keys, F.shiftright(position, ROW_BITS).cast("int")))
    # Spark removes a sort below a join, unless a non-deterministic expression is in between.
    return placed.sortWithinPartitions(position).filter("spark_partition_id() >= 0")


def _find_shuffle_keys(spark: SparkSession, partitions: int) -> list[int]:
    """Find a key that hashes to each partition. Spark 4.0 has no ``repartitionById``."""
    candidates = spark.range(0, partitions * KEYS_PER_PARTITION, numPartitions=1)
    keys = candidates.groupBy(F.pmod(F.hash("id"), F.lit(partitions))).agg(F.min("id")).collect()
    return [key for _, key in sorted(keys)]
