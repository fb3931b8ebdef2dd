"""The SQL of each kind of database, and how its types become Spark's without loss. No I/O.

JDBC drivers convert dates, times and decimals through the JVM's time zone and calendar, and Spark rounds what does not
fit. Such columns are therefore selected as text and parsed in Spark, where a value that does not fit is reported.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, NamedTuple

from lakelog.model.records import LTZ
from lakelog.sources.jdbc.catalog_queries import CatalogQueries, build_mysql_queries, build_postgresql_queries

INTEGERS = ("tinyint", "smallint", "int", "bigint")
TIMES = ("date", "timestamp_ntz", LTZ)
# How long to wait for a connection, for a lock, and for a server that sends nothing.
CONNECT_SECONDS = 30
LOCK_SECONDS = 300
SILENCE_SECONDS = 1800
MAX_FETCH_ROWS = 10_000
# The control characters that separate the values of a hashed row, and that stand for NULL.
SEPARATOR = 31
NULL_MARK = 30
NORMAL_JSON = "coalesce(to_json(try_parse_json(@)), @)"


class Substitution(NamedTuple):
    """The database's condition for values that are read as other values, and the end of a sentence that says which."""

    condition: str
    description: str


INFINITY = Substitution("NOT isfinite(@)", "infinity, which becomes the first or last moment of the years 1 to 9999")
ZERO_DATE = Substitution("CAST(@ AS CHAR) LIKE '0000-00-00%'", "the zero date 0000-00-00, which becomes NULL")


@dataclass(frozen=True)
class ColumnType:
    """How to read a column. In each template, ``@`` stands for the column.

    Attributes:
        ddl: The Spark type.
        select: The database's SQL that selects the column.
        parse: Spark SQL that converts the selected text, and gives NULL if it does not fit. None if it is not text.
        misfit: The database's condition for a value that ``ddl`` cannot hold, if the column's type allows such values.
        is_standard: Change streams spell the values in the same way, so they can be compared.
        normalize: Spark SQL that removes differences in spelling before a comparison.
        substitution: The values that ``ddl`` holds only as a stand-in.
    """

    ddl: str
    select: str = "@"
    parse: str | None = None
    misfit: str | None = None
    is_standard: bool = True
    normalize: str = "@"
    substitution: Substitution | None = None


def fill(template: str, column: str) -> str:
    """Put an expression into a template of `ColumnType`."""
    return template.replace("@", column)


def _join_statements(statements: Sequence[str | None]) -> str:
    # The line break ends a trailing comment.
    return "\n;".join(statement.strip().rstrip(";") for statement in statements if statement and statement.strip())


def _cast_text(ddl: str, select: str) -> ColumnType:
    return ColumnType(ddl, select, f"try_cast(@ AS {ddl})")


def _read_decimal(precision: int, scale: int, select: str) -> ColumnType:
    digits = max(precision - scale, 0)
    scale = max(scale, 0)
    if digits + scale > 38:
        return ColumnType("string", select)
    return _cast_text(f"decimal({digits + scale},{scale})", select)


class Dialect:
    """Standard SQL, for a database whose catalog lakelog does not know. Spark decides the types.

    Attributes:
        DRIVER: The class of the usual driver, and ``PACKAGE`` its Maven coordinates.
        OPTIONS: Further options of Spark's reader, which the user's replace.
        TEXT: The template that selects any column as text.
        HASH: The template that gives a non-negative hash of a column.
        EXACT: The template for a form of a value that is equal only to itself, whatever the column's collation.
        HEX: The template for bytes as hexadecimal text. It is blank if the database computes no digests.
        DIVIDE: The operator that divides integers.
        AVOID_SORTS: A statement that keeps the server from sorting a whole table to form a few groups.
        LISTS_DENIED_COLUMNS: The catalog also lists the columns that the user may not read.
    """

    DRIVER: ClassVar[str | None] = None
    PACKAGE: ClassVar[str | None] = None
    OPTIONS: ClassVar[Mapping[str, str]] = {}
    TEXT: ClassVar[str | None] = None
    HASH: ClassVar[str | None] = None
    EXACT: ClassVar[str] = "@"
    HEX: ClassVar[str] = ""
    DIVIDE: ClassVar[str] = "/"
    AVOID_SORTS: ClassVar[str] = ""
    LISTS_DENIED_COLUMNS: ClassVar[bool] = False

    def quote(self, name: str) -> str:
        """Quote an identifier."""
        return '"' + name.replace('"', '""') + '"'

    def format_time(self, time: datetime.datetime, ddl: str) -> str:
        """Format a time in UTC as a literal for a column of that Spark type."""
        return f"{{d '{time.date()}'}}" if ddl == "date" else f"{{ts '{time.isoformat(' ')}'}}"

    def build_options(self, driver: str | None, fetch_rows: int) -> dict[str, str]:
        """Return the default options for a read that may hold this many rows in memory."""
        return {**self.OPTIONS, "fetchsize": str(fetch_rows)}

    def build_session_options(self, statement: str | None, *, allow_row_security: bool) -> dict[str, str]:
        """Return the options that prepare each connection, given the user's ``sessionInitStatement``.

        What exact values depend on is set after that statement, so that it cannot be undone.
        """
        return {} if statement is None else {"sessionInitStatement": statement}

    def build_size_sql(self, column: str, declared: str) -> str | None:
        """Return SQL for about the size of a value in bytes, or None if the type is small or needs no such care."""
        return None

    def build_hash_sql(self, texts: Sequence[str]) -> str:
        """Return SQL for the first 32 bits of the MD5 of some texts, which are joined in UTF-8. Requires `HEX`."""
        raise NotImplementedError

    def build_catalog_queries(self, table: str | None) -> CatalogQueries | None:
        """Build the queries for all tables, or for the tables and views that may have this name.

        None means that the catalog is unknown.
        """
        return None

    def choose_type(self, declared: str) -> ColumnType | None:
        """Return how to read a type of the catalog, or None if it is not supported."""
        return None


class PostgreSQL(Dialect):
    """PostgreSQL 12 or newer. Any type can be read, because each has a text form."""

    LISTS_DENIED_COLUMNS = True
    DRIVER = "org.postgresql.Driver"
    PACKAGE = "org.postgresql:postgresql:42.7.15"
    OPTIONS: ClassVar[Mapping[str, str]] = {
        "connectTimeout": str(CONNECT_SECONDS),
        "socketTimeout": str(SILENCE_SECONDS),
        "tcpKeepAlive": "true",
    }
    TEXT = "@::text"
    HASH = "(hashtext(@::text) & 2147483647)"
    HEX = "encode(@, 'hex')"
    AVOID_SORTS = "SET enable_sort = off"
    NATIVE: ClassVar[Mapping[str, str]] = {
        "smallint": "smallint",
        "integer": "int",
        "bigint": "bigint",
        "real": "float",
        "double precision": "double",
        "boolean": "boolean",
        "bytea": "binary",
        **dict.fromkeys(("text", "character varying", "character"), "string"),
    }
    STANDARD_TEXTS = ("uuid", "xml", "cidr", "macaddr", "citext", "enum", "time without time zone")

    def format_time(self, time: datetime.datetime, ddl: str) -> str:
        """Format a literal without a type, which then takes that of the column."""
        return f"'{time.isoformat(' ')}+00'"

    def build_session_options(self, statement: str | None, *, allow_row_security: bool) -> dict[str, str]:
        """With ``row_security`` off, a query fails if a policy would hide rows from it."""
        statements = [
            f"SELECT set_config('lock_timeout', '{LOCK_SECONDS}s', false) WHERE current_setting('lock_timeout') = '0'",
            # Compiling a query with many branches takes the server far longer than running it.
            "SELECT set_config('jit', 'off', false) WHERE current_setting('jit', true) = 'on'",
            statement,
            "SET TIME ZONE 'UTC'; SET bytea_output = 'hex'; SET extra_float_digits = 3",
            f"SET row_security = {'on' if allow_row_security else 'off'}",
        ]
        return {"sessionInitStatement": _join_statements(statements)}

    def build_size_sql(self, column: str, declared: str) -> str | None:
        """Use only functions that read a value's header. Most types tell no more than their compressed size."""
        kind = self.choose_type(declared)
        if kind.select == "@" and kind.ddl in ("string", "binary"):
            return f"octet_length({column})::bigint * {2 if kind.ddl == 'binary' else 1}"
        is_small = not kind.ddl.startswith(("string", "array")) or declared in ("uuid", "enum")
        return None if is_small else f"pg_column_size({column})::bigint * 8"

    def build_hash_sql(self, texts: Sequence[str]) -> str:
        """Join an array, because a function takes at most 100 arguments. Its texts may have different collations."""
        listed = ", ".join(f'{text} COLLATE "C"' for text in texts)
        row = f"convert_to(array_to_string(ARRAY[{listed}], chr({SEPARATOR}), chr({NULL_MARK})), 'UTF8')"
        return f"('x' || left(md5({row}), 8))::bit(32)::bigint"

    def build_catalog_queries(self, table: str | None) -> CatalogQueries:
        """Build the queries on ``pg_catalog``."""
        return build_postgresql_queries(table)

    def choose_type(self, declared: str) -> ColumnType:
        """Read an array as JSON with its elements as text. One with several dimensions stays JSON."""
        if declared.endswith("[][]"):
            return ColumnType("string", "to_json(@)::text", is_standard=False)
        if not declared.endswith("[]"):
            return self._choose_scalar(declared)
        element = self._choose_scalar(declared.removesuffix("[]"))
        plain = "unhex(substr(@, 3))" if element.ddl == "binary" else f"try_cast(@ AS {element.ddl})"
        texts = "from_json(@, 'array<string>')"
        parsed = fill(element.parse or plain, "item")
        has_misfit = f"@ LIKE '[[%' OR exists({texts}, item -> item IS NOT NULL AND {parsed} IS NULL)"
        substitution = element.substitution
        if substitution is not None:
            condition = f"EXISTS (SELECT FROM unnest(@) AS u(item) WHERE {fill(substitution.condition, 'u.item')})"
            substitution = substitution._replace(condition=condition)
        return ColumnType(
            f"array<{element.ddl}>",
            f"to_json(@{'::numeric[]' if declared == 'money[]' else ''}::text[])::text",
            f"if({has_misfit}, NULL, transform({texts}, item -> {parsed}))",
            is_standard=element.is_standard and element.normalize == "@",
            substitution=substitution,
        )

    def _choose_scalar(self, declared: str) -> ColumnType:
        name = re.sub(r"\(.*\)", "", declared)
        if name in self.NATIVE:
            return ColumnType(self.NATIVE[name])
        if size := re.fullmatch(r"numeric\((\d+),(-?\d+)\)", declared):
            return _read_decimal(int(size[1]), int(size[2]), self.TEXT)
        if name in ("numeric", "money"):
            return ColumnType(
                "decimal(38,18)",
                "@::numeric::text",
                "if(@ RLIKE '[.][0-9]{18}0*[1-9]', NULL, try_cast(@ AS DECIMAL(38,18)))",
                "@::numeric != round(@::numeric, 18) OR abs(@::numeric) >= 1e20",
            )
        times = {"date": "date", "timestamp without time zone": "timestamp_ntz", "timestamp with time zone": LTZ}
        if name in times:
            # Spark would ignore the era.
            text = (
                "CASE WHEN @ = 'infinity' THEN '9999-12-31 23:59:59.999999Z' WHEN @ = '-infinity'"
                " THEN '0001-01-01 00:00:00Z' WHEN NOT endswith(@, 'BC') THEN @ END"
            )
            return ColumnType(times[name], self.TEXT, f"try_cast({text} AS {times[name]})", substitution=INFINITY)
        if name in ("json", "jsonb"):
            return ColumnType("string", self.TEXT, normalize=NORMAL_JSON)
        if name == "inet":
            # A cast would add the mask.
            return ColumnType("string", "textin(inet_out(@))")
        if name == "oid":
            return _cast_text("bigint", self.TEXT)
        return ColumnType("string", self.TEXT, is_standard=name in self.STANDARD_TEXTS)


class MySQL(Dialect):
    """MySQL 5.7 or newer. A URL without a database covers all of the server's databases."""

    DRIVER = "com.mysql.cj.jdbc.Driver"
    PACKAGE = "com.mysql:mysql-connector-j:9.7.0"
    OPTIONS: ClassVar[Mapping[str, str]] = {
        "connectTimeout": str(1000 * CONNECT_SECONDS),
        "socketTimeout": str(1000 * SILENCE_SECONDS),
        # The server would drop a streaming read that Spark pauses for a minute.
        "sessionVariables": f"lock_wait_timeout={LOCK_SECONDS},net_write_timeout=600",
    }
    TEXT = "CAST(@ AS CHAR)"
    HASH = "CRC32(@)"
    EXACT = "CAST(@ AS BINARY)"
    HEX = "lower(hex(@))"
    DIVIDE = "DIV"
    # The Spark type of each integer type, if signed and if unsigned.
    INTEGER_TYPES: ClassVar[Mapping[str, tuple[str, str]]] = {
        "tinyint": ("tinyint", "smallint"),
        "smallint": ("smallint", "int"),
        "year": ("smallint", "smallint"),
        "mediumint": ("int", "int"),
        "int": ("int", "bigint"),
        "bigint": ("bigint", "decimal(20,0)"),
    }
    SPATIAL = re.compile(r"geom\w*|(multi)?(point|linestring|polygon)")

    def quote(self, name: str) -> str:
        """Quote an identifier with backticks, which work in every SQL mode."""
        return "`" + name.replace("`", "``") + "`"

    def format_time(self, time: datetime.datetime, ddl: str) -> str:
        """Format a string, which the server reads in the session's time zone."""
        return f"'{time.date() if ddl == 'date' else time.isoformat(' ')}'"

    def build_options(self, driver: str | None, fetch_rows: int) -> dict[str, str]:
        """Stream the rows. With a cursor, the server would first copy them all to a temporary table.

        MySQL's driver streams at the lowest fetch size. MariaDB's does at any positive one, without a round trip.
        """
        is_mysql_driver = str(driver).startswith("com.mysql.")
        return {**self.OPTIONS, "fetchsize": str(-(2**31) if is_mysql_driver else 16)}

    def build_session_options(self, statement: str | None, *, allow_row_security: bool) -> dict[str, str]:
        """Allow double quotes, which Spark uses for a URL that it does not know."""
        statements = _join_statements([statement, "SET time_zone = '+00:00', sql_mode = 'ANSI_QUOTES'"])
        return {"sessionInitStatement": statements, **({"allowMultiQueries": "true"} if statement else {})}

    def build_hash_sql(self, texts: Sequence[str]) -> str:
        """A row above ``max_allowed_packet`` cannot be joined. It gets a random hash, and so counts as changed."""
        values = ", ".join(f"coalesce(CAST({text} AS BINARY), char({NULL_MARK}))" for text in texts)
        digits = f"conv(left(md5(concat_ws(char({SEPARATOR}), {values})), 8), 16, 10)"
        return f"CAST(coalesce({digits}, floor(rand() * 1e9)) AS SIGNED)"

    def build_catalog_queries(self, table: str | None) -> CatalogQueries:
        """Build the queries on ``information_schema``."""
        return build_mysql_queries(table)

    def choose_type(self, declared: str) -> ColumnType | None:
        """Read ``tinyint(1)`` as a number, because it can hold more than 0 and 1. A zero date is NULL."""
        name, _, rest = re.sub(r"[( ]", "(", declared, count=1).partition("(")
        sizes = [int(number) for number in re.findall(r"\d+", rest.partition(")")[0])]
        if name in self.INTEGER_TYPES:
            ddl = self.INTEGER_TYPES[name]["unsigned" in declared]
            return ColumnType(ddl, "CAST(@ AS SIGNED)") if ddl in INTEGERS else _cast_text(ddl, self.TEXT)
        if name == "decimal":
            return _read_decimal(sizes[0], sizes[1], self.TEXT)
        if name in ("float", "double"):
            # The server would send only six digits of a FLOAT.
            return ColumnType(name, "(@ + 0e0)")
        if name == "bit":
            number = _cast_text("boolean" if sizes == [1] else "decimal(20,0)", "CAST(CAST(@ AS UNSIGNED) AS CHAR)")
            return replace(number, is_standard=sizes == [1])
        if name in ("date", "datetime", "timestamp"):
            ddl = {"date": "date", "datetime": "timestamp_ntz", "timestamp": LTZ}[name]
            text = "concat(@, 'Z')" if name == "timestamp" else "@"
            select = f"if({ZERO_DATE.condition}, NULL, {self.TEXT})"
            return ColumnType(ddl, select, f"try_cast({text} AS {ddl})", substitution=ZERO_DATE)
        if name == "time":
            return ColumnType("string", self.TEXT, "regexp_replace(@, '([.][0-9]*[1-9])0*$|[.]0*$', '$1')")
        if name.endswith(("binary", "blob")):
            return ColumnType("binary")
        if self.SPATIAL.fullmatch(name):
            text = "concat(if(ST_SRID(@) = 0, '', concat('SRID=', ST_SRID(@), ';')), ST_AsText(@))"
            return ColumnType("string", fill(self.TEXT, text), is_standard=False)
        if name == "vector":
            return None
        return ColumnType("string", self.TEXT, normalize=NORMAL_JSON if name == "json" else "@")


class MariaDB(MySQL):
    """MariaDB, with its own driver."""

    DRIVER = "org.mariadb.jdbc.Driver"
    PACKAGE = "org.mariadb.jdbc:mariadb-java-client:3.5.11"


DIALECTS: Mapping[str, type[Dialect]] = {"postgresql": PostgreSQL, "mysql": MySQL, "mariadb": MariaDB}


def find_dialect(url: str) -> Dialect:
    """Return the dialect of a JDBC URL."""
    return DIALECTS.get(url.split(":")[1].lower(), Dialect)()
