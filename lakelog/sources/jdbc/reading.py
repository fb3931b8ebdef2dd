"""Read the rows of a database table in the names and types of a topic."""

from __future__ import annotations

import datetime
import itertools
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.inputs.tabular import CORRUPT, INTERNAL
from lakelog.ingest.values.texts import is_number
from lakelog.model.config import did_you_mean
from lakelog.model.durations import parse_duration_ms
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.records import FLAT_FIELDS, LTZ, ROW_FIELDS, format_ddl
from lakelog.model.text import format_count
from lakelog.sources.jdbc import catalog
from lakelog.sources.jdbc.access import require_access
from lakelog.sources.jdbc.dialects import INTEGERS, MAX_FETCH_ROWS, TIMES, ColumnType, fill
from lakelog.sources.jdbc.settings import JdbcSettings
from lakelog.storage.change_feed import FEED_COLUMNS

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

# One more connection is opened for each this many rows.
ROWS_PER_CONNECTION = 100_000
SAMPLED_KEYS = 25_000
DEFAULT_TIME_OVERLAP = "10 minutes"
DEFAULT_INTEGER_OVERLAP = 1000
# The most bytes that a connection fetches at once. Rows up to the second size fit at any fetch size.
FETCH_BYTES = 64 << 20
NARROW_ROW_BYTES = FETCH_BYTES // MAX_FETCH_ROWS
# The local hours in which no time zone sets its clocks back.
DAYTIME_HOURS = range(5, 21)
HOUR_MICROS = 3600 * 10**6
HASH = f"{INTERNAL}hash"
COUNT = ColumnType("bigint")
RESERVED_NAMES = (*ROW_FIELDS, *FLAT_FIELDS, *FEED_COLUMNS)
EPOCH = datetime.datetime.fromisoformat("1970-01-01")
EARLIEST_MICROS = -62135596800 * 10**6


@dataclass(frozen=True)
class JdbcColumn:
    """A column that is read: its name in the database and in the topic, its type, and its entry in the catalog."""

    source: str
    name: str
    type: ColumnType
    described: catalog.SourceColumn


@dataclass(frozen=True)
class Extent:
    """The rows of one read, as counted just before it.

    Attributes:
        condition: The database's SQL that selects them.
        rows: Their number.
        predicates: Conditions on the column ``split`` that divide them among connections, or none.
        split: The database's SQL for that column.
        cursor: Their highest cursor value that is not in the future, as `JdbcTableReader.build_cursor_sql` gives it.
        substituted: For the columns that were watched, the number of rows with a `Substitution`, unless it is 0.
        misfits: The watched columns that have a value which their usual type cannot hold.
        is_whole: Whether the table has no other rows.
        key_range: For a table with a cursor, the lowest and highest integer key of all its rows, if an index has them.
        fetch_rows: How many of the rows fit in a connection's memory.
    """

    condition: str
    rows: int
    predicates: Sequence[str] = ()
    split: str = "0"
    cursor: int | None = None
    substituted: Mapping[JdbcColumn, int] = field(default_factory=dict)
    misfits: Sequence[JdbcColumn] = ()
    is_whole: bool = True
    key_range: tuple[int, int] | None = None
    fetch_rows: int = MAX_FETCH_ROWS


class JdbcTableReader:
    """Reads one table.

    Attributes:
        table_sql: The table, for a FROM clause.
        missing_exclusions: The excluded columns that the table lacks. See `following.require_exclusions`.
        plain_rows: The number of rows, if the table is known to be small, with no misfit and no need for a stand-in.

    Raises:
        NotFound: The table does not exist.
        InvalidConfig: A setting names a column that the table lacks, or the cursor has the wrong type.
        InvalidRequest: A column has an unsupported type, or a name that the topic cannot have. Or the user
            may not read all of the table.
    """

    def __init__(self, spark: SparkSession, source: JdbcSettings) -> None:
        self.spark = spark
        self.source = source
        self._dialect = source.connection.dialect
        self.table = source.described or catalog.find_table(spark, source.connection, source.table)
        require_access(source, self.table)
        self.table_sql = catalog.build_table_sql(source.connection, self.table.table)
        # In a database's replica, the tables that inherit from this one have topics of their own.
        self._includes_children = self.table.has_children and source.replica is None
        if self.table.has_children and not self._includes_children:
            self.table_sql = f"ONLY {self.table_sql}"
        for name in source.rename_columns:
            self.find_column(name, "rename_columns")
        self.missing_exclusions = sorted({*source.exclude_columns} - {column.name for column in self.table.columns})
        self.plain_rows: int | None = None
        self.columns = self._choose_columns()
        self.cursor = None if source.cursor is None else self._choose_cursor(source.cursor)

    def find_column(self, name: str, setting: str) -> catalog.SourceColumn:
        """Return the column that a setting names, or raise `InvalidConfig`."""
        columns = {column.name: column for column in self.table.columns}
        if name not in columns:
            raise InvalidConfig(
                f"{self.table.table} has no column {name}, which {setting} names.{did_you_mean(name, columns)}",
                fix=f"Correct {setting}. Columns: {', '.join(columns)}.",
                setting=setting,
            )
        return columns[name]

    def _choose_columns(self) -> list[JdbcColumn]:
        chosen: dict[str, JdbcColumn] = {}
        place = "" if self.source.replica is None else f", under {self.source.replica.section}"
        for column in self.table.columns:
            if column.name in self.source.exclude_columns:
                continue
            name = clean_name(self.source.rename_columns.get(column.name, column.name))
            quoted = _quote(column.name)
            exclude = f"exclude_columns = [{quoted}]"
            rename = f'rename_columns = {{{quoted} = "NEW_NAME"}}'
            subject = f"The column {column.name} of {self.table.table}"
            if column.type is None:
                raise InvalidRequest(
                    f"{subject} has the unsupported type {column.declared}.", fix=f"Set {exclude}{place}."
                )
            if not name or name.lower() in RESERVED_NAMES or name.startswith(INTERNAL):
                raise InvalidRequest(
                    f"{subject} has a name that a topic cannot use.", fix=f"Set {rename}, or {exclude}{place}."
                )
            if other := chosen.get(fold_name(name)):
                raise InvalidRequest(
                    f"{subject} would have the same name in Delta as its column {other.source}.",
                    fix=f"Set {rename}, or {exclude}{place}.",
                )
            chosen[fold_name(name)] = JdbcColumn(column.name, name, column.type, column)
        return list(chosen.values())

    def _choose_cursor(self, name: str) -> JdbcColumn:
        column = self.find_column(name, "cursor")
        if column.type is None or not (column.type.ddl in (*TIMES, *INTEGERS) or _is_whole(column.type.ddl)):
            raise InvalidConfig(
                f"The cursor {name} of {self.table.table} is {column.declared}.",
                fix="Choose a timestamp, date or integer column, or set cursor = false.",
                setting="cursor",
            )
        overlap = self.source.overlap
        is_time = column.type.ddl in TIMES
        if overlap is not None and is_time != isinstance(overlap, str):
            example = _quote(DEFAULT_TIME_OVERLAP) if is_time else DEFAULT_INTEGER_OVERLAP
            raise InvalidConfig(
                f"The cursor {name} of {self.table.table} is {column.declared}, so overlap = {overlap!r} does not"
                " apply to it.",
                fix=f"Write it like overlap = {example}.",
                setting="overlap",
            )
        return next((item for item in self.columns if item.source == name), JdbcColumn(name, "", column.type, column))

    @property
    def keys(self) -> list[list[str]]:
        """The topic's names for the columns of each unique key that is read, the best first."""
        names = {column.source: column.name for column in self.columns}
        return [[names[name] for name in key] for key in self.table.keys if names.keys() >= set(key)]

    def has_unique_key_in(self, key: Sequence[str]) -> bool:
        """Return whether a topic's key columns include a unique key of the table, and so cannot repeat."""
        names = {*map(fold_name, key)}
        return not self._includes_children and any(names >= {*map(fold_name, unique)} for unique in self.keys)

    def count_repeated_keys(self, key: Sequence[str]) -> int:
        """Count the values of a topic's key that several rows have. Unless it has a unique key, scan the table.

        Under a mapping the result is 0, because only Spark can tell which rows count.
        """
        columns = [column for column in self.columns if fold_name(column.name) in map(fold_name, key)]
        if self.has_unique_key_in(key) or self.source.mapping or len(columns) != len(key):
            return 0
        selected = (fill(column.type.select, self._dialect.quote(column.source)) for column in columns)
        groups = ", ".join(fill(self._dialect.EXACT, sql) for sql in selected)
        repeated = f"(SELECT 1 AS one FROM {self.table_sql} GROUP BY {groups} HAVING count(*) > 1) r"
        return self._read_numbers({"count(*)": COUNT}, "1 = 1", repeated)["count(*)"] or 0

    def require_unique_keys(self, topic: str, key: Sequence[str]) -> None:
        """Raise `InvalidRequest` if rows would overwrite each other. A cursor's window need not have both of them."""
        count = self.count_repeated_keys(key)
        if not count:
            return
        advice = "Remove the repeated rows, or load the table into a new topic with another key."
        if self._includes_children:
            advice = (
                "A query of it includes the tables that inherit from it, which its key does not cover. Read a view of"
                f" SELECT * FROM ONLY {self.table_sql}, or replicate the database, which gives each table a topic."
            )
        elif self.source.replica is not None:
            advice += f" For that, set key_columns and topic under {self.source.replica.section}."
        raise InvalidRequest(
            f"{topic}: its key ({', '.join(key)}) is not unique in {self.table.table}, where"
            f" {format_count(count, 'value')} of it occur{'s' * (count == 1)} more than once.",
            effect=NOTHING_WRITTEN,
            fix=advice,
            name="INVALID_KEYS",
        )

    def find_window_start(self, reached: int) -> int:
        """Return the lowest cursor value to read again, after a load that reached the given one.

        A time without a zone may be local. At night, the window is an hour longer, because daylight saving may end.
        """
        assert self.cursor is not None
        overlap = self.source.overlap
        if self.cursor.type.ddl not in TIMES:
            return reached - int(DEFAULT_INTEGER_OVERLAP if overlap is None else overlap)
        start = reached - 1000 * (parse_duration_ms(overlap or DEFAULT_TIME_OVERLAP) or 0)
        if self.cursor.type.ddl == "timestamp_ntz" and reached // HOUR_MICROS % 24 not in DAYTIME_HOURS:
            start -= HOUR_MICROS
        return max(start, EARLIEST_MICROS)

    @staticmethod
    def build_cursor_sql(value: str, ddl: str) -> str:
        """Return Spark SQL for a cursor value as an integer. A time becomes microseconds since 1970."""
        if ddl == LTZ:
            return f"unix_micros({value})"
        if ddl in TIMES:
            return f"timestampdiff(MICROSECOND, TIMESTAMP_NTZ '1970-01-01', CAST({value} AS TIMESTAMP_NTZ))"
        return f"CAST({value} AS DECIMAL(38,0))"

    def measure(
        self, key: Sequence[str], since: int | None = None, watched: Sequence[JdbcColumn] = (), condition: str = "1 = 1"
    ) -> Extent:
        """Count the rows that meet a condition, or those from a cursor value on, and plan their read. Runs one query.

        The rows are divided by the first column of ``key``. Each connection may see the table at another moment, so a
        division by anything that an update can change would miss or repeat rows.
        """
        if self.plain_rows is not None:
            return Extent(condition, self.plain_rows)
        quote = self._dialect.quote
        first = next((item for item in self.columns if key and fold_name(item.name) == fold_name(key[0])), None)
        selected: dict[str, ColumnType] = {}

        def ask(sql: str, kind: ColumnType = COUNT) -> str:
            selected[sql] = kind
            return sql

        count = ask("count(*)")
        substituted = {
            column: ask(self._build_count_sql(column, column.type.substitution.condition))
            for column in watched
            if column.type.substitution
        }
        misfits = {item: ask(self._build_count_sql(item, item.type.misfit)) for item in watched if item.type.misfit}
        bounds: list[str] = []
        table_bounds: list[str] = []
        if first is not None and (first.type.ddl in INTEGERS or _is_whole(first.type.ddl)):
            bounds = [ask(f"{name}({quote(first.source)})", first.type) for name in ("min", "max")]
            if self.cursor is not None and any(unique[0] == first.source for unique in self.table.keys):
                table_bounds = [ask(f"(SELECT {bound} FROM {self.table_sql})", first.type) for bound in bounds]
        largest = wide_bytes = highest = has_older = ""
        if size := self.build_row_size_sql():
            largest = ask(f"max({size})")
            wide_bytes = ask(f"sum(CASE WHEN {size} > {NARROW_ROW_BYTES} THEN {size} END)")
        if self.cursor is not None:
            column = quote(self.cursor.source)
            # One row with a future time must not move the cursor past the changes that are still to come.
            is_past = f"{column} <= CURRENT_TIMESTAMP" if self.cursor.type.ddl in TIMES else "1 = 1"
            highest = ask(f"max(CASE WHEN {is_past} THEN {column} END)", self.cursor.type)
            if since is not None:
                start = self._format_cursor(since)
                condition = f"({column} >= {start} OR {column} IS NULL)"
                older = f"SELECT 1 FROM {self.table_sql} WHERE {column} < {start}"
                has_older = ask(f"CASE WHEN EXISTS ({older}) THEN 1 ELSE 0 END") if self.table.keys else ""
        found = self._read_numbers(selected, condition)
        rows = found[count] or 0
        split, predicates = self._divide(first, rows, [found[bound] or 0 for bound in bounds])
        key_range = [number for bound in table_bounds if (number := found[bound]) is not None]
        is_wide = (found.get(wide_bytes) or 0) > FETCH_BYTES
        return Extent(
            condition,
            rows,
            predicates=predicates,
            split=split,
            cursor=found.get(highest),
            substituted={column: number for column, sql in substituted.items() if (number := found[sql])},
            misfits=[column for column, sql in misfits.items() if found[sql]],
            is_whole=since is None or found.get(has_older) == 0,
            key_range=(key_range[0], key_range[1]) if key_range else None,
            fetch_rows=max(FETCH_BYTES // (found[largest] or 1), 1) if is_wide else MAX_FETCH_ROWS,
        )

    def _format_cursor(self, value: int) -> str:
        assert self.cursor is not None
        if self.cursor.type.ddl not in TIMES:
            return str(value)
        return self._dialect.format_time(EPOCH + datetime.timedelta(microseconds=value), self.cursor.type.ddl)

    def _divide(self, first: JdbcColumn | None, rows: int, bounds: Sequence[int]) -> tuple[str, list[str]]:
        """Return the ``split`` and the ``predicates`` of an `Extent`. ``bounds`` are those of an integer column."""
        quote = self._dialect.quote
        parts = min(self.source.connections, -(-rows // ROWS_PER_CONNECTION))
        if parts < 2 or first is None or not (bounds or self._dialect.HASH):
            return "0", []
        split = quote("split")
        if not bounds:
            hashed = f"coalesce({fill(str(self._dialect.HASH), quote(first.source))} % {parts}, 0)"
            return hashed, [f"{split} = {number}" for number in range(parts)]
        low, high = bounds
        starts = [low + (high - low + 1) * number // parts for number in range(1, parts)]
        inner = [f"{split} >= {start} AND {split} < {end}" for start, end in itertools.pairwise(starts)]
        return quote(first.source), [f"{split} < {starts[0]} OR {split} IS NULL", *inner, f"{split} >= {starts[-1]}"]

    def build_row_size_sql(self) -> str:
        """Return SQL for about the bytes of a row's large values, or nothing if the driver needs no limit."""
        sizes = (
            self._dialect.build_size_sql(self._dialect.quote(column.source), column.described.declared)
            for column in self.columns
        )
        return " + ".join(f"coalesce({size}, 0)" for size in sizes if size)

    def _build_count_sql(self, column: JdbcColumn, condition: str) -> str:
        return f"count(CASE WHEN {fill(condition, self._dialect.quote(column.source))} THEN 1 END)"

    def _query(self, sql: str, predicates: Sequence[str] = (), fetch_rows: int = MAX_FETCH_ROWS) -> DataFrame:
        return self.source.connection.read(
            self.spark, sql, predicates, fetch_rows=fetch_rows, allow_row_security=self.source.allow_row_security
        )

    def _read_numbers(
        self, aggregates: Mapping[str, ColumnType], condition: str, table: str = ""
    ) -> dict[str, int | None]:
        """Run one query, and return the result of each aggregate under its SQL."""
        selected = [(sql, kind, f"c{index}") for index, (sql, kind) in enumerate(aggregates.items())]
        names = ", ".join(f"{fill(kind.select, sql)} AS {self._dialect.quote(alias)}" for sql, kind, alias in selected)
        numbers = [self.build_cursor_sql(_build_parse_sql(kind, alias), kind.ddl) for _, kind, alias in selected]
        with self.source.connection.translate_errors():
            rows = self._query(f"SELECT {names} FROM {table or self.table_sql} WHERE {condition}")
            (row,) = rows.selectExpr(*numbers).collect()
        return {sql: None if number is None else int(number) for sql, number in zip(aggregates, row, strict=True)}

    def find_misfits(self) -> list[str]:
        """List the columns that have a value which their usual type cannot hold. Scans the table if any could."""
        counts = {item.name: self._build_count_sql(item, item.type.misfit) for item in self.columns if item.type.misfit}
        found = self._read_numbers(dict.fromkeys(counts.values(), COUNT), "1 = 1") if counts else {}
        return [name for name, sql in counts.items() if found[sql]]

    def find_key_after(self, column: JdbcColumn, condition: str, rows: int) -> str | None:
        """Return the text of an indexed column's value after about this many rows, or None. Needs PostgreSQL."""
        name = self._dialect.quote(column.source)
        sampled = min(rows, SAMPLED_KEYS)
        sample = f"{self.table_sql} TABLESAMPLE SYSTEM ({100 * sampled / max(rows, 1)})"
        row = f"SELECT {name} AS k FROM {sample} WHERE {condition} ORDER BY 1 LIMIT 1 OFFSET {sampled}"
        with self.source.connection.translate_errors():
            return next((str(key) for (key,) in self._query(row).collect()), None)

    def list_substituting_columns(self, targets: Mapping[str, DataType]) -> list[JdbcColumn]:
        """List the columns in which `read` may give a stand-in for a value."""
        wanted = {fold_name(name): data_type for name, data_type in targets.items()}
        return [item for item in self.columns if self._adapt(item.type, wanted.get(fold_name(item.name))).substitution]

    def describe_substitution(self, column: JdbcColumn) -> str:
        """Return the warning for a column in which a value has got a stand-in."""
        assert column.type.substitution is not None
        return (
            f"The column {column.source} of {self.table.table} has {column.type.substitution.description}. To keep such"
            " values, make the column a STRING in the topic (see docs/guides/databases.md#types)."
        )

    def read(self, extent: Extent, targets: Mapping[str, DataType], without: Collection[str] = ()) -> DataFrame:
        """Return the rows, lazily. ``targets`` are the topic's columns, and ``without`` are columns not to read."""
        return self.read_with("", extent, targets, without)

    def read_with(
        self, row_hash: str, extent: Extent, targets: Mapping[str, DataType], without: Collection[str]
    ) -> DataFrame:
        """`read`, and select the database's SQL ``row_hash`` as the column `HASH`, unless it is blank."""
        columns = self._adapt_columns(targets, without)
        quote = self._dialect.quote
        selected = [f"{fill(kind.select, quote(column.source))} AS {quote(alias)}" for column, kind, alias in columns]
        if row_hash:
            selected.append(f"{row_hash} AS {quote(HASH)}")
        query = f"SELECT {', '.join(selected)}, {extent.split} AS {quote('split')} FROM {self.table_sql}"
        rows = self._query(f"{query} WHERE {extent.condition}", extent.predicates, extent.fetch_rows)
        return self.convert(rows, targets, without=without, keep=[HASH] if row_hash else [])

    def _adapt_columns(
        self, targets: Mapping[str, DataType], without: Collection[str]
    ) -> list[tuple[JdbcColumn, ColumnType, str]]:
        wanted = {fold_name(name): data_type for name, data_type in targets.items()}
        return [
            (column, self._adapt(column.type, wanted.get(fold_name(column.name))), f"c{index}")
            for index, column in enumerate(self.columns)
            if column.name not in without
        ]

    def convert(
        self,
        rows: DataFrame,
        targets: Mapping[str, DataType],
        *,
        without: Collection[str] = (),
        keep: Sequence[str] = (),
    ) -> DataFrame:
        """Convert the database's values, which are in the columns ``c0``, ``c1`` and so on. ``keep`` passes through."""
        columns = self._adapt_columns(targets, without)
        aliases = {column.source: alias for column, _, alias in columns}
        key = [f"{quote_literal(name)}, {aliases[name]}" for name in self.table.key if name in aliases]
        place = f"'. Its key is ', to_json(named_struct({', '.join(key)}))" if key else "''"
        problems = [
            f"if({alias} IS NOT NULL AND parsed_{alias} IS NULL, concat({quote_literal(f'{column.source} is ')},"
            f" left({alias}, 60), {quote_literal(self._describe_misfit(column, kind))}, {place}), NULL)"
            for column, kind, alias in columns
            if kind.parse
        ]
        rows = rows.selectExpr(
            "*", *(f"{_build_parse_sql(kind, alias)} AS parsed_{alias}" for _, kind, alias in columns)
        )
        return rows.selectExpr(
            *(f"parsed_{alias}" for _, _, alias in columns),
            f"coalesce({', '.join([*problems, 'string(NULL)'])})",
            *keep,
        ).toDF(*(column.name for column, _, _ in columns), CORRUPT, *keep)

    def _describe_misfit(self, column: JdbcColumn, kind: ColumnType) -> str:
        replica = self.source.replica
        advice = f"make {quote_identifier(column.name)} a STRING in the topic (see docs/guides/databases.md#types)"
        if replica is not None:
            advice = f'set types = {{{_quote(column.name)} = "STRING"}} under {replica.section}'
        return f", which does not fit {kind.ddl}; correct the row of {self.table.table}, or {advice}"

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
