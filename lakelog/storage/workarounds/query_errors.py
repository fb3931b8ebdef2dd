"""Keep PySpark from logging the query errors that lakelog handles or raises itself.

PySpark logs a failed query at ERROR, with its Java stack trace, before anyone can catch the exception. lakelog expects
some failures, for example when it looks for a quarantine table that was never needed.

Affects: PySpark 4.0 to 4.2.
"""

from __future__ import annotations

import logging
import traceback

QUERY_LOGGERS = ("SQLQueryContextLogger", "DataFrameQueryContextLogger")


def hide_own_query_errors() -> None:
    """Drop the log records of lakelog's own queries. Those of the user's queries stay. Safe to repeat."""
    from pyspark.logger import PySparkLogger

    for name in QUERY_LOGGERS:
        PySparkLogger.getLogger(name).addFilter(_is_from_user)


def _is_from_user(record: logging.LogRecord) -> bool:
    modules = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(None))
    # The user's own queries pass through this package too: this filter, and the wrappers of a Connect client.
    return not any(module.startswith("lakelog.") and not module.startswith(f"{__package__}.") for module in modules)


def disable_query_error_logging() -> None:
    """Stop PySpark from logging query errors to stderr as JSON in addition to raising them."""
    from pyspark.logger import PySparkLogger

    for name in QUERY_LOGGERS:
        PySparkLogger.getLogger(name).disabled = True
