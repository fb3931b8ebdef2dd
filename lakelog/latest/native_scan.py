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
from lakelog.storage.deltars.dialect import build_field_sql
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
    stored_schema = table.schema
    flat = list_flat_columns(key, value)  # type: ignore[arg-type]
    require_latest_table(table)
    schema = build_struct(build_flat_fields(key, value, stored_schema))
    sort_expressions = {name: f'"{column}"' for name, column in METADATA_COLUMNS.items()}
    # A field added after this version is NULL in every row, so it does not affect the sort order.
    sort_expressions |= {
        name: build_field_sql(source, field)
        for name, source, field in flat
        if not field or field in stored_schema[source].dataType.names
    }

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
            for index, (name, data_type) in enumerate((("key", key), ("value", value))):
                evolved = evolve_array(batch.column(name), stored_schema[name].dataType, data_type)
                batch = batch.set_column(index, name, evolved)
            yield pyarrow.RecordBatch.from_arrays(flatten_columns(batch, key, value), names=schema.names)

    return Rows(schema, read)


def require_latest_table(table: Table) -> None:
    """Raise `Damaged` if an unrelated table has replaced the latest table."""
    if not has_control_columns(table.schema.names):
        raise build_invalid_progress_error(table.ref)


def build_flat_fields(key: DeltaType, value: DeltaType, stored: DeltaType) -> list[tuple[str, DeltaType]]:
    """List the names and types of `flatten_columns`. The metadata columns have their types in ``stored``."""
    types = {"key": key, "value": value}
    return [
        (name, types[source][field].dataType if field else types[source])
        for name, source, field in list_flat_columns(key, value)  # type: ignore[arg-type]
    ] + [(name, stored[column].dataType) for name, column in METADATA_COLUMNS.items()]


def flatten_columns(batch: pyarrow.RecordBatch, key: DeltaType, value: DeltaType) -> list[pyarrow.Array]:
    """Return the fields of the key and the value, followed by the metadata columns."""
    arrays: list[pyarrow.Array] = []
    for name, data_type in (("key", key), ("value", value)):
        # flatten() propagates a NULL struct to its fields.
        arrays += batch.column(name).flatten() if data_type.word == "struct" else [batch.column(name)]
    return [*arrays, *(batch.column(name) for name in METADATA_COLUMNS.values())]
