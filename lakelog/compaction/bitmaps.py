"""Sets of log offsets as bitmaps, with one row for each 64 offsets of a partition.

A row per record would not fit the driver, because a segment can have any size. Bitmaps of 64 million consecutive
records can be broadcast, so that the log is filtered without a shuffle.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model import limits
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# The word of a row's offset, and its bit in that word.
WORD = "shiftright(offset, 6)"
BIT = "shiftleft(1L, CAST(offset & 63 AS INT))"


def collect_bits(condition: str = "true") -> Column:
    """Aggregate the offsets of one word's rows that satisfy a condition."""
    return F.expr(f"bit_or(if({condition}, {BIT}, 0L))")


def has_bit(bitmap: str) -> Column:
    """Test whether a bitmap column has the row's offset. NULL is an empty bitmap."""
    return F.expr(f"coalesce(({bitmap} & {BIT}) != 0, false)")


def hint_join(rows: DataFrame, count: int) -> DataFrame:
    """Broadcast at most ``count`` narrow rows if they are few, and otherwise shuffle both sides of their join.

    Without a hint, Spark decides from the size of the Parquet files. Consecutive offsets take almost no space there.
    """
    return rows.hint("broadcast" if count <= limits.BROADCAST_MAX_ROWS else "merge")
