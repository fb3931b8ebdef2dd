"""Check the tables whose files only Spark can reach, as in a catalog over Spark Connect. They cannot be salvaged."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import Damaged
from lakelog.model.hints import lake_repair_hint
from lakelog.model.names import TableRef
from lakelog.storage import table_properties, tables

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def require_files(spark: SparkSession, table: TableRef, version: int | None = None) -> None:
    """Raise `Damaged` unless Spark can open each data file of a version. The query reads no column."""
    with tables.translate_errors(table):
        tables.read(spark, table, version).selectExpr("max(_metadata.file_size)").collect()


def find_problem(spark: SparkSession, table: TableRef, *, with_data: bool = True) -> str | None:
    """Say why Spark cannot read a table's Delta log or data files. Return None if it can, or there is no table."""
    try:
        if table_properties.read(spark, table) is not None and with_data:
            require_files(spark, table)
    except Damaged as error:
        return error.problem.removesuffix(".")
    return None


def build_error(table: TableRef, problem: str, topic: str | None, *, loss: str) -> Damaged:
    """Build the error for a table that must go before a repair. ``loss`` is what that costs."""
    remove = "delete its directory" if table.path else f"run DROP TABLE {table.sql()} in SQL"
    return Damaged(
        f"{problem}. Only Spark can reach its files, so the readable ones cannot be kept.",
        effect="The table is unchanged.",
        fix=f"Restore it from a backup, or {remove} and then run {lake_repair_hint(topic)}. That loses {loss}.",
    )
