"""Notice that a transform drops rows which mark deletes, as an inner join does with a row that has only its key."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.ingest.inputs.tabular import INTERNAL, SRC
from lakelog.model.input_settings import DROPPED_DELETES
from lakelog.model.mapping import find_references
from lakelog.model.spark_functions import F
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

ROWS_IN = "rows_in"
IS_DELETE = f"{INTERNAL}is_delete"
PLACE = f"{INTERNAL}place"


@dataclass(frozen=True)
class DroppedDeletes:
    """How many deletes fewer a function has returned. ``given`` is its input, with `IS_DELETE` and a row's `PLACE`."""

    count: int
    given: DataFrame


def may_have_markers(given: DataFrame, delete_when: str | None) -> bool:
    """Return whether a function's input has any column that marks deletes."""
    return any(path[0].lower() in map(str.lower, given.columns) for path in find_references("_tombstone", delete_when))


def sum_with_markers(
    given: DataFrame, result: DataFrame, delete_when: str | None, columns: Mapping[str, Column], *, counts_input: bool
) -> dict[str, int]:
    """Sum some columns of a function's result, and in the same job count its `DROPPED_DELETES`, if that is possible.

    With ``counts_input``, that job also counts the `ROWS_IN`.
    """
    counted = {ROWS_IN: F.lit(1)} if counts_input else {}
    if conditions := _list_conditions(given, result, delete_when):
        try:
            marker = _build_marker(conditions)
            return _sum_both(given, {**counted, DROPPED_DELETES: marker}, result, {**columns, DROPPED_DELETES: -marker})
        except Exception as error:
            # The condition is written for the result, and may fail on the input. A fault of the function recurs below.
            if not re.search("SQLSTATE: (22|42|P0001)", str(error)):
                raise
    return _sum_both(given, counted, result, columns) if counted else frames.sum_columns(result, **columns)


def _list_conditions(given: DataFrame, result: DataFrame, delete_when: str | None) -> list[str]:
    return [text for text in ("_tombstone", delete_when) if text and _applies_to_both(text, given, result)]


def _build_marker(conditions: Sequence[str]) -> Column:
    """Build a column that is 1 for a delete, and otherwise NULL."""
    return F.coalesce(*(F.when(F.expr(text).cast("boolean"), 1) for text in conditions))


def _sum_both(
    given: DataFrame, of_given: Mapping[str, Column], result: DataFrame, of_result: Mapping[str, Column]
) -> dict[str, int]:
    returned = result.select(*(column.alias(name) for name, column in of_result.items()))
    received = given.select(*(column.alias(name) for name, column in of_given.items()))
    both = returned.unionByName(received, allowMissingColumns=True)
    return frames.sum_columns(both, **{name: F.col(name) for name in (*of_result, *of_given)})


def _applies_to_both(condition: str, given: DataFrame, result: DataFrame) -> bool:
    """Return whether the input already has the columns that a condition reads, with the same types."""
    names = {path[0].lower() for path in find_references(condition)}
    before, after = (
        {(name.lower(), kind) for name, kind in rows.dtypes if name.lower() in names} for rows in (given, result)
    )
    return bool(after) and after <= before


def find_dropped_deletes(
    given: DataFrame, result: DataFrame, delete_when: str | None, counts: Mapping[str, int]
) -> DroppedDeletes | None:
    """Return what a check of the keys needs, if `sum_with_markers` has found fewer deletes in the result."""
    count = counts.get(DROPPED_DELETES, 0)
    if count <= 0:
        return None
    is_delete = _build_marker(_list_conditions(given, result, delete_when)).isNotNull()
    place = F.struct(SRC, F.monotonically_increasing_id())
    return DroppedDeletes(count, given.withColumns({IS_DELETE: is_delete, PLACE: place}))
