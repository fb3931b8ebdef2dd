"""A Spark Connect server inside the JVM of the tests' classic session, which saves starting another."""

from __future__ import annotations

import contextlib

from benchmarks.remote import serve
from tests.conftest import CONNECT


@contextlib.contextmanager
def connect_to(spark):
    """Yield a Spark Connect client that shares the session's catalog. In the block, PySpark builds Connect plans."""
    if CONNECT:
        yield spark
        return
    with serve(spark) as server, server.connect(is_stock=False) as client:
        yield client
