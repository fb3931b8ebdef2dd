"""List the columns that a topic publishes, and create a table with them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, Refused
from lakelog.latest import history_columns, soft_deletes, views
from lakelog.latest.layout import KEEP_ORDER_PROPERTIES
from lakelog.model import delta_types
from lakelog.model.column_settings import select_columns, validate_flag
from lakelog.model.config import UNPUBLISHED_COLUMNS
from lakelog.model.names import TableRef, format_properties, quote_identifier, quote_literal
from lakelog.model.records import UNUSED_FIELD, Types, format_ddl, list_flat_columns
from lakelog.model.soft_deletes import Flag
from lakelog.model.table_comments import describe_published
from lakelog.model.targets import CURRENT
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct
from lakelog.publishing import target, vectors
from lakelog.publishing.target import TIME_SETTING
from lakelog.storage import statistics, table_properties, tables
from lakelog.storage.catalog import DELETION_VECTORS, requires_deletion_vectors
from lakelog.storage.change_feed import FEED_COLUMNS
from lakelog.storage.errors import get_condition, summarize_error
from lakelog.storage.filesystem import list_directory, remove_unused_log
from lakelog.storage.schemas import create_schema
from lakelog.storage.statement import lock_for_commit

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import StructType

FEED_PROPERTY = "delta.enableChangeDataFeed"
# A session may make new tables append-only.
NEW_TABLE_PROPERTIES = {FEED_PROPERTY: "true", "delta.appendOnly": "false", **KEEP_ORDER_PROPERTIES}


def find_flag(log: TopicLog) -> Flag | None:
    """Return the column in which the table flags deleted rows, or None if a publish removes them."""
    return soft_deletes.find_flag(log) if log.target == CURRENT else None


def select_types(log: TopicLog) -> Types:
    """Return the types of the table's rows: the ``key`` that identifies a row, and its other columns as ``value``.

    In the history table, the key of a row is the topic's key together with the id of the period.
    """
    types = _select_topic_types(log)
    if log.target == CURRENT:
        return types
    is_native = isinstance(types.key, delta_types.DeltaType)
    sides: dict[str, Any] = {"key": types.key, "value": types.value}
    fields: dict[str, dict[str, Any]] = {"key": {}, "value": {}}
    for name, side, field in list_columns(types):
        fields[side][name] = sides[side][field].dataType if field else sides[side]
    period_id = history_columns.name_period_columns(log).period_id
    for name, data_type in history_columns.list_period_fields(log):
        side = "key" if name == period_id else "value"
        fields[side][name] = data_type if is_native else delta_types.to_spark_type(data_type)
    key: Any
    value: Any
    key, value = (
        delta_types.build_struct(list(fields[side].items())) if is_native else build_struct(fields[side])
        for side in ("key", "value")
    )
    return Types(key, value)


def _select_topic_types(log: TopicLog) -> Types:
    """Return the topic's types without the columns in ``publish.exclude.columns``, and with the flag of `find_flag`."""
    excluded = select_columns(log, UNPUBLISHED_COLUMNS)
    flag = find_flag(log)
    if not excluded and flag is None:
        return log.types
    value: Any = log.types.value
    is_native = isinstance(value, delta_types.DeltaType)
    fields = [(field.name, field.dataType) for field in value.fields if field.name not in excluded]
    if flag is not None:
        flag_type = delta_types.DeltaType(flag.type_name) if is_native else flag.build_spark_type()
        fields = [*(field for field in fields if field[0].lower() != flag.name.lower()), (flag.name, flag_type)]
    value = delta_types.build_struct(fields) if is_native else build_struct(dict(fields))
    return Types(log.types.key, value)


def build_schema(types: Types) -> StructType:
    """Return the published columns: those of the key, then those of the value."""
    sides = {"key": types.key, "value": types.value}
    return build_struct(
        {
            name: sides[side][field].dataType if field else sides[side]  # type: ignore[index]
            for name, side, field in list_columns(types)
        }
    )


def build_table_schema(log: TopicLog) -> StructType:
    """Return every column that a publish writes: those of `build_schema`, and the time of the publish if it is wanted.

    Raises:
        InvalidConfig: The topic has a column with the name of the time column, or of the flag of deleted rows.
    """
    if find_flag(log) is not None:
        validate_flag(log.config, log.types)
    schema = build_schema(select_types(log))
    if added := list_period_columns(log):
        order = [*(name for name in schema.names if name not in added), *added]
        schema = build_struct({name: schema[name].dataType for name in order})
    name = target.get_time_column(log)
    if name.lower() in map(str.lower, schema.names):
        raise InvalidConfig(
            f"{log.name}: {TIME_SETTING}={name} names a column of the topic. Choose a new name, such as _published_at.",
            setting=TIME_SETTING,
        )
    return schema.add(name, "timestamp") if name else schema


def build_time_assignment(log: TopicLog) -> dict[str, str]:
    """Map the quoted name of the time column, if there is one, to its value."""
    name = target.get_time_column(log)
    return {quote_identifier(name): "current_timestamp()"} if name else {}


def list_columns(types: Types) -> list[tuple[str, str, str]]:
    """List the published columns as (name, ``key`` or ``value``, field name)."""
    return [column for column in list_flat_columns(types.key, types.value) if column[1:] != ("value", UNUSED_FIELD)]


def list_key_columns(types: Types) -> list[str]:
    """Return the quoted names of the key's columns."""
    return [quote_identifier(name) for name, side, _ in list_flat_columns(types.key, types.value) if side == "key"]


def list_row_key(log: TopicLog) -> list[str]:
    """Return the quoted names of the columns that identify a row of the table."""
    return list_key_columns(select_types(log))


def list_period_columns(log: TopicLog) -> list[str]:
    """Return the names of the columns that the history table adds to the topic's. The other table adds none."""
    return [] if log.target == CURRENT else list(history_columns.name_period_columns(log))


def build_select_list(types: Types) -> list[str]:
    """Build the expressions that turn a row of the latest table into the published columns."""
    return [
        f"`{side}`.{quote_identifier(field)} AS {quote_identifier(name)}" if field else f"`{side}`"
        for name, side, field in list_columns(types)
    ]


def require_mergeable_names(spark: SparkSession, topic: str, table: TableRef, names: Iterable[str]) -> None:
    """Raise `InvalidConfig` for a name with a backtick, if the table has or will get a change data feed."""
    name = next((name for name in names if "`" in name), None)
    if name is None:
        return
    properties = table_properties.read(spark, table)
    if properties is None or properties.get(FEED_PROPERTY, "").lower() == "true":
        raise InvalidConfig(
            f"{topic}: Delta cannot update a table with a change data feed if a column's name has a backtick: {name}.",
            effect=NOTHING_WRITTEN,
            fix=f"Rename the column with select, or create {table} yourself, without the feed.",
        )


def create(log: TopicLog, table: TableRef) -> None:
    """Create the table without rows, unless it exists. An interruption therefore leaves no files behind.

    Raises:
        InvalidConfig: The change data feed needs the name of a column.
        NotFound: The schema does not exist, and the catalog is in memory.
        Refused: The directory has other files, which a VACUUM of the table would delete.
    """
    schema = build_table_schema(log)
    for name in schema.names:
        if name.lower() in FEED_COLUMNS:
            raise InvalidConfig(
                f"{log.name}: Delta's change data feed needs the column name {name}.",
                effect="Nothing was published.",
                fix=f"Create {table} yourself, empty and without the feed, and publish again.",
            )
    entries = [] if table.path is None else list_directory(log.spark, table.path)
    if others := [entry for entry in entries if entry not in ("_delta_log", "_lakelog")]:
        raise Refused(
            f"{table} is not a Delta table, but has files such as {others[0]}.",
            effect="Nothing was published.",
            fix=f"Set {log.target.setting} to an empty directory.",
            name="TABLE_NOT_MANAGED",
        )
    if len(table.name) > 1:
        create_schema(log.spark, ".".join(table.name[:-1]))
    if target.is_live_view(log.spark, log.root, log.name, table):
        views.drop_view(log.spark, log.root, log.name)
    comments = {name: f" COMMENT {quote_literal(comment)}" for name, comment in log.comments.items()}
    columns = ", ".join(
        f"{quote_identifier(field.name)} {format_ddl(field.dataType)}{comments.get(field.name, '')}" for field in schema
    )

    filtered = [*log.rule.columns, *list_period_columns(log), target.get_time_column(log)]
    wanted = NEW_TABLE_PROPERTIES | statistics.build_properties(schema, filtered) | vectors.choose_for_new_table(log)

    def run(properties: dict[str, str]) -> None:
        log.spark.sql(
            f"CREATE TABLE IF NOT EXISTS {table.sql()} ({columns}) USING delta"
            f" COMMENT {quote_literal(describe_published(log.name, log.target))} {format_properties(properties)}"
        )

    with lock_for_commit(log.spark, table, creating=True), tables.translate_errors(table):
        remove_unused_log(log.spark, table)
        try:
            run(wanted)
        except Exception as error:
            if "NON_EMPTY_LOCATION" in get_condition(error):
                raise Refused(
                    f"{table} cannot be created, because its directory has files: {summarize_error(error)}",
                    effect="Nothing was published.",
                    fix=f"Move that directory away, or set {log.target.setting} to another table.",
                    name="TABLE_NOT_MANAGED",
                ) from error
            if not requires_deletion_vectors(error):
                raise
            run({**wanted, DELETION_VECTORS: "true"})
