"""Read rows, commits and sizes of tables for the status page, with either Spark or delta-rs."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.delta import table_properties, tables
from lakelog.delta.statement import interpreted
from lakelog.errors import NotFound
from lakelog.model.names import TableRef
from lakelog.native.table import Table

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@dataclass(frozen=True)
class Commit:
    """A Delta commit with its time in epoch milliseconds (``at``) and its operation metrics."""

    version: int
    at: int
    operation: str
    metrics: dict[str, str]


class TableReader(ABC):
    """The interface of both engines. Callers must use SQL that both accept, and must quote names and values."""

    @abstractmethod
    def rows(self, table: TableRef, columns: str, where: str, more: str = "") -> list[dict[str, Any]]:
        """Run a small query and return its rows, or an empty list if the table does not exist.

        Args:
            table: The table to read.
            columns: The SELECT list.
            where: The WHERE predicate.
            more: Any GROUP BY, ORDER BY and LIMIT clauses.
        """

    @abstractmethod
    def ms(self, column: str) -> str:
        """Return the SQL expression that converts a timestamp column to epoch milliseconds."""

    @abstractmethod
    def commits(self, table: TableRef, limit: int) -> list[Commit]:
        """Return the most recent commits, newest first, or an empty list if the table does not exist."""

    @abstractmethod
    def octets(self, table: TableRef) -> int:
        """Return the size in bytes of the table's current data files."""


class NativeReader(TableReader):
    """A reader that uses delta-rs and needs no Java."""

    def rows(self, table: TableRef, columns: str, where: str, more: str = "") -> list[dict[str, Any]]:
        """See `TableReader.rows`."""
        try:
            opened = Table(table)
        except NotFound:
            return []
        table_properties.require_readable(str(table), opened.properties)
        return opened.records(f"SELECT {columns} FROM t WHERE {where} {more}")  # noqa: S608 - no user input

    def ms(self, column: str) -> str:
        """See `TableReader.ms`."""
        return f"arrow_cast({column}, 'Int64') / 1000"

    def commits(self, table: TableRef, limit: int) -> list[Commit]:
        """See `TableReader.commits`."""
        try:
            history = Table(table).history(limit)
        except NotFound:
            return []
        return [
            Commit(row["version"], int(1000 * row["timestamp"].timestamp()), row["operation"], row["operationMetrics"])
            for row in history
        ]

    def octets(self, table: TableRef) -> int:
        """See `TableReader.octets`."""
        return Table(table).octets()


@dataclass(frozen=True)
class SparkReader(TableReader):
    """A reader that uses Spark."""

    spark: SparkSession

    def rows(self, table: TableRef, columns: str, where: str, more: str = "") -> list[dict[str, Any]]:
        """See `TableReader.rows`."""
        properties = table_properties.read(self.spark, table)
        if properties is None:
            return []
        table_properties.require_readable(str(table), properties)
        with tables.door(table), interpreted(self.spark):
            result = self.spark.sql(f"SELECT {columns} FROM {table.sql()} WHERE {where} {more}").collect()  # noqa: S608 - no user input
        return [row.asDict() for row in result]

    def ms(self, column: str) -> str:
        """See `TableReader.ms`."""
        return f"unix_millis({column})"

    def commits(self, table: TableRef, limit: int) -> list[Commit]:
        """See `TableReader.commits`."""
        from pyspark.sql import functions as F

        if table_properties.read(self.spark, table) is None:
            return []
        with tables.door(table), interpreted(self.spark):
            history = self.spark.sql(f"DESCRIBE HISTORY {table.sql()} LIMIT {int(limit)}")
            rows = history.select(
                "version", F.unix_millis("timestamp").alias("ms"), "operation", "operationMetrics"
            ).collect()
        return [
            Commit(row["version"], row["ms"], row["operation"], dict(row["operationMetrics"] or {})) for row in rows
        ]

    def octets(self, table: TableRef) -> int:
        """See `TableReader.octets`."""
        return tables.size(self.spark, table)
