"""Get at the causes of Spark's errors, by which lakelog recognizes a failed guard, a taken lease or a missing file.

PySpark has them only in the text of Java's stack trace. A Spark Connect client receives that trace, but leaves it out
of the message under ``spark.sql.connect.serverStacktrace.enabled=false``, which the platform may not let us change.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def get_stack_trace(error: BaseException) -> str:
    """Return an error's Java stack trace with its causes, or an empty string."""
    return getattr(error, "_stackTrace", None) or getattr(error, "_stacktrace", None) or ""


def show_causes(spark: SparkSession, when: Callable[[], bool]) -> None:
    """Make a Spark Connect session's errors include their causes while a condition holds. Safe to repeat."""
    session: Any = spark
    client = session.client
    is_shown: Any = getattr(client, "_display_server_stack_trace", None)
    if is_shown is not None and "_display_server_stack_trace" not in vars(client):
        client._display_server_stack_trace = lambda: when() or is_shown()
