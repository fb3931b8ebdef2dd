"""Read the latest table (silver) without Spark: merge progress, row counts and rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.delta import table_properties
from lakelog.errors import NotFound
from lakelog.latest.control_rows import CONTROL_BUCKET, has_control
from lakelog.latest.progress import (
    Progress,
    build_missing_table_error,
    from_control_rows,
    not_as_left,
    noted_progress,
    own,
)
from lakelog.model.kinds import Kind, struct
from lakelog.model.names import TableRef
from lakelog.model.records import flat_columns
from lakelog.model.topic_log import TopicLog
from lakelog.native.rows import Rows
from lakelog.native.shapes import shaped
from lakelog.native.table import Table
from lakelog.quality import verdicts
from lakelog.quality_results import PASSED

if TYPE_CHECKING:
    import pyarrow

# Metadata columns: user-facing name to stored name.
SHOWN = {"_partition": "partition", "_offset": "offset", "_timestamp": "timestamp", "_version": "version"}


def opened(ref: TableRef) -> Table:
    """Open the current version of the latest table.

    Raises:
        Damaged: The table is missing.
    """
    try:
        return Table(ref)
    except NotFound as error:
        raise build_missing_table_error(ref) from error


def progress(table: Table, topic: TopicLog) -> Progress:
    """Read merge progress from the last commit's metadata, or from the control rows if it was not a merge.

    Raises:
        Damaged: The table was built from a different log, or its control rows are invalid.
    """
    last_commit = table.history(1)[0]
    merge_progress = noted_progress(last_commit)  # type: ignore[arg-type]
    if merge_progress is None:
        merge_progress = from_control_rows(table.ref, control_rows(table), table.version)  # type: ignore[arg-type]
    return own(topic, merge_progress)


def control_rows(table: Table) -> list[dict[str, Any]]:
    """Read the control rows of one version of the latest table."""
    query = f'SELECT partition, "offset", epoch, control FROM t WHERE bucket = {CONTROL_BUCKET}'
    return table.records(query) if has_control(table.schema.names) else []


def held(table: Table, now: int) -> tuple[dict[bool, int], int]:
    """Return row counts by tombstone flag, and the number of tombstones that have reached their delete horizon."""
    due = f"sum(CASE WHEN arrow_cast(delete_horizon, 'Int64') <= {1000 * now} THEN 1 ELSE 0 END)"
    rows = table.records(
        f"SELECT tombstone, count(*) AS n, {due} AS due FROM t"
        f" WHERE bucket > {CONTROL_BUCKET} AND control IS NULL GROUP BY tombstone"
    )
    return {row["tombstone"]: row["n"] for row in rows}, sum(row["due"] or 0 for row in rows)


def last_verdict(root: str, uuid: str) -> tuple[dict[str, Any] | None, int | None]:
    """Return a summary of the latest verdict, and the last table version that passed an audit."""
    ref = verdicts.table_of(root)
    try:
        table = Table(ref)
    except NotFound:
        return None, None
    table_properties.require_readable(str(ref), table.properties)
    runs = f"FROM t WHERE rule IS NULL AND uuid = '{uuid}'"
    newest = table.records(f"SELECT {', '.join(verdicts.SAID)} {runs} ORDER BY at DESC LIMIT 1")
    passed = table.records(f"SELECT max(version) AS version {runs} AND door = 'table' AND outcome = '{PASSED}'")
    return next(iter(newest), None), passed[0]["version"]


def shown(table: Table, key: Kind, value: Kind, *, deleted: bool) -> Rows:
    """Return the live rows or the tombstones, cast to the current types, with struct keys and values flattened."""
    stored_schema, flat = table.schema, flat_columns(key, value)  # type: ignore[arg-type]
    if not has_control(stored_schema.names):
        raise not_as_left(table.ref)
    column_types = {"key": key, "value": value}
    sort_expressions = {name: f'"{column}"' for name, column in SHOWN.items()}
    # A field added after this version is NULL in every row, so it does not affect the sort order.
    sort_expressions |= {
        name: _place(source, field)
        for name, source, field in flat
        if not field or field in stored_schema[source].dataType.names
    }

    def resolve_type(source: str, field: str) -> Kind:
        return column_types[source][field].dataType if field else column_types[source]

    def read(order_by: Sequence[str], limit: int | None) -> Iterator[pyarrow.RecordBatch]:
        import pyarrow

        sort_keys = ", ".join(
            f"{sort_expressions[name]} ASC NULLS FIRST" for name in order_by if name in sort_expressions
        )
        query = (
            'SELECT key, value, partition, "offset", timestamp, version FROM t'
            f" WHERE bucket > {CONTROL_BUCKET} AND control IS NULL AND {'' if deleted else 'NOT '}tombstone"
            f"{f' ORDER BY {sort_keys}' if sort_keys else ''}{'' if limit is None else f' LIMIT {limit}'}"
        )
        for batch in table.batches(query):
            columns = {
                source: shaped(batch.column(source), stored_schema[source].dataType, data_type)
                for source, data_type in column_types.items()
            }
            # flatten() propagates a NULL struct to its fields.
            arrays = [
                columns[source].flatten()[column_types[source].names.index(field)] if field else columns[source]
                for _, source, field in flat
            ]
            names = [name for name, _, _ in flat]
            yield pyarrow.RecordBatch.from_arrays(
                [*arrays, *(batch.column(name) for name in SHOWN.values())], names=[*names, *SHOWN]
            )

    fields = [(name, resolve_type(source, field)) for name, source, field in flat]
    return Rows(struct([*fields, *((name, stored_schema[column].dataType) for name, column in SHOWN.items())]), read)


def _place(column: str, field: str) -> str:
    """Return the DataFusion SQL expression for the key or value column, or for one of its fields."""
    return f"get_field({column}, '{field.replace(chr(39), chr(39) * 2)}')" if field else column
