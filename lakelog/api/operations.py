"""Make each public method of `Lake` and `Topic` one operation, which applies lakelog's session settings once."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar

from lakelog.storage import session_conf
from lakelog.storage.local_spark.crashes import translate_crashes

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
        with translate_crashes(), session_conf.operation(spark):
            result = method(self, *arguments, **options)
            if _has_frame(result):
                session_conf.keep_held(spark)
            return result

    return call


def _has_frame(result: object) -> bool:
    """Return whether a result is a DataFrame or has one as a field. Spark reads it only after the operation."""
    from pyspark.sql import DataFrame

    fields = result if isinstance(result, tuple) else getattr(result, "__dict__", {}).values()
    return any(isinstance(value, DataFrame) for value in (result, *fields))
