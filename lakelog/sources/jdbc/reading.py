"""Read the rows of a database table in the names and types of a topic."""

from __future__ import annotations

import datetime
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.inputs.tabular import CORRUPT, INTERNAL
from lakelog.ingest.values.texts import is_number
from lakelog.model.config import did_you_mean
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import FLAT_FIELDS, LTZ, ROW_FIELDS, format_ddl
from lakelog.model.snapshot_id import parse_duration_ms
from lakelog.model.text import format_count
from lakelog.sources.jdbc import catalog
from lakelog.sources.jdbc.dialects import INTEGERS, TIMES, ColumnType, fill
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.storage.change_feed import FEED_COLUMNS

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

# One more connection is opened for each this many rows.
ROWS_PER_CONNECTION = 100_000
DEFAULT_TIME_OVERLAP, DEFAULT_INTEGER_OVERLAP = "10 minutes", 1000
RESERVED_NAMES = (*ROW_FIELDS, *FLAT_FIELDS, *FEED_COLUMNS)
EPOCH = datetime.datetime.fromisoformat("1970-01-01")
EARLIEST_MICROS = -62135596800 * 10**6


@dataclass(frozen=True)
class Column:
    """A column that is read: its name in the database and in the topic, and its type."""

    source: str
    name: str
    type: ColumnType


@dataclass(frozen=True)
class Extent:
    """The rows of one read, as counted just before it.

    Attributes:
        condition: The database's SQL that selects them.
        rows: Their number.
        predicates: Conditions on the column ``split`` that divide them among connections, or none.
        split: The database's SQL for that column.
        cursor: Their highest cursor value that is not in the future, as `TableReader.build_cursor_sql` gives it.
        substituted: For the columns that were watched, the number of rows with a `Substitution`, unless it is 0.
    """

    condition: str
    rows: int
    predicates: Sequence[str]
    split: str
    cursor: int | None
    substituted: Mapping[Column, int]


class TableReader:
    """Reads one table.

    Raises:
        NotFound: The table does not exist.
        InvalidConfig: A setting names a column that the table lacks, or the cursor has the wrong type.
        InvalidRequest: A column has an unsupported type, or a name that the topic cannot have.
    """

    def __init__(self, spark: SparkSession, source: JdbcSource) -> None:
        self.spark, self.source, self._dialect = spark, source, source.connection.dialect
        self.table = source.described or catalog.find_table(spark, source.connection, source.table)
        self._from = catalog.build_table_sql(source.connection, self.table.table)
        # A mistyped exclusion would copy a column that was meant to stay behind.
        for setting in ("exclude_columns", "rename_columns"):
            for name in getattr(source, setting):
                self.find_column(name, setting)
        self.columns = self._choose_columns()
        self.cursor = None if source.cursor is None else self._choose_cursor(source.cursor)

    def find_column(self, name: str, setting: str) -> catalog.SourceColumn:
        """Return the column that a setting names, or raise `InvalidConfig`."""
        columns = {column.name: column for column in self.table.columns}
        if name not in columns:
            raise InvalidConfig(
                f"{self.table.table} has no column {name}, which {setting} names.{did_you_mean(name, columns)}"
                f" Columns: {', '.join(columns)}.",
                setting=setting,
            )
        return columns[name]

    def _choose_columns(self) -> list[Column]:
        chosen: dict[str, Column] = {}
        for column in self.table.columns:
            if column.name in self.source.exclude_columns:
                continue
            name, quoted = clean_name(self.source.rename_columns.get(column.name, column.name)), _quote(column.name)
            exclude, rename = f"exclude_columns = [{quoted}]", f'rename_columns = {{{quoted} = "NEW_NAME"}}'
            subject = f"The column {column.name} of {self.table.table}"
            if column.type is None:
                raise InvalidRequest(f"{subject} has the unsupported type {column.declared}. Set {exclude}.")
            if not name or name.lower() in RESERVED_NAMES or name.startswith(INTERNAL):
                raise InvalidRequest(f"{subject} has a name that a topic cannot use. Set {rename}, or {exclude}.")
            if other := chosen.get(fold_name(name)):
                raise InvalidRequest(
                    f"{subject} would have the same name in Delta as its column {other.source}. Set {rename}, or"
                    f" {exclude}."
                )
            chosen[fold_name(name)] = Column(column.name, name, column.type)
        return list(chosen.values())

    def _choose_cursor(self, name: str) -> Column:
        column = self.find_column(name, "cursor")
        if column.type is None or not (column.type.ddl in (*TIMES, *INTEGERS) or _is_whole(column.type.ddl)):
            raise InvalidConfig(
                f"The cursor {name} of {self.table.table} is {column.declared}. Choose a timestamp, date or integer"
                " column, or set cursor = false.",
                setting="cursor",
            )
        overlap, is_time = self.source.overlap, column.type.ddl in TIMES
        if overlap is not None and is_time != isinstance(overlap, str):
            example = _quote(DEFAULT_TIME_OVERLAP) if is_time else DEFAULT_INTEGER_OVERLAP
            raise InvalidConfig(
                f"The cursor {name} of {self.table.table} is {column.declared}, so overlap = {overlap!r} does not"
                f" apply to it. Write it like overlap = {example}.",
                setting="overlap",
            )
        return next((item for item in self.columns if item.source == name), Column(name, "", column.type))

    @property
    def key(self) -> list[str]:
        """The topic's names for the columns of the primary key. Empty if there is none, or if one is excluded."""
        names = {column.source: column.name for column in self.columns}
        return [names[name] for name in self.table.key] if names.keys() >= set(self.table.key) else []

    def has_primary_key_in(self, key: Sequence[str]) -> bool:
        """Return whether a topic's key columns include the primary key, and so cannot repeat."""
        return bool(self.key) and {*map(fold_name, key)} >= {*map(fold_name, self.key)}

    def count_repeated_keys(self, key: Sequence[str]) -> int:
        """Count the values of a topic's key that several rows have. Unless it has the primary key, scan the table.

        Under a mapping the result is 0, because only Spark can tell which rows count.
        """
        columns = [column for column in self.columns if fold_name(column.name) in map(fold_name, key)]
        if self.has_primary_key_in(key) or self.source.mapping or len(columns) != len(key):
            return 0
        selected = (fill(column.type.select, self._dialect.quote(column.source)) for column in columns)
        groups = ", ".join(fill(self._dialect.EXACT, sql) for sql in selected)
        repeated = f"(SELECT 1 AS one FROM {self._from} GROUP BY {groups} HAVING count(*) > 1) r"
        return self._read_numbers({"count(*)": ColumnType("bigint")}, "1 = 1", repeated)[0] or 0

    def require_unique_keys(self, topic: str, key: Sequence[str]) -> None:
        """Raise `InvalidRequest` if rows would overwrite each other. A cursor's window need not have both of them."""
        if count := self.count_repeated_keys(key):
            raise InvalidRequest(
                f"{topic}: its key ({', '.join(key)}) is not unique in {self.table.table}, where"
                f" {format_count(count, 'value')} of it occur{'s' * (count == 1)} more than once. Nothing was written."
                " Remove the repeated rows, or load the table into a new topic with another key. For a table of a"
                " database, set key_columns and topic.",
                name="INVALID_KEYS",
            )

    def find_window_start(self, reached: int) -> int:
        """Return the lowest cursor value to read again, after a load that reached the given one."""
        assert self.cursor is not None
        overlap = self.source.overlap
        if self.cursor.type.ddl not in TIMES:
            return reached - int(DEFAULT_INTEGER_OVERLAP if overlap is None else overlap)
        return max(reached - 1000 * (parse_duration_ms(overlap or DEFAULT_TIME_OVERLAP) or 0), EARLIEST_MICROS)

    @staticmethod
    def build_cursor_sql(value: str, ddl: str) -> str:
        """Return Spark SQL for a cursor value as an integer. A time becomes microseconds since 1970."""
        if ddl == LTZ:
            return f"unix_micros({value})"
        if ddl in TIMES:
            return f"timestampdiff(MICROSECOND, TIMESTAMP_NTZ '1970-01-01', CAST({value} AS TIMESTAMP_NTZ))"
        return f"CAST({value} AS DECIMAL(38,0))"

    def measure(self, key: Sequence[str], since: int | None = None, watched: Sequence[Column] = ()) -> Extent:
        """Count all rows, or those from a cursor value on, and plan how to divide them. Runs one query.

        The rows are divided by the first column of ``key``. Each connection sees the table at another moment, so a
        division by anything that an update can change would miss or repeat rows.
        """
        quote, condition = self._dialect.quote, "1 = 1"
        first = next((item for item in self.columns if key and fold_name(item.name) == fold_name(key[0])), None)
        is_integer = first is not None and (first.type.ddl in INTEGERS or _is_whole(first.type.ddl))
        conditions = {item: item.type.substitution.condition for item in watched if item.type.substitution}
        selected = {"count(*)": ColumnType("bigint"), **self._build_counts(conditions)}
        if first is not None and is_integer:
            selected |= {f"{name}({quote(first.source)})": first.type for name in ("min", "max")}
        if self.cursor is not None:
            column, ddl = quote(self.cursor.source), self.cursor.type.ddl
            # One row with a future time must not move the cursor past the changes that are still to come.
            is_past = f"{column} <= CURRENT_TIMESTAMP" if ddl in TIMES else "1 = 1"
            selected[f"max(CASE WHEN {is_past} THEN {column} END)"] = self.cursor.type
            if since is not None:
                time = EPOCH + datetime.timedelta(microseconds=since if ddl in TIMES else 0)
                start = self._dialect.format_time(time, ddl) if ddl in TIMES else str(since)
                condition = f"({column} >= {start} OR {column} IS NULL)"
        count, *others = self._read_numbers(selected, condition)
        substituted = {column: found for column in conditions if (found := others.pop(0))}
        rows, cursor = count or 0, others.pop() if self.cursor is not None else None
        whole = Extent(condition, rows, (), "0", cursor, substituted)
        parts = min(self.source.connections, -(-rows // ROWS_PER_CONNECTION))
        if parts < 2 or first is None or not (is_integer or self._dialect.HASH):
            return whole
        split = quote("split")
        if is_integer:
            low, high = others[0] or 0, others[1] or 0
            bounds = [low + (high - low + 1) * number // parts for number in range(1, parts)]
            inner = [f"{split} >= {start} AND {split} < {end}" for start, end in zip(bounds, bounds[1:], strict=False)]
            predicates = [f"{split} < {bounds[0]} OR {split} IS NULL", *inner, f"{split} >= {bounds[-1]}"]
            return replace(whole, predicates=predicates, split=quote(first.source))
        hashed = f"coalesce({fill(str(self._dialect.HASH), quote(first.source))} % {parts}, 0)"
        return replace(whole, predicates=[f"{split} = {number}" for number in range(parts)], split=hashed)

    def _build_counts(self, conditions: Mapping[Column, str]) -> dict[str, ColumnType]:
        """Build an aggregate for each column that counts the rows in which it meets its condition."""
        filled = (fill(condition, self._dialect.quote(column.source)) for column, condition in conditions.items())
        return {f"count(CASE WHEN {condition} THEN 1 END)": ColumnType("bigint") for condition in filled}

    def _read_numbers(self, aggregates: Mapping[str, ColumnType], condition: str, table: str = "") -> list[int | None]:
        selected = [(sql, kind, f"c{index}") for index, (sql, kind) in enumerate(aggregates.items())]
        names = ", ".join(f"{fill(kind.select, sql)} AS {self._dialect.quote(alias)}" for sql, kind, alias in selected)
        numbers = [self.build_cursor_sql(_build_parse_sql(kind, alias), kind.ddl) for _, kind, alias in selected]
        with self.source.connection.translate_errors():
            rows = self.source.connection.read(
                self.spark, f"SELECT {names} FROM {table or self._from} WHERE {condition}"
            )
            return [None if number is None else int(number) for number in rows.selectExpr(*numbers).collect()[0]]

    def find_misfits(self) -> list[str]:
        """List the columns that have a value which their usual type cannot hold. Scans the table if any could."""
        doubtful = {column: column.type.misfit for column in self.columns if column.type.misfit}
        found = self._read_numbers(self._build_counts(doubtful), "1 = 1") if doubtful else []
        return [column.name for column, count in zip(doubtful, found, strict=True) if count]

    def list_substituting_columns(self, targets: Mapping[str, DataType]) -> list[Column]:
        """List the columns in which `read` may give a stand-in for a value."""
        wanted = {fold_name(name): data_type for name, data_type in targets.items()}
        return [item for item in self.columns if self._adapt(item.type, wanted.get(fold_name(item.name))).substitution]

    def read(self, extent: Extent, targets: Mapping[str, DataType], without: Collection[str] = ()) -> DataFrame:
        """Return the rows, lazily. ``targets`` are the topic's columns, and ``without`` are columns not to read."""
        wanted = {fold_name(name): data_type for name, data_type in targets.items()}
        columns = [
            (column, self._adapt(column.type, wanted.get(fold_name(column.name))), f"c{index}")
            for index, column in enumerate(self.columns)
            if column.name not in without
        ]
        quote = self._dialect.quote
        selected = [f"{fill(kind.select, quote(column.source))} AS {quote(alias)}" for column, kind, alias in columns]
        query = f"SELECT {', '.join(selected)}, {extent.split} AS {quote('split')} FROM {self._from}"
        rows = self.source.connection.read(self.spark, f"{query} WHERE {extent.condition}", extent.predicates)
        problems = [
            f"if({alias} IS NOT NULL AND parsed_{alias} IS NULL, concat({quote_literal(f'{column.source} is ')},"
            f" left({alias}, 60), {quote_literal(_describe_misfit(column.name, kind))}), NULL)"
            for column, kind, alias in columns
            if kind.parse
        ]
        rows = rows.selectExpr(
            "*", *(f"{_build_parse_sql(kind, alias)} AS parsed_{alias}" for _, kind, alias in columns)
        )
        return rows.selectExpr(
            *(f"parsed_{alias}" for _, _, alias in columns), f"coalesce({', '.join([*problems, 'string(NULL)'])})"
        ).toDF(*(column.name for column, _, _ in columns), CORRUPT)

    def _adapt(self, kind: ColumnType, target: DataType | None) -> ColumnType:
        """Read a column in the way that suits the topic's type. The append converts what still differs."""
        name = None if target is None else format_ddl(target)
        if name in (None, kind.ddl) or self._dialect.TEXT is None:
            return kind
        if name == "string" and kind.ddl != "binary":
            # Selecting a time may replace a value that text can hold.
            return ColumnType(name, kind.select if kind.parse and kind.ddl not in TIMES else self._dialect.TEXT)
        if name == "variant" and kind.ddl == "string":
            return ColumnType(name, kind.select, "try_parse_json(@)")
        if name == "boolean" and kind.ddl in INTEGERS:
            return ColumnType(name, self._dialect.TEXT, "try_cast(@ AS BOOLEAN)")
        return ColumnType("string", kind.select) if kind.misfit and is_number(str(name)) else kind


def _is_whole(ddl: str) -> bool:
    return re.fullmatch(r"decimal\(\d+,0\)", ddl) is not None


def _quote(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _build_parse_sql(kind: ColumnType, alias: str) -> str:
    return fill(kind.parse or f"CAST(@ AS {kind.ddl})", alias)


def _describe_misfit(name: str, kind: ColumnType) -> str:
    return (
        f", which does not fit {kind.ddl}; correct the row, or make {quote_identifier(name)} a STRING in the topic"
        " (see docs/guides/databases.md#types)"
    )
