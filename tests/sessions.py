"""Additional Spark sessions, classic or over Spark Connect."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.conftest import CONNECT

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


_extra_sessions: list[SparkSession] = []


def create_session(spark: SparkSession) -> SparkSession:
    """Create a session with separate settings and temporary views on the same Spark instance."""
    if not CONNECT:
        return spark.newSession()
    _extra_sessions.append(spark.cloneSession())  # type: ignore[attr-defined]
    return _extra_sessions[-1]


def close_extra_sessions() -> None:
    """Close the extra Connect clients. Otherwise they retry the stopped server for ten minutes at exit."""
    while _extra_sessions:
        _extra_sessions.pop().client.close()  # type: ignore[attr-defined]
