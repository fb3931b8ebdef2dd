"""Find where a table and its topic differ without fetching the rows, by sums of row hashes that both sides compute.

Spark spells the topic's values as the database would. A value that it spells otherwise, such as an infinite date, only
makes its bucket of keys look different, which is then read.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending import append
from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.ingest.messages.spark_decoder import ship_decoder
from lakelog.model.names import quote_identifier
from lakelog.model.records import LTZ, format_ddl
from lakelog.model.spark_functions import F
from lakelog.sources.jdbc.dialects import INTEGERS, NULL_MARK, SEPARATOR, TIMES, MySQL, fill
from lakelog.sources.jdbc.reading import JdbcColumn, JdbcTableReader
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

FLOATS = ("float", "double")
# Neighboring integer keys share a bucket, because recent changes tend to be neighbors.
BUCKETS = 10_007
NEIGHBORS = 64
# PostgreSQL hashes the MD5 of a longer text.
MAX_HASHED_BYTES = 200
# PostgreSQL counts its microseconds from the year 2000.
EPOCH_MICROS = 946_684_800_000_000


class Scope(NamedTuple):
    """Some keys, as a condition in the database's SQL, and as one on the topic's ``key`` in Spark SQL."""

    source: str = "1 = 1"
    topic: str = "true"

    def restrict(self, source: str, topic: str) -> Scope:
        """Return the keys that also meet another condition."""
        return Scope(f"{self.source} AND {source}", f"{self.topic} AND {topic}")


ALL_KEYS = Scope()
NO_KEYS = Scope("1 = 0", "false")


class Pair(NamedTuple):
    """A column of the table, with its Spark SQL and its type in the topic's records."""

    column: JdbcColumn
    path: str
    stored: DataType


def pair_columns(topic: TopicContext, reader: JdbcTableReader, side: str) -> list[Pair]:
    """List the columns of the topic's ``key`` or ``value`` that the table has."""
    data_type = getattr(topic.types, side)
    columns = {fold_name(column.name): column for column in reader.columns}
    return [
        Pair(column, f"{side}.{quote_identifier(name)}" if data_type.typeName() == "struct" else side, stored)
        for name, stored in flatten_type(side, data_type).items()
        if (column := columns.get(fold_name(name)))
    ]


def is_integer(pair: Pair) -> bool:
    """Return whether a column is an integer on both sides, so that they order it alike."""
    return pair.column.type.ddl in INTEGERS and format_ddl(pair.stored) in INTEGERS


def build_text_sql(reader: JdbcTableReader, column: JdbcColumn, stored: DataType | None = None) -> str:
    """Return the database's SQL for a column as text. A decimal gets at least the digits of its ``stored`` type."""
    dialect = reader.source.connection.dialect
    kind = column.type
    declared = column.described.declared
    name = dialect.quote(column.source)
    scale = getattr(stored, "scale", 0)
    if kind.ddl == "binary":
        return fill(dialect.HEX, name)
    is_decimal = declared.startswith(("numeric", "decimal")) and kind.ddl.startswith("decimal")
    if scale and is_decimal and f",{scale})" not in declared:
        name = f"({name} + 0.{'0' * scale})"
    elif kind.ddl not in TIMES:
        name = f"({fill(kind.select, name)})"
    return fill(str(dialect.TEXT), name)


def _print_value(value: str, stored: DataType, declared: str, *, is_mysql: bool) -> str:
    """Return Spark SQL that prints a value as `build_text_sql` does in most cases."""
    ddl = format_ddl(stored)
    if element := getattr(stored, "elementType", None):
        return f"to_json(transform({value}, item -> {_print_value('item', element, declared, is_mysql=is_mysql)}))"
    if ddl == LTZ:
        value = f"TIMESTAMP_NTZ '1970-01-01' + unix_micros({value}) * INTERVAL '0.000001' SECOND"
    if is_mysql and ddl in (LTZ, "timestamp_ntz") and declared.endswith(")"):
        return f"date_format({value}, 'yyyy-MM-dd HH:mm:ss.{'S' * int(declared[-2])}')"
    templates = {
        LTZ: "string(@)" if is_mysql else "concat(string(@), '+00')",
        "binary": "lower(hex(@))",
        "boolean": "string(int(@))" if is_mysql else "string(@)",
        "float": f"regexp_replace(string({'double(@)' if is_mysql else '@'}), '[.]0$', '')",
        "double": "regexp_replace(string(@), '[.]0$', '')",
        "string": "rtrim(@)" if declared.startswith("character(") else "@",
    }
    return fill(templates.get(ddl, "string(@)"), value)


def _build_hashes(reader: JdbcTableReader, pairs: Sequence[Pair]) -> tuple[str, str]:
    """Return the SQL for a hash of the texts of some columns, in the database and in Spark."""
    dialect = reader.source.connection.dialect
    texts = [
        _print_value(pair.path, pair.stored, pair.column.described.declared, is_mysql=isinstance(dialect, MySQL))
        for pair in pairs
    ]
    row = f"array_join(array({', '.join(texts)}), char({SEPARATOR}), char({NULL_MARK}))"
    in_source = dialect.build_hash_sql([build_text_sql(reader, pair.column, pair.stored) for pair in pairs])
    return in_source, f"bigint(conv(substr(md5({row}), 1, 8), 16, 10))"


def _build_term(reader: JdbcTableReader, pair: Pair) -> tuple[str, str] | None:
    """Return PostgreSQL's SQL for a column's hash, and Spark's for what to hash. None if its text is costly."""
    dialect = reader.source.connection.dialect
    kind = pair.column.type
    declared = pair.column.described.declared
    name = dialect.quote(pair.column.source)
    stored = format_ddl(pair.stored)
    if is_integer(pair):
        return f"hashint8({name}::bigint)", f"bigint({pair.path})"
    if kind.ddl in FLOATS and stored in FLOATS:
        return f"hashfloat8({name})", f"double({pair.path})"
    if kind.ddl in TIMES and stored in TIMES:
        micros = reader.build_cursor_sql(pair.path, stored)
        return f"timestamp_hash({name}::timestamp)", f"{micros} - {EPOCH_MICROS}"
    text = f'{build_text_sql(reader, pair.column, pair.stored)} COLLATE "C"'
    printed = _print_value(pair.path, pair.stored, declared, is_mysql=False)
    if dialect.build_size_sql(name, declared) is None:
        return f"hashtext({text})", printed
    if (kind.ddl, kind.select) != ("string", "@"):
        return None
    shorten = f"CASE WHEN octet_length(@) > {MAX_HASHED_BYTES} THEN md5(@) ELSE @ END"
    return f"hashtext({fill(shorten, text)})", fill(shorten, printed)


def _hash_rows(reader: JdbcTableReader, pairs: Sequence[Pair], rows: DataFrame, bucket: str) -> tuple[str, DataFrame]:
    """Return the database's SQL for a row's hash, and the ``bucket`` and the ``hash`` of the topic's rows."""
    # Commands without Spark do not load NumPy.
    from lakelog.ingest.values import postgresql_hash

    if isinstance(reader.source.connection.dialect, MySQL):
        in_source, in_topic = _build_hashes(reader, pairs)
        return in_source, rows.selectExpr(f"{bucket} AS bucket", f"{in_topic} AS hash")
    built = [_build_term(reader, pair) for pair in pairs]
    terms = [term for term in built if term]
    if others := [pair for pair, term in zip(pairs, built, strict=True) if not term]:
        in_source, in_topic = _build_hashes(reader, others)
        terms.append((f"hashint8({in_source})", in_topic))
    total = " + ".join(
        f"coalesce({sql}, {postgresql_hash.NULL_HASH}) * {postgresql_hash.get_weight(index)}::bigint"
        for index, (sql, _) in enumerate(terms)
    )
    ship_decoder()
    selected = [f"{sql} AS c{index}" for index, (_, sql) in enumerate(terms)]
    values = rows.selectExpr(f"bigint({bucket}) AS bucket", *selected)
    return f"hashint8({total})", values.mapInArrow(postgresql_hash.hash_rows, "bucket BIGINT, hash BIGINT")


def find_differing(topic: TopicContext, reader: JdbcTableReader, scope: Scope, max_share: float = 0.5) -> Scope:
    """Return the part of a scope outside which the table and the topic are equal. That may be `NO_KEYS`.

    The whole scope is returned if it would have more than ``max_share`` of the topic's rows, or if digests cannot tell.

    Cost: one scan of the scope on each side, and up to `BUCKETS` rows from each.
    """
    from pyspark.errors import PythonException

    connection = reader.source.connection
    key = pair_columns(topic, reader, "key")
    dialect = connection.dialect
    if not dialect.HEX or reader.source.mapping or len(key) != len(flatten_type("key", topic.types.key)):
        return scope
    if len(key) == 1 and is_integer(key[0]):
        places = (
            f"{dialect.quote(key[0].column.source)} {dialect.DIVIDE} {NEIGHBORS}",
            f"{key[0].path} DIV {NEIGHBORS}",
        )
    else:
        places = _build_hashes(reader, key)
    source_bucket, topic_bucket = (f"({place}) % {BUCKETS}" for place in places)
    with tables.translate_errors(topic.name):
        end = topic.prepare_operation(dry_run=True)
        current = append.read_current_rows(topic, topic.log, end).filter(f"NOT tombstone AND {scope.topic}")
        source_hash, hashes = _hash_rows(reader, [*key, *pair_columns(topic, reader, "value")], current, topic_bucket)
    query = (
        f"SELECT {source_bucket} AS c0, count(*) AS c1, sum({source_hash}) AS c2 FROM {reader.table_sql}"
        f" WHERE {scope.source} GROUP BY 1"
    )
    try:
        with connection.translate_errors():
            rows = connection.with_setup(dialect.AVOID_SORTS).read(
                topic.spark, query, allow_row_security=reader.source.allow_row_security
            )
            in_source = {bucket: tuple(digest) for bucket, *digest in rows.collect()}
        with tables.translate_errors(topic.name):
            sums = hashes.groupBy("bucket").agg(F.count("*"), F.sum("hash"))
            in_topic = {bucket: tuple(digest) for bucket, *digest in sums.collect()}
    except (InvalidRequest, PythonException):
        # A server may lack MD5, and an executor NumPy. If the fault is in the table, its read reports it.
        return scope
    differing = {bucket for bucket, _ in in_source.items() ^ in_topic.items()}
    if not differing:
        return NO_KEYS
    sizes = {bucket: count for bucket, (count, _) in in_topic.items()}
    if None in differing or sum(sizes.get(bucket, 0) for bucket in differing) > max_share * sum(sizes.values()):
        return scope
    listed = ", ".join(map(str, sorted(differing)))
    return scope.restrict(f"{source_bucket} IN ({listed})", f"{topic_bucket} IN ({listed})")
