"""The tables of a database, with their columns and unique keys."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, NotFound
from lakelog.ingest.messages.events import TableName
from lakelog.model.records import ATOMIC, format_ddl
from lakelog.sources.jdbc.catalog_queries import ColumnRow, KeyRow
from lakelog.sources.jdbc.connection import JdbcConnection
from lakelog.sources.jdbc.dialects import ColumnType, Dialect

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@dataclass(frozen=True)
class SourceColumn:
    """A column of a table.

    Attributes:
        declared: Its type in the database.
        type: How to read it, or None if that is not supported.
        position: Its number in the table. In PostgreSQL, it never changes.
        is_readable: Whether the user has the privileges to select it.
        base: If ``declared`` is a domain or an array of one, the type that the domain is based on in the end.
    """

    name: str
    declared: str
    type: ColumnType | None
    position: int = 0
    comment: str | None = None
    is_readable: bool = True
    base: str | None = None


@dataclass(frozen=True)
class SourceTable:
    """A table or view.

    Attributes:
        is_default: Whether it is in the default schema, where its name alone identifies it.
        keys: The columns of each unique index that allows no NULL: the primary key first, then the shortest.
        has_row_security: Whether row-level security applies to the user.
        has_children: Whether other tables inherit from it. A query includes their rows, and its keys do not.
        identity: A value that stays the same until the table is dropped, if the database has one.
        storage: A value that changes when the table is truncated or rewritten, if the database has one.
    """

    table: TableName
    is_default: bool
    columns: tuple[SourceColumn, ...]
    keys: tuple[tuple[str, ...], ...] = ()
    has_row_security: bool = False
    has_children: bool = False
    identity: str | None = None
    storage: str | None = None

    @property
    def key(self) -> tuple[str, ...]:
        """The columns that identify a row best, or none."""
        return self.keys[0] if self.keys else ()


def list_tables(spark: SparkSession, connection: JdbcConnection, name: str | None = None) -> list[SourceTable] | None:
    """List all tables, or those that may have this name, in two queries. Return None if the catalog is unknown."""
    dialect = connection.dialect
    if (queries := dialect.build_catalog_queries(name)) is None:
        return None
    with connection.translate_errors():
        return build_tables(dialect, *(connection.read(spark, query).collect() for query in queries))


def build_tables(
    dialect: Dialect, column_results: Iterable[Iterable[Any]], key_results: Iterable[Iterable[Any]]
) -> list[SourceTable]:
    """Describe the tables, given the results of the `CatalogQueries`."""
    column_rows = sorted(ColumnRow(*row) for row in column_results)
    keys = _group_keys(KeyRow(*row) for row in key_results)
    tables = []
    for table, group in itertools.groupby(column_rows, lambda row: TableName(None, row.schema, row.table)):
        rows = list(group)
        columns = tuple(
            SourceColumn(
                row.name,
                row.declared,
                dialect.choose_type(row.declared),
                position=row.position,
                comment=row.comment or None,
                is_readable=bool(row.is_readable),
                base=row.base or None,
            )
            for row in rows
        )
        names = {row.name for row in rows}
        tables.append(
            SourceTable(
                table,
                is_default=bool(rows[0].is_default),
                columns=columns,
                keys=tuple(key for key in keys.get(table, ()) if names.issuperset(key)),
                has_row_security=bool(rows[0].has_row_security),
                has_children=bool(rows[0].has_children),
                identity=rows[0].identity or None,
                storage=rows[0].storage or None,
            )
        )
    return tables


def _group_keys(rows: Iterable[KeyRow]) -> dict[TableName, list[tuple[str, ...]]]:
    """Return the usable keys of each table, the best first."""
    grouped = itertools.groupby(sorted(rows), lambda row: (row.schema, row.table, row.index_name))
    indexes = [list(parts) for _, parts in grouped]
    keys: dict[TableName, list[tuple[str, ...]]] = {}
    for parts in sorted(indexes, key=lambda parts: (not parts[0].is_primary, len(parts))):
        if all(part.column is not None for part in parts):
            columns = tuple(dict.fromkeys(str(part.column) for part in parts))
            keys.setdefault(TableName(None, parts[0].schema, parts[0].table), []).append(columns)
    return keys


def find_table(spark: SparkSession, connection: JdbcConnection, name: str) -> SourceTable:
    """Describe ``TABLE`` or ``SCHEMA.TABLE``. The exact spelling and the default schema take precedence."""
    found = list_tables(spark, connection, name)
    if found is None:
        return _ask_spark(spark, connection, name)
    exact = [item for item in found if name in (item.table.name, str(item.table))] or found
    best = [item for item in exact if item.is_default] or exact
    if not best:
        raise NotFound(
            f"{connection} has no table {name} that this user can see.", effect=NOTHING_WRITTEN, fix="Correct its name."
        )
    if len(best) > 1:
        raise NotFound(
            f"{connection} has several tables named {name}.",
            effect=NOTHING_WRITTEN,
            fix=f"Choose one: {', '.join(str(item.table) for item in best)}.",
        )
    return best[0]


def build_table_sql(connection: JdbcConnection, table: TableName) -> str:
    """Return a table's quoted name."""
    return ".".join(connection.dialect.quote(part) for part in table if part)


def _ask_spark(spark: SparkSession, connection: JdbcConnection, name: str) -> SourceTable:
    """Describe a table by the types that Spark gives its columns. Its primary key stays unknown."""
    schema, _, rest = name.rpartition(".")
    database, _, schema = schema.rpartition(".")
    table = TableName(database or None, schema or None, rest)
    columns = []
    for field in connection.read(spark, f"SELECT * FROM {build_table_sql(connection, table)}").schema:
        text = field.dataType.simpleString()
        is_supported = text.startswith((*ATOMIC, "array"))
        columns.append(SourceColumn(field.name, text, ColumnType(format_ddl(field.dataType)) if is_supported else None))
    return SourceTable(table, not schema, tuple(columns))
