"""The SQL of each kind of database, and how its types become Spark's without loss. No I/O.

JDBC drivers convert dates, times and decimals through the JVM's time zone and calendar, and Spark rounds what does not
fit. Such columns are therefore selected as text and parsed in Spark, where a value that does not fit is reported.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import ClassVar, NamedTuple

from lakelog.model.records import LTZ

INTEGERS = ("tinyint", "smallint", "int", "bigint")
TIMES = ("date", "timestamp_ntz", LTZ)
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


def _cast_text(ddl: str, select: str) -> ColumnType:
    return ColumnType(ddl, select, f"try_cast(@ AS {ddl})")


def _read_decimal(precision: int, scale: int, select: str) -> ColumnType:
    digits, scale = max(precision - scale, 0), max(scale, 0)
    if digits + scale > 38:
        return ColumnType("string", select)
    return _cast_text(f"decimal({digits + scale},{scale})", select)


class Dialect:
    """Standard SQL, for a database whose catalog lakelog does not know. Spark decides the types.

    Attributes:
        DRIVER: The class of the usual driver, and ``PACKAGE`` its Maven coordinates.
        OPTIONS: Further options of Spark's reader.
        TEXT: The template that selects any column as text.
        HASH: The template that gives a non-negative hash of a column.
        EXACT: The template for a form of a value that is equal only to itself, whatever the column's collation.
    """

    DRIVER: ClassVar[str | None] = None
    PACKAGE: ClassVar[str | None] = None
    OPTIONS: ClassVar[Mapping[str, str]] = {}
    TEXT: ClassVar[str | None] = None
    HASH: ClassVar[str | None] = None
    EXACT: ClassVar[str] = "@"

    def quote(self, name: str) -> str:
        """Quote an identifier."""
        return '"' + name.replace('"', '""') + '"'

    def format_time(self, time: datetime.datetime, ddl: str) -> str:
        """Format a time in UTC as a literal for a column of that Spark type."""
        return f"{{d '{time.date()}'}}" if ddl == "date" else f"{{ts '{time.isoformat(' ')}'}}"

    def build_catalog_query(self, table: str | None) -> str | None:
        """Build the query for the columns of all tables, or of the tables and views that may have this name.

        Its columns are the schema, whether that is the default one, the table, the column's position, name and type,
        and its position in the primary key or 0. None means that the catalog is unknown.
        """
        return None

    def choose_type(self, declared: str) -> ColumnType | None:
        """Return how to read a type of the catalog, or None if it is not supported."""
        return None


class PostgreSQL(Dialect):
    """PostgreSQL 12 or newer. Any type can be read, because each has a text form."""

    DRIVER, PACKAGE = "org.postgresql.Driver", "org.postgresql:postgresql:42.7.8"
    OPTIONS: ClassVar[Mapping[str, str]] = {"sessionInitStatement": "SET TIME ZONE 'UTC'; SET bytea_output = 'hex'"}
    TEXT, HASH = "@::text", "(hashtext(@::text) & 2147483647)"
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

    def build_catalog_query(self, table: str | None) -> str:
        """Leave out partitions, which their parent includes, and the tables of extensions."""
        chosen = (
            "c.relkind IN ('r', 'p') AND NOT c.relispartition AND NOT EXISTS (SELECT FROM pg_depend d"
            " WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')"
        )
        if table is not None:
            name = f"lower(convert_from(decode('{table.encode().hex()}', 'hex'), 'UTF8'))"
            chosen = (
                "c.relkind IN ('r', 'p', 'v', 'm', 'f')"
                f' AND {name} IN (lower(c.relname::text COLLATE "default"),'
                " lower(n.nspname::text COLLATE \"default\" || '.' || c.relname::text))"
            )
        return f"""
            SELECT n.nspname::text AS c0, (n.nspname = 'public')::int AS c1, c.relname::text AS c2,
                a.attnum::int AS c3, a.attname::text AS c4,
                CASE WHEN t.typtype = 'e' THEN 'enum' WHEN t.typtype = 'd' THEN format_type(t.typbasetype, t.typtypmod)
                    ELSE format_type(a.atttypid, a.atttypmod) END || CASE WHEN a.attndims > 1 THEN '[]' ELSE '' END
                    AS c5,
                coalesce(array_position(k.conkey, a.attnum), 0) AS c6
            FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
            JOIN pg_type t ON t.oid = a.atttypid
            LEFT JOIN pg_constraint k ON k.conrelid = c.oid AND k.contype = 'p'
            WHERE n.nspname !~ '^pg_' AND n.nspname != 'information_schema' AND {chosen}"""

    def choose_type(self, declared: str) -> ColumnType:
        """Read an array as JSON with its elements as text. One with several dimensions stays JSON."""
        if declared.endswith("[][]"):
            return ColumnType("string", "to_json(@)::text", is_standard=False)
        if not declared.endswith("[]"):
            return self._choose_scalar(declared)
        element = self._choose_scalar(declared.removesuffix("[]"))
        plain = "unhex(substr(@, 3))" if element.ddl == "binary" else f"try_cast(@ AS {element.ddl})"
        texts, parsed = "from_json(@, 'array<string>')", fill(element.parse or plain, "item")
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

    DRIVER, PACKAGE = "com.mysql.cj.jdbc.Driver", "com.mysql:mysql-connector-j:9.4.0"
    # Spark quotes with " for a URL that it does not know. Without a cursor, the driver would hold a whole table.
    OPTIONS: ClassVar[Mapping[str, str]] = {
        "sessionInitStatement": "SET time_zone = '+00:00', sql_mode = 'ANSI_QUOTES'",
        "useCursorFetch": "true",
    }
    TEXT, HASH, EXACT = "CAST(@ AS CHAR)", "CRC32(@)", "CAST(@ AS BINARY)"
    # The Spark type of each integer type, if signed and if unsigned.
    INTEGER_TYPES: ClassVar[Mapping[str, tuple[str, str]]] = {
        "tinyint": ("tinyint", "smallint"),
        "smallint": ("smallint", "int"),
        "year": ("smallint", "smallint"),
        "mediumint": ("int", "int"),
        "int": ("int", "bigint"),
        "bigint": ("bigint", "decimal(20,0)"),
    }
    UNSUPPORTED = re.compile(r"geom\w*|(multi)?(point|linestring|polygon)|vector")

    def quote(self, name: str) -> str:
        """Quote an identifier with backticks, which work in every SQL mode."""
        return "`" + name.replace("`", "``") + "`"

    def format_time(self, time: datetime.datetime, ddl: str) -> str:
        """Format a string, which the server reads in the session's time zone."""
        return f"'{time.date() if ddl == 'date' else time.isoformat(' ')}'"

    def build_catalog_query(self, table: str | None) -> str:
        """Join by binary names, because the catalog's collation may ignore case where the server does not."""
        chosen = (
            "t.table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') AND coalesce(c.table_schema = database(),"
            " c.table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema'))"
        )
        if table is not None:
            names = (
                f"CONVERT({name} USING utf8mb4)"
                for name in ("c.table_name", "concat(c.table_schema, '.', c.table_name)")
            )
            chosen = f"CONVERT(X'{table.encode().hex()}' USING utf8mb4) IN ({', '.join(names)})"

        def join(alias: str) -> str:
            names = ("table_schema", "table_name")
            return " AND ".join(f"CAST({alias}.{name} AS BINARY) = CAST(c.{name} AS BINARY)" for name in names)

        return f"""
            SELECT CAST(c.table_schema AS CHAR) AS c0, CAST(c.table_schema <=> database() AS SIGNED) AS c1,
                CAST(c.table_name AS CHAR) AS c2, CAST(c.ordinal_position AS SIGNED) AS c3,
                CAST(c.column_name AS CHAR) AS c4, CAST(c.column_type AS CHAR) AS c5,
                CAST(coalesce(k.ordinal_position, 0) AS SIGNED) AS c6
            FROM information_schema.columns c JOIN information_schema.tables t ON {join("t")}
            LEFT JOIN information_schema.key_column_usage k
                ON {join("k")} AND k.column_name = c.column_name AND k.constraint_name = 'PRIMARY'
            WHERE {chosen}"""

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
        if self.UNSUPPORTED.fullmatch(name):
            return None
        return ColumnType("string", self.TEXT, normalize=NORMAL_JSON if name == "json" else "@")


class MariaDB(MySQL):
    """MariaDB, with its own driver."""

    DRIVER, PACKAGE = "org.mariadb.jdbc.Driver", "org.mariadb.jdbc:mariadb-java-client:3.5.6"


DIALECTS: Mapping[str, type[Dialect]] = {"postgresql": PostgreSQL, "mysql": MySQL, "mariadb": MariaDB}


def find_dialect(url: str) -> Dialect:
    """Return the dialect of a JDBC URL."""
    return DIALECTS.get(url.split(":")[1].lower(), Dialect)()
