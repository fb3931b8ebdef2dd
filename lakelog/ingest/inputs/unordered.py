"""Arrange rows that have no order within their file, such as those of a table version or of a transform's result."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.inputs.tabular import BLOCK, INTERNAL, SRC
from lakelog.model.mapping import RowMapping
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

PLACE = f"{INTERNAL}place"


def assign_blocks(rows: DataFrame, mapping: RowMapping, ordering: Sequence[str], *, is_mixed: bool) -> DataFrame:
    """Add `BLOCK` to rows that have `SRC`. ``is_mixed`` means that a task may have rows of several files.

    Among events, a delete often repeats its row's value in the ``ordering`` columns. To win that tie, it goes into the
    second block of its file.
    """
    inputs = mapping.trace_columns(dict.fromkeys(ordering[:1]))
    is_last = _select_ordered_deletes(rows, mapping.delete_when, list(inputs))
    block = F.lit(0) if is_last is None else F.when(is_last, 1).otherwise(0)
    rows = rows.withColumn(BLOCK, block.cast("bigint"))
    if is_last is None and not is_mixed:
        return rows
    # Staging orders the blocks, but needs the rows of each to be adjacent within a task.
    return rows.withColumn(PLACE, F.monotonically_increasing_id()).sortWithinPartitions(SRC, BLOCK, PLACE).drop(PLACE)


def _select_ordered_deletes(rows: DataFrame, condition: str | None, ordering: Sequence[str]) -> Column | None:
    """Test for a delete with an ordering value. Return None if the rows' own columns do not tell that."""
    from pyspark.errors import AnalysisException

    if not condition or not ordering:
        return None
    try:
        is_delete = F.expr(condition) & F.col(quote_identifier(ordering[0])).isNotNull()
        # Force analysis, which is lazy over Spark Connect. The append reports an invalid condition.
        rows.filter(is_delete).schema  # noqa: B018
    except AnalysisException:
        return None
    return is_delete
