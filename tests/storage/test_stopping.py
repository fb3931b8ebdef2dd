"""Cancelling a session's jobs."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

import pytest

from lakelog.storage.workarounds import stopping

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@pytest.mark.long
def test_cancel_stops_the_query_and_keeps_the_session(spark: SparkSession) -> None:
    ended: list[BaseException] = []

    def ask() -> None:
        try:
            # This query takes minutes, but does finish if cancellation fails.
            spark.sql("SELECT sum(a.id * b.id) FROM range(1000000) a CROSS JOIN range(1000000) b").collect()
        except Exception as error:
            ended.append(error)

    asking = threading.Thread(target=ask, daemon=True)
    asking.start()
    for _ in range(60):
        # Repeat until the query has started. Use a separate thread, because cancel closes its caller's Py4J connection.
        cancelling = threading.Thread(target=stopping.cancel, args=(spark,))
        cancelling.start()
        cancelling.join()
        asking.join(1)
        if not asking.is_alive():
            break
    assert len(ended) == 1, "it was cancelled"
    assert "CANCEL" in str(ended[0]).upper(), ended
    assert spark.range(3).count() == 3
