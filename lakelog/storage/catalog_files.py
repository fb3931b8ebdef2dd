"""Find the directory of a table in Spark's own catalog, so that a run reads its metadata as it does under a path.

Through the catalog, each look at a table's history or control rows is a Spark job. A Hive metastore only records where
a Delta table is, so its files tell the same. Other catalogs may coordinate commits or deny access to the files, and are
always asked. Writes go through the catalog in any case.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING

from lakelog.model.names import TableRef, quote_identifier, quote_literal
from lakelog.storage.deltars.stores import READER_VARIABLE
from lakelog.storage.location import is_connect_session
from lakelog.storage.session import DELTA_CONF, get_conf

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SESSION_CATALOG = "spark_catalog"
# A location with other characters may be escaped in the catalog.
LOCATION = re.compile(r"^Location: ([\w:/.=@+-]+)$", re.MULTILINE)
_found: ContextVar[dict[TableRef, TableRef] | None] = ContextVar("lakelog_table_files", default=None)


@contextlib.contextmanager
def reading_files() -> Iterator[None]:
    """Let `locate` look up tables during a block."""
    token = _found.set({})
    try:
        yield
    finally:
        _found.reset(token)


def forget() -> None:
    """Look up each table again, because it may have moved since."""
    if (found := _found.get()) is not None:
        found.clear()


def locate(spark: SparkSession | None, table: TableRef) -> TableRef:
    """Return a reference to a catalog table's files, or the given one if they must not be read. Runs no Spark job."""
    return _find(spark, table) or table


def is_unlisted(spark: SparkSession | None, table: TableRef) -> bool:
    """Return whether the catalog is known to lack a table. A read would take far longer to fail."""
    return _find(spark, table) is None


def _find(spark: SparkSession | None, table: TableRef) -> TableRef | None:
    found = _found.get()
    if found is None or table.path is not None or os.environ.get(READER_VARIABLE) == "spark":
        return table
    if table in found or spark is None:
        return found.get(table, table)
    if (files := _look_up(spark, table)) is not None:
        found[table] = files
    return files


def _look_up(spark: SparkSession, table: TableRef) -> TableRef | None:
    """Return what `locate` does, or None if the table does not exist yet."""
    setting = f"spark.sql.catalog.{SESSION_CATALOG}"
    if is_connect_session(spark) or len(table.name) < 2 or get_conf(spark, setting) != DELTA_CONF[setting]:
        return table
    *catalog, schema, name = table.name
    if (catalog or [spark.catalog.currentCatalog()]) != [SESSION_CATALOG] or not re.fullmatch(r"\w+", name):
        return table
    if not catalog and get_conf(spark, f"spark.sql.catalog.{schema}") is not None:
        return table
    try:
        rows = spark.sql(f"SHOW TABLE EXTENDED IN {quote_identifier(schema)} LIKE {quote_literal(name)}").collect()
    except Exception:
        # The read through the catalog reports what is wrong.
        return table
    for description in (row["information"] for row in rows if row["tableName"] == name and not row["isTemporary"]):
        locations = LOCATION.findall(description)
        is_delta = "\nprovider: delta\n" in description.lower()
        return TableRef(path=locations[0]) if is_delta and len(locations) == 1 else table
    return table if rows else None
