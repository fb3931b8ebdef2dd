"""Examine an existing Delta table, to derive a topic that can publish to it."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, LakelogError, NotFound, NotReady
from lakelog.latest.soft_deletes import mark_flagged
from lakelog.model.comments import walk_fields
from lakelog.model.config import KEPT_COLUMNS, did_you_mean
from lakelog.model.hints import spell_option
from lakelog.model.names import TableRef, format_json_key, quote_identifier
from lakelog.model.records import Types, build_not_null_sql, format_ddl
from lakelog.model.soft_deletes import TYPES, Flag
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import ADOPTED_TABLE
from lakelog.model.widening import build_struct
from lakelog.publishing import target
from lakelog.publishing.conversion import build_conversion_sql, fold_name, index_fields, to_topic_name, to_topic_type
from lakelog.publishing.definition import DEFAULT, Definition
from lakelog.publishing.vacuum import find_other_file
from lakelog.storage import frames, tables
from lakelog.storage.errors import get_condition
from lakelog.storage.session_conf import run_foreign_query

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import StructType

MAX_EXAMPLES = 5
TYPED_COLUMN = re.compile(r"(.+?)\s+(\w+(?:\([\d, ]+\))?)")
# The usual names of the columns that end a period of a type 2 history, or mark the current one.
PERIOD_COLUMN = re.compile(
    r"(?i)(^|_)((is_?)?(current|active|latest)(_?(flag|ind|row|record|version))?|(valid|effective|eff)_?(to|until|end)"
    r"(_\w+)?|(end|expiry|expiration)_?(at|date|dt|time|timestamp|ts))$"
)
RETENTION = "delta.deletedFileRetentionDuration"


@dataclass(frozen=True)
class ExistingTable:
    """One version of a table, with its columns divided by their role in the topic.

    Attributes:
        order_by: The topic's names of the value columns that order the records of a key.
        computed: The generated and identity columns, which the table still computes and the topic leaves out.
        source_only: The SQL type of each ordering column that the table lacks. The topic has those columns too.
        flag: The column that flags deleted rows, if the topic has soft deletes and the table has that column.
    """

    definition: Definition
    version: int
    keys: list[str]
    values: list[str]
    order_by: list[str]
    computed: list[str]
    source_only: Mapping[str, str]
    flag: Flag | None = None

    @property
    def table(self) -> TableRef:
        """The table."""
        return self.definition.table

    @property
    def topic_columns(self) -> StructType:
        """All its columns, with the names and types that they would have in a topic."""
        schema = self.definition.schema
        return build_struct({to_topic_name(column.name): to_topic_type(column.dataType) for column in schema})

    def format_type(self, names: Sequence[str]) -> str:
        """Declare some of the columns as a topic's key or value type."""
        schema = self.definition.schema
        return ", ".join(
            f"{quote_identifier(to_topic_name(name))} {format_ddl(to_topic_type(schema[name].dataType))}"
            for name in names
        )

    def format_value_type(self) -> str:
        """Declare the topic's value type."""
        added = [f"{quote_identifier(name)} {sql_type}" for name, sql_type in self.source_only.items()]
        return ", ".join([self.format_type(self.values), *added])

    def parse_types(self) -> Types:
        """Return the topic's key and value types."""
        spark = self.definition.spark
        return Types(
            frames.parse_type(spark, self.format_type(self.keys), what="key"),
            frames.parse_type(spark, self.format_value_type(), what="value"),
        )

    def select_records(self) -> DataFrame:
        """Return the rows as records, so that no column name is mistaken for a record's own field.

        With a `flag`, they also have ``tombstone`` and ``headers``, which make a flagged row a soft delete.
        """
        unknown = [f"CAST(NULL AS {kind}) AS {quote_identifier(name)}" for name, kind in self.source_only.items()]
        key = ", ".join(map(self._select_column, self.keys))
        value = ", ".join([*map(self._select_column, self.values), *unknown])
        record = [f"struct({key}) AS key", f"struct({value}) AS value"]
        if self.flag is None:
            return self.definition.rows.selectExpr(*record)
        rows = self.definition.rows.selectExpr(*record, f"{quote_identifier(self.flag.name)} AS flag")
        tombstone = F.expr(self.flag.build_is_set_sql("flag"))
        return rows.withColumns({"tombstone": tombstone, "headers": mark_flagged(self.flag, "flag")}).drop("flag")

    def format_flag(self, wanted: Flag) -> str:
        """Return the value of ``soft.delete.column``. If the table has the column, that decides its type."""
        return str(wanted if self.flag is None else self.flag._replace(name=to_topic_name(self.flag.name)))

    def _select_column(self, name: str) -> str:
        stored = self.definition.schema[name].dataType
        value = build_conversion_sql(quote_identifier(name), stored, to_topic_type(stored))
        return f"{value} AS {quote_identifier(to_topic_name(name))}"


def locate_adopted(log: TopicLog, properties: Mapping[str, str]) -> TableRef | None:
    """Return the table from whose rows a topic has started, if any. ``properties`` are those of the log."""
    return target.resolve(log.spark, log.root, log.name, properties.get(ADOPTED_TABLE, ""))


def is_on_trial(log: TopicLog, properties: Mapping[str, str]) -> bool:
    """Return whether a topic has started from a table's rows, and publishes to a table of its own."""
    return ADOPTED_TABLE in properties and log.config.text(target.SETTING) == "true"


def is_trial_of(log: TopicLog, properties: Mapping[str, str], table: TableRef) -> bool:
    """Return whether a topic has started from a table's rows, and does not publish to it."""
    return target.is_same(table, locate_adopted(log, properties)) and not target.is_same(table, target.locate(log))


def examine(
    spark: SparkSession,
    table: TableRef,
    key_columns: Sequence[str],
    order_by: Sequence[str],
    time_column: str = "",
    source_types: Mapping[str, str] | None = None,
    *,
    flag: Flag | None = None,
) -> ExistingTable:
    """Read a table's definition and assign its columns. A publish fills ``time_column`` and ``flag``, not the topic.

    An ordering column that the table lacks needs a SQL type: in ``source_types``, or after its name as in ``rev INT``.

    Raises:
        NotFound: There is no such Delta table.
        InvalidRequest: A column is unknown, or the table could not take the changes of a topic.
    """
    _require_delta(spark, table)
    version = tables.read_latest_version(spark, table)
    definition = Definition.read(spark, table, version)
    if definition.is_enabled("delta.appendOnly"):
        raise InvalidRequest(
            f"{table} has delta.appendOnly=true, so no row could be updated.", effect=NOTHING_WRITTEN, fix="Unset it."
        )
    names = definition.schema.names
    keys = _match_columns(table, names, key_columns, "key column")
    for name in keys:
        if name in definition.computed and not definition.computed[name].accepts_values:
            raise InvalidRequest(
                f"{table}: the key column {name} is GENERATED ALWAYS AS IDENTITY, so no record could supply it.",
                effect=NOTHING_WRITTEN,
                fix="Use the columns that identify a row in your source as the key.",
            )
    computed = [name for name in names if name not in keys and name in definition.computed]
    values = [name for name in names if name not in keys + computed and name.lower() != time_column.lower()]
    if (flag := match_flag(flag, table, definition.schema)) is not None:
        values.remove(*_match_columns(table, values, [flag.name], "flag of deleted rows"))
    if not values:
        raise InvalidRequest(
            f"{table} has no column besides its key, but a topic needs a value.", effect=NOTHING_WRITTEN
        )
    typed = [_find_source_column(text, names, source_types or {}) for text in order_by]
    source_only = {name: sql_type for name, sql_type in typed if sql_type}
    advice = f" For a column that only the source has, add its type, as in {spell_option('order_by', 'rev BIGINT')}."
    ordering = _match_columns(table, [*values, *source_only], [name for name, _ in typed], "value column", advice)
    order = list(map(to_topic_name, ordering))
    return ExistingTable(definition, version, keys, values, order, computed, source_only, flag)


def match_flag(flag: Flag | None, table: TableRef, schema: StructType) -> Flag | None:
    """Return a flag with the spelling and the type that it has in a table, or None if the table lacks it.

    Raises:
        InvalidRequest: The table's column has a type that cannot flag a row.
    """
    field = None if flag is None else index_fields(schema).get(fold_name(flag.name))
    if field is None:
        return None
    if field.dataType.typeName() not in TYPES:
        raise InvalidRequest(
            f"{table}: {field.name} is {field.dataType.simpleString().upper()}, so it cannot flag deleted rows.",
            effect=NOTHING_WRITTEN,
            fix="Name a BOOLEAN column that is true in a deleted row, or a TIMESTAMP that is NULL in a live row.",
        )
    return Flag(field.name, field.dataType.typeName())


def _find_source_column(text: str, stored: Sequence[str], source_types: Mapping[str, str]) -> tuple[str, str | None]:
    """Return the name of an ordering column, and its type if the table lacks the column and the type is known."""
    in_table = set(map(fold_name, stored))
    if fold_name(text) in in_table:
        return text, None
    for name, sql_type in source_types.items():
        if fold_name(name) == fold_name(text):
            return to_topic_name(name), sql_type
    if (typed := TYPED_COLUMN.fullmatch(text)) is None:
        return text, None
    return to_topic_name(typed[1]), None if fold_name(typed[1]) in in_table else typed[2]


def _require_delta(spark: SparkSession, table: TableRef) -> None:
    try:
        with tables.translate_errors(table), run_foreign_query(spark):
            kind = spark.sql(f"DESCRIBE DETAIL {table.sql()}").collect()[0]["format"]
    except Exception as error:
        if isinstance(error, LakelogError) or "VIEW" not in get_condition(error):
            raise
        kind = "view"
    if kind != "delta":
        raise NotFound(
            f"{table} is not a Delta table.",
            effect=NOTHING_WRITTEN,
            fix="Convert a Parquet table with CONVERT TO DELTA first.",
        )


def _match_columns(
    table: TableRef, columns: Sequence[str], names: Sequence[str], role: str, advice: str = ""
) -> list[str]:
    """Return the table's own spelling of each name, without repeats."""
    spellings = {fold_name(name): name for name in columns}
    for name in names:
        if fold_name(name) not in spellings:
            raise InvalidRequest(
                f"{name!r} cannot be a {role} of {table}.{did_you_mean(name, columns)}",
                effect=NOTHING_WRITTEN,
                fix=f"Choose from: {', '.join(columns)}.{advice}",
            )
    return list(dict.fromkeys(spellings[fold_name(name)] for name in names))


def list_notes(existing: ExistingTable) -> list[str]:
    """Say what the table's owner may not expect. Cost: lists the table's directory."""
    definition = existing.definition
    retention = definition.properties.get(RETENTION, "7 days").removeprefix("interval ")
    notes = [
        f"Runs and maintain vacuum the table, which ends time travel to versions older than {retention}. To keep"
        f" them longer, set its property {RETENTION} before the first run."
    ]
    with contextlib.suppress(NotReady):
        if (other := find_other_file(definition)) is not None:
            notes.append(f"Its directory also has {other}. lakelog leaves such files, but your own VACUUM would not.")
    notes += [
        f"The topic's name for {field.name!r} is {to_topic_name(field.name)}."
        for _, field in walk_fields(definition.schema)
        if field.name != to_topic_name(field.name) and field.name not in existing.computed
    ]
    notes += [
        f"The default of {name} applies only if {KEPT_COLUMNS} lists it, as it does the columns that a source lacks."
        for name in existing.values
        if DEFAULT in definition.schema[name].metadata
    ]
    return notes


def _find_period_column(existing: ExistingTable) -> str | None:
    """Return the column that makes the table a type 2 history, if any. It marks at most one row of a key as current."""
    names = [name for name in existing.values if PERIOD_COLUMN.search(to_topic_name(name))]
    for name in names:
        text = f"lower(string({quote_identifier(name)}))"
        is_current = F.expr(f"coalesce({text} RLIKE '^(true|y|yes|1|[29]999.*)$', true)")
        keys = existing.definition.rows.groupBy(*map(quote_identifier, existing.keys))
        repeated = keys.agg(F.count_if(is_current).alias("_lakelog_current"), F.count("*").alias("_lakelog_rows"))
        if repeated.filter("_lakelog_rows > 1").agg(F.max("_lakelog_current")).collect()[0][0] == 1:
            return name
    return None


def count_rows(existing: ExistingTable) -> int:
    """Count the rows, after checking that the key identifies each.

    Raises:
        InvalidRequest: A key is repeated, or NULL in all its columns (INVALID_KEYS).
    """
    records = existing.select_records()
    # As in an append, a NULL in one part of a key is a value like any other.
    is_null = f"NOT {build_not_null_sql('key', records.schema['key'].dataType)}"
    groups = records.groupBy("key").count().selectExpr("*", f"{is_null} AS is_null")
    with tables.translate_errors(existing.table):
        total, nulls, repeated = groups.selectExpr(
            "coalesce(sum(`count`), 0)", "sum(if(is_null, `count`, 0))", "count_if(`count` > 1 AND NOT is_null)"
        ).collect()[0]
        if not nulls and not repeated:
            return int(total)
        worst = (
            groups.filter("`count` > 1 AND NOT is_null")
            .orderBy("count", "key", ascending=[False, True])
            .limit(MAX_EXAMPLES)
        )
        as_json = "to_json(key, map('ignoreNullFields', 'false'))"
        examples = {format_json_key(key): count for key, count in worst.selectExpr(as_json, "`count`").collect()}
        period = _find_period_column(existing) if repeated else None
    fix = f"Correct those rows, or choose key columns that identify a row in place of {', '.join(existing.keys)}."
    if period:
        fix = (
            f"Its column {period} suggests a type 2 history. Such a table cannot be adopted, because a published table"
            " has one row for each key. Keep it for the past, and create a topic from the job's source with init and"
            " the setting history.keep=true. The view TOPIC_history then has each period, with _valid_from, _valid_to"
            " and _is_current."
        )
    listed = ", ".join(f"{key} in {count:,} rows" for key, count in examples.items())
    problems = [f"{format_count(repeated, 'repeated key')}, such as {listed}"] if repeated else []
    where = "the key" if len(existing.keys) == 1 else "every column of the key"
    problems += [f"{format_count(nulls, 'row')} with NULL in {where}"] if nulls else []
    raise InvalidRequest(
        f"{existing.table} has {', and '.join(problems)}.",
        effect=NOTHING_WRITTEN,
        fix=fix,
        name="INVALID_KEYS",
        repeated_keys=repeated,
        null_keys=nulls,
        examples=examples,
    )
