"""One interface for reading metadata from a Delta table, through Spark or through delta-rs.

A Spark job takes far longer to plan and schedule than a few rows take to read, so delta-rs is preferred even while
Spark is running. Spark reads tables in a catalog, behind a remote Spark Connect server or in an object store that
delta-rs cannot reach, and anything that delta-rs fails on. ``LAKELOG_METADATA_READER=spark`` turns delta-rs off
wherever there is a session.

In the cost notes of other modules, a "metadata query" is one read through this interface.

Reads here only inform a decision. The guard inside each commit checks the decision again in the same transaction.

During a run, delta-rs also serves the tables of Spark's own catalog, whose directories `catalog_files` looks up. Where
it applies, it picks the files for a merge too. Spark then reads a few files as plain Parquet, which saves the jobs that
replay the Delta log. Delta itself reads any selection with a deletion vector, tables with column mapping or widened
types, and everything that a commit depends on.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from lakelog.errors import NotFound
from lakelog.model.names import TableRef, quote_literal
from lakelog.storage import commit_cache, commit_file, history, table_properties, tables
from lakelog.storage.catalog_files import locate
from lakelog.storage.commit_file import is_absent
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_tables import explain_spark_needed, pass_to_spark
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

T = TypeVar("T")


class TableReader(Protocol):
    """A Delta table opened for small reads. Unless it is pinned with `at_version`, it may see later commits."""

    @property
    def ref(self) -> TableRef:
        """The table."""

    @property
    def properties(self) -> dict[str, str]:
        """The table properties."""

    @property
    def columns(self) -> list[str]:
        """The column names."""

    def at_version(self, version: int) -> TableReader:
        """Pin `columns`, `select` and `files` to a version, even one that is older than the table's retention."""

    def select(self, query: str, **strings: str) -> list[dict[str, Any]]:
        """Run a query with a small result, in which the table is ``t`` and ``:name`` is a string parameter.

        Write standard SQL with backquoted identifiers. Of Spark's own functions, only ``unix_millis``, ``min_by``,
        ``max_by`` and ``get_json_object`` (for a number or boolean in a flat object) are available, on plain columns.
        """

    def history(self, limit: int) -> list[Any]:
        """Return the newest commits, newest first, with the fields of DESCRIBE HISTORY."""

    def aged_history(self) -> list[Any]:
        """Return ``version``, ``age`` (ms), ``operation`` and ``operationParameters`` of all commits, newest first."""

    def size(self) -> int:
        """Return the size of the live data files in bytes."""

    def files(self) -> list[str]:
        """Return the URIs of the live data files."""


@dataclass(frozen=True)
class SparkReader:
    """A `TableReader` on Spark. With ``reuse``, the table is read through `tables.read_analyzed`."""

    spark: SparkSession
    ref: TableRef
    reuse: bool = False
    version: int | None = None

    @cached_property
    def _rows(self) -> DataFrame:
        if self.version is None and self.reuse:
            return tables.read_analyzed(self.spark, self.ref, reuse=True)
        return history.read_pinned(self.spark, self.ref, self.version)

    @property
    def properties(self) -> dict[str, str]:
        properties = table_properties.read(self.spark, self.ref)
        if properties is None:
            raise NotFound(f"{self.ref}: there is no Delta table of that name.")
        return properties

    @property
    def columns(self) -> list[str]:
        with tables.translate_errors(self.ref):
            return list(self._rows.columns)

    def at_version(self, version: int) -> SparkReader:
        return self if version == self.version else replace(self, version=version)

    def select(self, query: str, **strings: str) -> list[dict[str, Any]]:
        # Spark's own parameter markers stay unbound under Delta's SQL parser.
        bound = re.sub(r":(\w+)", lambda match: quote_literal(strings[match[1]]), query)
        statement = "WITH t AS (SELECT * FROM {rows}) " + bound.replace("{", "{{").replace("}", "}}")
        with tables.translate_errors(self.ref), small_statement(self.spark):
            return [row.asDict() for row in self.spark.sql(statement, rows=self._rows).collect()]

    def history(self, limit: int) -> list[Any]:
        return commit_cache.recall_history(self.ref, limit, lambda: tables.read_history(self.spark, self.ref, limit))

    def aged_history(self) -> list[Any]:
        return history.read_commits(self.spark, self.ref)

    def size(self) -> int:
        def read() -> int:
            return int(tables.read_detail(self.spark, self.ref)["sizeInBytes"])

        trusted = commit_cache.get_trusted(self.ref)
        return read() if trusted is None else trusted.recall("size", read)

    def files(self) -> list[str]:
        with tables.translate_errors(self.ref), small_statement(self.spark):
            return history.list_input_files(self._rows)


class FallbackReader:
    """A `TableReader` that tries delta-rs and repeats a failed read on Spark, so that errors are always Spark's."""

    def __init__(self, fallback: SparkReader, newest: int | None = None) -> None:
        """``newest`` is the table's newest version, if the caller knows it."""
        self._version = newest if fallback.version is None else fallback.version
        self.ref = fallback.ref
        self._fallback = fallback
        self._native: Table | None = None
        self._failed = False

    def _read(self, read: Callable[[TableReader], T]) -> T:
        if not self._failed:
            try:
                self._native = self._native or Table(locate(self._fallback.spark, self.ref), self._version)
                return read(self._native)
            except BaseException as error:
                pass_to_spark(self.ref, error)
                self._failed = True
        return read(self._fallback)

    @property
    def properties(self) -> dict[str, str]:
        return self._read(lambda table: table.properties)

    @property
    def columns(self) -> list[str]:
        return self._read(lambda table: table.columns)

    def at_version(self, version: int) -> TableReader:
        pinned = FallbackReader(self._fallback.at_version(version))
        pinned._failed = self._failed
        if self._native is not None and self._native.version == version:
            pinned._native = self._native
        return pinned

    def select(self, query: str, **strings: str) -> list[dict[str, Any]]:
        return self._read(lambda table: table.select(query, **strings))

    def history(self, limit: int) -> list[Any]:
        if limit == 1 and self._native is None and commit_cache.get_trusted(self.ref) is None:
            # One commit file is cheaper to read than the table is to open.
            newest = commit_file.read_latest_commit(self._fallback.spark, self.ref)
            if newest is not None:
                return [newest]
        return self._read(lambda table: table.history(limit))

    def aged_history(self) -> list[Any]:
        return self._read(lambda table: table.aged_history())

    def size(self) -> int:
        return self._read(lambda table: table.size())

    def files(self) -> list[str]:
        return self._read(lambda table: table.files())


def open_table(
    spark: SparkSession | None, table: TableRef, version: int | None = None, *, reuse: bool = False
) -> TableReader:
    """Open a table with the cheapest reader that can reach it. `NotFound` is raised here or by the first read."""
    if spark is not None and (reason := explain_spark_needed(spark, locate(spark, table))):
        logging.getLogger("lakelog").debug("%s: reading metadata with Spark, because %s", table, reason)
        return SparkReader(spark, table, reuse, version)
    logging.getLogger("lakelog").debug("%s: reading metadata with delta-rs", table)
    if spark is None and version is None and (newest := commit_cache.find_local_version_in_run(table)) is not None:
        return Table(table, newest=newest)
    at = commit_cache.find_version_in_run(spark, table) if version is None else version
    return Table(table, at) if spark is None else FallbackReader(SparkReader(spark, table, reuse, version), at)


def read_properties_without_spark(table: TableRef) -> dict[str, str] | None:
    """Return a table's properties, or None if the table does not exist."""
    try:
        if not commit_file.is_local(None, table):
            return open_table(None, table).properties
        return dict(commit_cache.recall(None, table, "properties", lambda: Table(table).properties, lasting=True))
    except NotFound:
        return None


def select_if_exists(spark: SparkSession | None, table: TableRef, query: str, **strings: str) -> list[dict[str, Any]]:
    """Query one of the lake's system tables. A table that has not been created yet returns no rows.

    Raises:
        InvalidConfig: A newer version of lakelog wrote the table.
    """
    if is_absent(spark, table):
        return []
    try:
        reader = open_table(spark, table)
        properties = reader.properties
    except NotFound:
        return []
    table_properties.require_readable(str(table), properties)
    return reader.select(query, **strings)


def read_commit_ages(spark: SparkSession, table: TableRef) -> dict[int, int]:
    """Return the age of each version in milliseconds, by the clock that Delta's retention uses."""
    return {int(commit["version"]): int(commit["age"]) for commit in open_table(spark, table).aged_history()}
