"""Read the rows of the latest table without a JVM."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NotFound
from lakelog.metadata.control_rows import CONTROL_BUCKET, has_control_columns
from lakelog.metadata.progress import build_invalid_progress_error, build_missing_table_error
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.model.names import TableRef
from lakelog.model.records import list_flat_columns
from lakelog.storage.deltars.arrow_types import evolve_array
from lakelog.storage.deltars.rows import Rows
from lakelog.storage.deltars.table import Table

if TYPE_CHECKING:
    import pyarrow

# Metadata columns: user-facing name to stored name.
METADATA_COLUMNS = {"_partition": "partition", "_offset": "offset", "_timestamp": "timestamp", "_version": "version"}


def open_latest_table(ref: TableRef) -> Table:
    """Open the current version of the latest table.

    Raises:
        Damaged: The table is missing.
    """
    try:
        return Table(ref)
    except NotFound as error:
        raise build_missing_table_error(ref) from error


def read_flat_rows(table: Table, key: DeltaType, value: DeltaType, *, deleted: bool) -> Rows:
    """Return the live rows or the tombstones, cast to the current types, with struct keys and values flattened."""
    stored_schema, flat = table.schema, list_flat_columns(key, value)  # type: ignore[arg-type]
    if not has_control_columns(stored_schema.names):
        raise build_invalid_progress_error(table.ref)
    column_types = {"key": key, "value": value}
    sort_expressions = {name: f'"{column}"' for name, column in METADATA_COLUMNS.items()}
    # A field added after this version is NULL in every row, so it does not affect the sort order.
    sort_expressions |= {
        name: _build_field_sql(source, field)
        for name, source, field in flat
        if not field or field in stored_schema[source].dataType.names
    }

    def resolve_type(source: str, field: str) -> DeltaType:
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
        for batch in table.query_batches(query):
            columns = {
                source: evolve_array(batch.column(source), stored_schema[source].dataType, data_type)
                for source, data_type in column_types.items()
            }
            # flatten() propagates a NULL struct to its fields.
            arrays = [
                columns[source].flatten()[column_types[source].names.index(field)] if field else columns[source]
                for _, source, field in flat
            ]
            names = [name for name, _, _ in flat]
            yield pyarrow.RecordBatch.from_arrays(
                [*arrays, *(batch.column(name) for name in METADATA_COLUMNS.values())],
                names=[*names, *METADATA_COLUMNS],
            )

    fields = [(name, resolve_type(source, field)) for name, source, field in flat]
    return Rows(
        build_struct([*fields, *((name, stored_schema[column].dataType) for name, column in METADATA_COLUMNS.items())]),
        read,
    )


def _build_field_sql(column: str, field: str) -> str:
    """Return the DataFusion SQL expression for the key or value column, or for one of its fields."""
    return f"get_field({column}, '{field.replace(chr(39), chr(39) * 2)}')" if field else column
