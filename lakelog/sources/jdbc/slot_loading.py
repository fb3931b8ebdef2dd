"""Load one table from a replication slot: its changes from the log, or all its rows if the log cannot tell them."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.api.binding.context import TopicContext
from lakelog.ingest.columns import build_names_sql, fold_name, list_names
from lakelog.ingest.inputs.tabular import ABSENT, CORRUPT, EXTRA, INTERNAL, flatten_types
from lakelog.ingest.messages import pgoutput
from lakelog.ingest.request import CHANGED_AT
from lakelog.model.derived import records_times
from lakelog.model.mapping import RowMapping
from lakelog.model.names import quote_identifier
from lakelog.model.results import Appended
from lakelog.model.spark_functions import F
from lakelog.sources.append import try_append
from lakelog.sources.jdbc import following
from lakelog.sources.jdbc.dialects import fill
from lakelog.sources.jdbc.reading import JdbcColumn, JdbcTableReader
from lakelog.sources.jdbc.slot import LoggedTable, Server, format_position
from lakelog.sources.jdbc.state import ReadState, describe_columns, hash_layout
from lakelog.sources.native_files import append_few_rows
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

OPERATION = f"{INTERNAL}operation"
Texts = tuple[str | None, ...]


class LogPosition(NamedTuple):
    """The ``log`` of a `ReadState`. The field names are stored.

    Attributes:
        stamp: The result of `build_stamp` when the table was last read in full.
        position: The topic has every transaction that committed before this position.
        open_transaction: If transactions were open when the table joined the publication, an id above theirs. The log
            lacks their earlier changes, so the table is read once more when they have ended.
    """

    stamp: str
    position: int
    open_transaction: int | None = None


def explain_unfollowed(reader: JdbcTableReader, key: Collection[str], table: LoggedTable, server: Server) -> str | None:
    """Return why a table's changes cannot be read from the log, with the remedy, or None if they can.

    ``key`` has the topic's key columns.
    """
    names = {*map(fold_name, key)}
    key_sources = {column.source for column in reader.columns if fold_name(column.name) in names}
    logs_key = key_sources <= set(table.identity) or (table.logs_whole_rows and not table.is_partitioned)
    unlogged = [
        column.source
        for column in reader.columns
        if column.source in table.generated
        or not pgoutput.is_decodable(column.described.declared, column.described.base)
    ]
    if not table.is_logged:
        return "Its rows are unlogged, or stored in other tables."
    if table.has_generated_identity or (table.generated and not logs_key):
        return "It has generated columns, so it needs a primary key without them, and the default replica identity."
    if table.is_partitioned and not (table.is_safe_to_publish and logs_key):
        return "A partitioned table needs a primary key that is the topic's key."
    if len(key_sources) < len(names) or not reader.has_unique_key_in([*key]):
        return "It has no unique index on the topic's key."
    if table.has_deferred_key and not (table.identity and key_sources >= set(table.identity)):
        return "Its key is deferrable, so the log can have a key twice."
    if not (table.is_safe_to_publish and logs_key):
        return f"The log would not have its key. To change that, run ALTER TABLE {table.name} REPLICA IDENTITY FULL;"
    if unlogged:
        return f"The log does not have the values of {', '.join(unlogged)}. List them in exclude_columns to do without."
    if reader.table.has_row_security:
        return "The log ignores its row-level security."
    if table.is_filtered:
        return "The publication has only some of its rows or columns."
    if table.is_partitioned and server.publication is not None and not server.publishes_roots:
        return "The publication lacks publish_via_partition_root = true."
    return None


def build_layout(reader: JdbcTableReader, key: Collection[str], table: LoggedTable, server: Server) -> pgoutput.Layout:
    """Return what the decoder needs to know of a table."""
    names = {*map(fold_name, key)}
    return pgoutput.Layout(
        names=[column.source for column in reader.columns],
        declared=[column.described.declared for column in reader.columns],
        key=[index for index, column in enumerate(reader.columns) if fold_name(column.name) in names],
        partitions={*map(int, table.partitions)},
        bases={column.source: column.described.base for column in reader.columns if column.described.base},
        codec=server.codec,
    )


def look_up_rows(reader: JdbcTableReader, keys: Sequence[Texts]) -> dict[Texts, Texts]:
    """Query the rows that have some keys, in the decoder's texts. A key has None for the other columns.

    A row may be newer than the change that needs it, but then a later change in the log has its values too.
    """
    connection = reader.source.connection
    names = [connection.dialect.quote(column.source) for column in reader.columns]
    values = [fill(column.type.select, name) for column, name in zip(reader.columns, names, strict=True)]
    texts = ", ".join(f"CASE WHEN {sql} IS NOT NULL THEN concat({sql}) END AS c{n}" for n, sql in enumerate(values))
    queries = []
    for index, key in enumerate(keys):
        parts = (f"{name} = {_quote_text(text)}" for name, text in zip(names, key, strict=True) if text is not None)
        queries.append(f"SELECT {index} AS n, {texts} FROM {reader.table_sql} WHERE {' AND '.join(parts)}")
    with connection.translate_errors():
        rows = connection.read(reader.spark, " UNION ALL ".join(queries)).collect()
    return {keys[index]: tuple(row) for index, *row in rows}


def _quote_text(text: str) -> str:
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def build_stamp(reader: JdbcTableReader, generation: str) -> str:
    """Return a digest of all that changes a table's rows without a trace in the log, such as a new column's default."""
    assert reader.source.replica is not None
    facts = [generation, hash_layout(reader), describe_columns(reader), dict(reader.source.replica.types)]
    return hashlib.sha256(json.dumps(facts, sort_keys=True).encode()).hexdigest()[:16]


def append_changes(
    topic: TopicContext,
    reader: JdbcTableReader,
    changes: DataFrame,
    last: ReadState,
    *,
    end: int,
    epoch: int,
    partial: bool,
    may_be_infinite: bool,
    is_few: bool,
) -> tuple[Appended | None, str]:
    """Append decoded changes together with their end position, and return the result and its label.

    The result is None if another process has loaded the topic since ``last``, or has restored it.
    """
    assert last.log is not None
    start = LogPosition(**last.log)
    label = f"log {format_position(start.position)} to {format_position(end)}"
    infinite = _count_infinite_values(topic, reader, changes, last) if may_be_infinite else {}
    state = replace(
        last,
        number=last.number + 1,
        label=label,
        substituted=[*last.substituted, *(column.source for column in infinite)],
        log=start._replace(position=end)._asdict(),
    )
    texts = [
        # A query returns these as bytes, and the log as hexadecimal text.
        f"unhex(substr(texts[{index}], 3))" if column.type.ddl == "binary" else f"texts[{index}]"
        for index, column in enumerate(reader.columns)
    ]
    names = build_names_sql(column.name for column in reader.columns)
    kept = {OPERATION: "operation"}
    if partial:
        kept[ABSENT] = f"coalesce(transform(unchanged, index -> {names}[index]), array())"
    is_dated = records_times(topic.config)
    if is_dated:
        kept[EXTRA + CHANGED_AT] = "committed"
    rows = changes.selectExpr(
        *(f"{text} AS c{index}" for index, text in enumerate(texts)),
        *(f"{sql} AS {name}" for name, sql in kept.items()),
    )
    rows = reader.convert(rows, flatten_types(topic.types), keep=[*kept])
    rows = _mark_deletes(rows, reader, list_names("key", topic.types.key))
    rows = following.add_nulls(topic, rows, following.list_dropped_columns(topic, reader))
    token = state.build_token(reader.source.identity)
    result = append_few_rows(topic, rows, token, epoch) if is_few and not (partial or is_dated) else None
    if result is not None and result.repeated:
        return None, label
    result = result or try_append(topic, rows, token, epoch, mapping=RowMapping(partial=partial))
    warnings = {reader.describe_substitution(column): count for column, count in infinite.items()}
    return None if result is None else replace(result, warnings={**result.warnings, **warnings}), label


def _count_infinite_values(
    topic: TopicContext, reader: JdbcTableReader, changes: DataFrame, last: ReadState
) -> dict[JdbcColumn, int]:
    """Count the changes that get a stand-in for infinity, in each column for which that has not been reported."""
    columns = reader.list_substituting_columns(flatten_types(topic.types))
    watched = [column for column in columns if column.source not in last.substituted]
    if not watched:
        return {}
    counts = (f"count_if(contains(texts[{reader.columns.index(column)}], 'infinity'))" for column in watched)
    (found,) = changes.selectExpr(*counts).collect()
    return {column: count for column, count in zip(watched, found, strict=True) if count}


def _mark_deletes(rows: DataFrame, reader: JdbcTableReader, key: Collection[str]) -> DataFrame:
    """Add ``_tombstone``. Under ``where``, a row that is updated and no longer matches is deleted too."""
    is_delete = F.col(OPERATION) == pgoutput.DELETE
    where = reader.source.mapping.where
    if not where:
        return rows.withColumn("_tombstone", is_delete).drop(OPERATION)
    matches = F.coalesce(F.expr(where), F.lit(False)) | F.col(CORRUPT).isNotNull()
    rows = rows.withColumn("_tombstone", F.when(is_delete, True).otherwise(~matches))
    rows = rows.filter(~F.col("_tombstone") | (F.col(OPERATION) != pgoutput.INSERT))
    values = [column.name for column in reader.columns if fold_name(column.name) not in map(fold_name, key)]
    emptied = {name: F.when(~F.col("_tombstone"), F.col(quote_identifier(name))) for name in values}
    return frames.set_columns(rows, emptied).drop(OPERATION)
