"""The decorator that makes a public method, or a function of a context, one operation."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from lakelog.api.binding.access import get_context
from lakelog.api.binding.warning_log import log_warnings
from lakelog.model.warning import warn
from lakelog.storage import own_session, session_conf
from lakelog.storage.local_spark.crashes import translate_crashes
from lakelog.storage.operation_conf import VALUE_CONF
from lakelog.storage.workarounds.frame_transfer import move_frame, move_result

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# The keywords that hold SQL over the input: as the user wrote it, or as a `RowMapping`.
MAPPING_OPTIONS = ("select", "where", "delete_when", "mapping")


def operation[Method: Callable[..., Any]](method: Method) -> Method:
    """Run a method in a clone of the user's session under lakelog's settings, and log its result's warnings.

    It also takes a function whose first argument is a context, so that a source or a run can call it directly.
    DataFrames among the arguments move to the clone, and those in the result move to the user's session.
    """

    @functools.wraps(method)
    def call(owner: Any, /, *arguments: Any, **options: Any) -> Any:
        spark = get_context(owner).session
        if spark is None:
            return method(owner, *arguments, **options)
        is_nested = own_session.is_in_scope()
        # Spark evaluates a caller's DataFrame during the operation, and it must give the rows that the caller sees.
        keeps = VALUE_CONF if any(map(_is_frame, (*arguments, *options.values()))) else ()
        with translate_crashes(), own_session.run_operation(spark, keeps=keeps):
            own = own_session.resolve(spark)
            # A view would hide the `_metadata` column of a DataFrame's files.
            move = move_result if _reads_file_metadata(options) else move_frame
            take = functools.partial(_map_frames, lambda frame: move(frame, own))
            result = method(owner, *map(take, arguments), **{name: take(value) for name, value in options.items()})
            return result if is_nested else _map_frames(_return_frame, result)

    return log_warnings(cast("Method", call))


def _reads_file_metadata(options: dict[str, Any]) -> bool:
    return any("_metadata" in str(options.get(name)).lower() for name in MAPPING_OPTIONS)


def _is_frame(value: object) -> bool:
    from pyspark.sql import DataFrame

    return isinstance(value, DataFrame)


def _map_frames(convert: Callable[[DataFrame], DataFrame], value: Any) -> Any:
    """Convert a DataFrame, or those among the fields of a dataclass. Return any other value as it is."""
    if _is_frame(value):
        return convert(value)
    if not dataclasses.is_dataclass(value) or isinstance(value, type):
        return value
    fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value) if field.init}
    moved = {name: convert(item) for name, item in fields.items() if _is_frame(item)}
    if all(frame is fields[name] for name, frame in moved.items()):
        return value
    return dataclasses.replace(value, **moved)


def _return_frame(frame: DataFrame) -> DataFrame:
    if skipping := session_conf.list_skipping_settings(frame.sparkSession):
        warn(
            f"The Spark session has {' and '.join(skipping)} turned on, so this result silently lacks the rows of"
            " any file that cannot be read. Turn that off before you read it."
        )
    return own_session.hand_over(frame)
