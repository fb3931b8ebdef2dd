"""Let ``select`` and ``where`` read the database, schema and table of a change event."""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from dataclasses import replace

from lakelog.ingest.inputs.tabular import EXTRA, TabularInput
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.messages.tables import format_origin, parse_origin
from lakelog.ingest.request import RecordSource
from lakelog.model.changes import TOMBSTONE
from lakelog.model.mapping import RowMapping, find_references, split_conjuncts
from lakelog.model.spark_functions import F

DATABASE, SCHEMA, TABLE = (f"get(from_json({EXTRA}origin, 'ARRAY<STRING>'), {index})" for index in range(3))
# lakelog's names, those that ExtractNewRecordState gives the fields, and their place in Debezium's envelope.
ORIGIN_COLUMNS = {
    **{"_database": DATABASE, "_schema": SCHEMA, "_table": TABLE},
    **{"__db": DATABASE, "__schema": SCHEMA, "__table": TABLE},
    **{"__source_db": DATABASE, "__source_schema": SCHEMA, "__source_table": TABLE},
    "source": f"named_struct('db', {DATABASE}, 'schema', {SCHEMA}, 'table', {TABLE})",
}


def add_origin_columns(
    table: TabularInput, mapping: RowMapping, targets: Collection[str]
) -> tuple[TabularInput, set[str]]:
    """Add the columns of `ORIGIN_COLUMNS` that a mapping reads, and return their names.

    A column of the source table keeps its name, except that ``__table`` and its like always mean the origin.
    """
    if table.origin.changes is None:
        return table, set()
    own = (*table.columns, *targets)
    names = _find_names(own, *mapping.expressions)
    filtered = bool(_find_names(own, mapping.where))
    if not names:
        return table, names
    warnings = dict(table.origin.warnings)
    if filtered and TOMBSTONE in table.origin.events:
        warnings[
            "A tombstone that does not name its table was skipped by where. That is harmless if its delete event was"
            " loaded. If the messages are flattened, use delete.tombstone.handling.mode=rewrite."
        ] = 0
    changes = replace(table.origin.changes, filtered=filtered, keeps_origins=bool(_find_names(own, *mapping.select)))
    rows = table.rows.withColumns({name: F.expr(ORIGIN_COLUMNS[name]) for name in sorted(names)})
    return replace(table, origin=replace(table.origin, rows=rows, changes=changes, warnings=warnings)), names


def restrict_inference(source: RecordSource, mapping: RowMapping) -> RecordSource:
    """Keep the tables that ``where`` leaves out from deciding the columns and types of messages."""
    from pyspark.errors import AnalysisException

    if not isinstance(source, KafkaRecords) or not _find_names((), mapping.where):
        return source
    spark = source.frame.sparkSession

    def choose_tables(tables: Collection[TableName], columns: Collection[str]) -> Collection[TableName]:
        origins = spark.range(1).select(
            F.explode(F.lit([format_origin(table, None) for table in tables])).alias(f"{EXTRA}origin")
        )
        for term in split_conjuncts(mapping.where or ""):
            if names := _find_names(columns, term):
                # A term that reads other columns too, or is invalid, is left to the mapping.
                with contextlib.suppress(AnalysisException):
                    chosen = origins.withColumns({name: F.expr(ORIGIN_COLUMNS[name]) for name in names}).filter(term)
                    origins = chosen.select(chosen.columns[0])
        return [table for (origin,) in origins.collect() if (table := parse_origin(origin)[0])]

    return replace(source, choose_tables=choose_tables)


def _find_names(columns: Collection[str], *expressions: str | None) -> set[str]:
    """Return the origin columns that expressions read, except those that ``columns`` hide."""
    hidden = {name.lower() for name in columns if not name.startswith("__")}
    paths = [path for path in find_references(*expressions) if len(path) > 1 or path[0].lower() != "source"]
    return {path[0].lower() for path in paths} & ORIGIN_COLUMNS.keys() - hidden
