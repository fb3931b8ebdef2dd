"""Read and write several session settings. Over Spark Connect, they share a request unless one is rejected.

Its protocol takes any number of settings at a time, but PySpark's public API sends one.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.storage.location import is_connect_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Words in the errors of a Spark Connect request that did not reach the session. gRPC's own text, with its status code,
# appears when a gateway answers in place of Spark, such as for an expired token or a rate limit.
CONNECTION_ERRORS = (
    "RETRIES_EXCEEDED",
    "UNAVAILABLE",
    "INVALID_HANDLE",
    "StatusCode.UNAUTHENTICATED",
    "StatusCode.RESOURCE_EXHAUSTED",
    "StatusCode.DEADLINE_EXCEEDED",
    "StatusCode.CANCELLED",
    "RST_STREAM",
)


def read(spark: SparkSession, names: Sequence[str]) -> dict[str, str | None]:
    """Return the settings that the platform shows. One that the user has not set is None."""
    if len(names) > 1 and is_connect_session(spark):
        with contextlib.suppress(Exception):
            return dict(_request(spark, get_with_default={"pairs": [{"key": name} for name in names]}).pairs)
    values = {}
    for name in names:
        try:
            values[name] = spark.conf.get(name, None)
        except Exception as error:
            _raise_unless_rejected(error)
    return values


def write(spark: SparkSession, values: Mapping[str, str | None]) -> list[str]:
    """Set settings, and unset those that are None. Return the names that the platform rejected."""
    if len(values) > 1 and is_connect_session(spark):
        with contextlib.suppress(Exception):
            if pairs := [{"key": name, "value": value} for name, value in values.items() if value is not None]:
                _request(spark, set={"pairs": pairs})
            if keys := [name for name, value in values.items() if value is None]:
                _request(spark, unset={"keys": keys})
            return []
    rejected = []
    for name, value in values.items():
        try:
            if value is None:
                spark.conf.unset(name)
            else:
                spark.conf.set(name, value)
        except Exception as error:
            _raise_unless_rejected(error)
            rejected.append(name)
    return rejected


def _request(spark: SparkSession, **operation: Any) -> Any:
    from pyspark.sql.connect import proto

    session: Any = spark
    return session.client.config(proto.ConfigRequest.Operation(**operation))


def _raise_unless_rejected(error: Exception) -> None:
    """Raise an error of the connection again. It says nothing about the setting, and must not be remembered."""
    if is_connection_error(error):
        raise error


def is_connection_error(error: Exception) -> bool:
    """Return whether a request failed without reaching the session."""
    from py4j.protocol import Py4JError, Py4JJavaError

    is_jvm_gone = isinstance(error, Py4JError) and not isinstance(error, Py4JJavaError)
    is_server_gone = any(word in str(error) for word in CONNECTION_ERRORS)
    return isinstance(error, OSError) or is_jvm_gone or is_server_gone
