"""Cancel and stop a Spark session from a signal handler.

PySpark leaves its JVM running after ``stop``, and an interrupted Py4J call leaves its reply in the connection.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

import contextlib
import logging
import subprocess
import sys
import threading
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def stop_session(spark: SparkSession, *, patience: float) -> None:
    """Stop a session and its JVM. Kill the JVM if it has not exited after ``patience`` seconds."""
    # Py4J logs a connection reset by the exiting JVM to the root logger, even from its finalizer thread. If that logger
    # has no handler, Python adds one that prints to stderr.
    logging.basicConfig(handlers=[logging.NullHandler()])
    gateway = getattr(getattr(spark, "_sc", None), "_gateway", None)
    # Use a separate thread: this thread's Py4J connection may still have a reply pending.
    thread = threading.Thread(target=_stop, args=(spark,), daemon=True)
    thread.start()
    thread.join(patience)
    java = getattr(gateway, "proc", None)
    if java is None:
        return
    try:
        java.stdin.close()
        java.wait(patience)
    except subprocess.TimeoutExpired:
        java.kill()


def cancel(spark: SparkSession) -> None:
    """Cancel the session's jobs and abandon this thread's pending call. The session remains usable."""

    def cancel_jobs() -> None:
        with contextlib.suppress(Exception):
            spark.sparkContext.cancelAllJobs()
            return
        # A Spark Connect session has no SparkContext.
        with contextlib.suppress(Exception):
            spark.interruptAll()

    # Use a separate thread, as `stop_session` does.
    thread = threading.Thread(target=cancel_jobs, daemon=True)
    thread.start()
    thread.join(5)
    # Close this thread's connection, or a pending reply would be mistaken for the reply to the next call.
    client: Any = getattr(getattr(getattr(spark, "_sc", None), "_gateway", None), "_gateway_client", None)
    connection = client.get_thread_connection() if hasattr(client, "get_thread_connection") else None
    if connection is not None:
        connection.close()


def abort_startup() -> None:
    """Kill a JVM whose session is still starting. If the session already exists, only cancel its jobs."""
    context: Any = getattr(sys.modules.get("pyspark"), "SparkContext", None)
    session = getattr(getattr(sys.modules.get("pyspark.sql"), "SparkSession", None), "_instantiatedSession", None)
    java = getattr(getattr(context, "_gateway", None), "proc", None)
    if session is not None:
        cancel(session)
    elif java is not None:
        java.kill()
        context._gateway = context._jvm = None


def _stop(spark: SparkSession) -> None:
    with contextlib.suppress(Exception):
        spark.stop()
