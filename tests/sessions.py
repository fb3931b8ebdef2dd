"""Additional Spark sessions, classic or over Spark Connect."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.conftest import CONNECT

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


_others: list[SparkSession] = []


def another(spark: SparkSession) -> SparkSession:
    """Create a session with separate settings and temporary views on the same Spark instance."""
    if not CONNECT:
        return spark.newSession()
    _others.append(spark.cloneSession())  # type: ignore[attr-defined]
    return _others[-1]


def close_others() -> None:
    """Close the extra Connect clients. Otherwise they retry the stopped server for ten minutes at exit."""
    while _others:
        _others.pop().client.close()  # type: ignore[attr-defined]
