"""Let the connections of a parallel read see a PostgreSQL table at the same moment.

Otherwise, a row whose key moves from one connection's part to another's is read twice, or not at all. A snapshot lasts
only as long as the transaction that exported it, and Spark's reader keeps none open. The driver's JVM therefore holds
one more connection, which is not possible over Spark Connect.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from lakelog.model.warning import log_warning
from lakelog.sources.jdbc import failures
from lakelog.sources.jdbc.connection import JdbcConnection
from lakelog.sources.jdbc.dialects import PostgreSQL
from lakelog.storage.workarounds.jvm import open_jdbc_connection

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ"


def read_in_snapshot[T](spark: SparkSession, connection: JdbcConnection, read: Callable[[JdbcConnection], T]) -> T:
    """Call ``read`` with a connection whose queries share a snapshot, or else with the given one.

    A load balancer may send the queries to other servers, and a limit may refuse one more connection. So if the
    database fails the read, it is repeated without the snapshot.
    """
    with contextlib.ExitStack() as held:
        if snapshot := _export_snapshot(spark, connection, held):
            try:
                # A transaction can import a snapshot only before its first query, and the setup has queries.
                return read(connection.with_setup(f"COMMIT; {BEGIN}; SET TRANSACTION SNAPSHOT '{snapshot}'"))
            except Exception as error:
                if not failures.DATABASE_ERROR.search(failures.describe_error(error.__cause__ or error)):
                    raise
            log_warning(
                "%s: a parallel read in one snapshot failed, and is repeated without it. A row whose key changes"
                " meanwhile may be doubled or missing until the next full read. To prevent that, set connections = 1.",
                connection,
            )
    return read(connection)


def _export_snapshot(spark: SparkSession, connection: JdbcConnection, held: contextlib.ExitStack) -> str | None:
    """Return the name of a snapshot that lasts until ``held`` is closed, or None if there can be none."""
    if not isinstance(connection.dialect, PostgreSQL):
        return None
    try:
        opened = open_jdbc_connection(spark, connection.url, connection.build_options())
        held.callback(opened.close)
        statement = opened.createStatement()
        statement.execute(f"{BEGIN}; SET LOCAL idle_in_transaction_session_timeout = 0")
        result = statement.executeQuery("SELECT pg_export_snapshot()")
        result.next()
        return str(result.getString(1))
    except Exception as error:
        logging.getLogger("lakelog").debug("%s: cannot export a snapshot: %s", connection, type(error).__name__)
        held.close()
        return None
