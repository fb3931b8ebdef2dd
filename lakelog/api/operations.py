"""Make each public method of `Lake` and `Topic` one operation, which applies lakelog's session settings once."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar

from lakelog.model.warning import warn
from lakelog.storage import session_conf
from lakelog.storage.local_spark.crashes import translate_crashes
from lakelog.storage.operation_conf import VALUE_CONF

Owner = TypeVar("Owner", bound=type)
# A query is the user's own, and a run applies the settings for each cycle. The others only read table properties.
WITHOUT_SETTINGS = frozenset({"sql", "reading", "run", "is_lake", "topics", "topic", "refresh", "describe"})


def apply_session_conf(owner: Owner) -> Owner:
    """Run the public methods of a class inside `session_conf.operation`."""
    for name, member in list(vars(owner).items()):
        if inspect.isfunction(member) and not name.startswith("_") and name not in WITHOUT_SETTINGS:
            setattr(owner, name, _wrap(member))
    return owner


def _wrap(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(self: Any, /, *arguments: Any, **options: Any) -> Any:
        spark = self._context.session
        if spark is None:
            return method(self, *arguments, **options)
        # Spark evaluates a caller's DataFrame during the operation, and it must give the rows that the caller sees.
        has_pattern = options.get("date_format") or options.get("timestamp_format")
        keeps = VALUE_CONF if _has_frame((*arguments, *options.values())) and not has_pattern else ()
        with translate_crashes(), session_conf.operation(spark, keeps=keeps):
            result = method(self, *arguments, **options)
            if not _has_frame(result):
                return result
            session_conf.keep_held(spark)
        if skipping := session_conf.list_skipping_settings(spark):
            warn(
                f"The Spark session has {' and '.join(skipping)} turned on, so this result silently lacks the rows of"
                " any file that cannot be read. Turn that off before you read it."
            )
        return result

    return call


def _has_frame(result: object) -> bool:
    """Return whether a result is a DataFrame or has one as a field. Spark reads it only after the operation."""
    from pyspark.sql import DataFrame

    fields = result if isinstance(result, tuple) else getattr(result, "__dict__", {}).values()
    return any(isinstance(value, DataFrame) for value in (result, *fields))
