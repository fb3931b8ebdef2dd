"""Call a transform on each delivery, and combine the results in one query."""

from __future__ import annotations

import contextlib
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.inputs.tabular import SRC
from lakelog.ingest.sharing import MustSplit
from lakelog.ingest.transforms.arguments import BoundFunction
from lakelog.ingest.transforms.failures import reject_result, translate_code_errors
from lakelog.ingest.transforms.importing import load_function
from lakelog.model import limits
from lakelog.model.names import quote_literal
from lakelog.model.transform import DELIVERY, POSITION, Describe, Function, Transform
from lakelog.storage import frames, own_session
from lakelog.storage.location import is_connect_session
from lakelog.storage.session_state import get_user_session
from lakelog.storage.workarounds.frame_transfer import move_frame, pin_frame

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# Each delivery is picked from the rows of its group. A group is divided into `PARTS` if that would scan more rows.
MAX_SCANNED_ROWS = 5_000_000
PARTS = 8
# The columns that a function must pass on if it gets them, and what they are for.
REQUIRED_COLUMNS = {POSITION: "keeps the messages in order", "_tombstone": "marks the deletes"}


def call_once(transform: Transform, rows: DataFrame, name: str | None, describe: Describe) -> DataFrame:
    """Return the function's result for one delivery, which Spark has yet to compute."""
    given = _hand_to_user(rows)
    with _load_in_session(transform, given.sparkSession) as function:
        result = _call(transform, BoundFunction(transform, function), given, name, describe)
    _check_columns(transform, rows, result)
    return move_frame(result, rows.sparkSession)


def call_on_each(
    transform: Transform, rows: DataFrame, sizes: Mapping[str, int], describe: Describe, *, may_split: bool
) -> DataFrame:
    """Return the results for several deliveries, each row with its delivery in `SRC`.

    Raises:
        MustSplit: The results have different columns, and ``may_split`` is set.
    """
    given = dict(_separate(rows, sizes))
    with _load_in_session(transform, next(iter(given.values())).sparkSession) as function:
        bound = BoundFunction(transform, function)
        results = {name: _call(transform, bound, given[name], name, describe) for name in given}
    first = next(iter(results.values()))
    for name, result in results.items():
        _check_columns(transform, rows, result)
        if may_split and result.dtypes != first.dtypes:
            raise MustSplit("the transform gives them different columns", [format_file_path(name)])
    with translate_code_errors(transform):
        named = [result.selectExpr("*", f"{quote_literal(name)} AS {SRC}") for name, result in results.items()]
        return move_frame(_combine(named), rows.sparkSession)


@contextlib.contextmanager
def _load_in_session(transform: Transform, spark: SparkSession) -> Iterator[Function]:
    """Import the function while the session of its rows is active. Its module may register a UDF there, only once."""
    with contextlib.ExitStack() as cleanup:
        with own_session.leave_scope(), frames.activate_session(spark):
            function = cleanup.enter_context(load_function(transform))
        yield function


def _separate(rows: DataFrame, sizes: Mapping[str, int]) -> Iterator[tuple[str, DataFrame]]:
    """Yield the rows of each delivery. Those of a large backlog are divided in steps, to avoid quadratic time."""
    names = list(sizes)
    total = sum(sizes.values())
    if len(names) > PARTS and len(names) * total > MAX_SCANNED_ROWS:
        step = math.ceil(len(names) / PARTS)
        for start in range(0, len(names), step):
            part = {name: sizes[name] for name in names[start : start + step]}
            selected = rows.filter(f"{SRC} IN ({', '.join(map(quote_literal, part))})")
            yield from _separate(frames.checkpoint_lazily(selected), part)
        return
    # A delivery has a task for each partition of its group, even for those without any of its rows.
    given = _hand_to_user(rows.coalesce(1) if max(sizes.values()) <= limits.INTERPRETED_MAX_ROWS else rows)
    for name in names:
        yield name, given.filter(f"{SRC} = {quote_literal(name)}").drop(SRC)


def _hand_to_user(rows: DataFrame) -> DataFrame:
    """Move rows to the user's session, so that the function can join them with what its own ``spark`` reads."""
    from pyspark.errors import PySparkException

    moved = move_frame(rows, get_user_session(rows.sparkSession))
    if not is_connect_session(rows.sparkSession):
        return moved
    # Without global views, no other session finds a checkpoint.
    with contextlib.suppress(PySparkException):
        moved.schema  # noqa: B018
        return moved
    return rows


def _call(
    transform: Transform, function: BoundFunction, rows: DataFrame, name: str | None, describe: Describe
) -> DataFrame:
    from pyspark.sql import DataFrame

    delivery = describe(name) if DELIVERY in function.wanted else None
    with own_session.leave_scope(), frames.activate_session(rows.sparkSession):
        result = function.call(rows, delivery, name)
        if isinstance(result, DataFrame) and not result.isStreaming:
            # The next call may replace a temporary view that this result reads. A result with repeated names cannot
            # be pinned, and `_check_columns` rejects it. Spark Connect analyzes the query only now.
            with translate_code_errors(transform, name, function.function):
                return result if _list_repeated_names(result) else pin_frame(result)
    kind = "a stream" if isinstance(result, DataFrame) else f"{type(result).__module__}.{type(result).__name__}"
    raise reject_result(
        transform,
        f"returned {'None' if result is None else kind.removeprefix('builtins.')}.",
        "Return the rows as a Spark DataFrame, and leave writing them to lakelog.",
    )


def _list_repeated_names(result: DataFrame) -> list[str]:
    return [name for name, count in Counter(map(str.lower, result.columns)).items() if count > 1]


def _check_columns(transform: Transform, given: DataFrame, result: DataFrame) -> None:
    if repeated := _list_repeated_names(result):
        raise reject_result(
            transform,
            f"returned several columns named {', '.join(repeated)}.",
            f"Rename or drop all but one. A join by name, such as df.join(other, {repeated[0]!r}), keeps only one.",
        )
    for name, purpose in REQUIRED_COLUMNS.items():
        if name in given.columns and name not in map(str.lower, result.columns):
            fix = f'Pass it on, as in df.select(..., "{name}"). It does not become a column of the table.'
            raise reject_result(transform, f"dropped the column {name}, which {purpose}.", fix)


def _combine(results: Sequence[DataFrame]) -> DataFrame:
    """Build a balanced union. Spark would analyze a chain in quadratic time, and Spark Connect limits its depth."""
    if len(results) == 1:
        return results[0]
    middle = len(results) // 2
    return _combine(results[:middle]).unionByName(_combine(results[middle:]), allowMissingColumns=True)
