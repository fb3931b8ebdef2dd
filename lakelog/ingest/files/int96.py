"""Read Parquet files with INT96 timestamps exactly. Runs on the driver and on executors."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pyarrow

BATCH_ROWS = 20_000


def list_columns(file: Any) -> list[str]:
    """List the top-level columns of a ``ParquetFile`` that contain INT96 timestamps."""
    paths = [f"{column.path}." for column in file.schema if column.physical_type == "INT96"]
    return [name for name in file.schema_arrow.names if any(path.startswith(f"{name}.") for path in paths)]


def read_batches(data: Any, columns: list[str] | None = None) -> Iterator[tuple[pyarrow.RecordBatch, dict[int, str]]]:
    """Yield batches with INT96 as microseconds, each with the problems of the rows that thereby lose nanoseconds.

    In nanoseconds, the years outside 1677 to 2262 overflow. Converting the microseconds overflows in the same way, so
    the two readings differ only where there are nanoseconds.
    """
    from pyarrow import parquet as files

    file = files.ParquetFile(data, coerce_int96_timestamp_unit="us")
    names = list_columns(file)
    precise = files.ParquetFile(data)
    for group in range(file.num_row_groups):
        nanos = precise.read_row_group(group, names) if names else {}
        start = 0
        for batch in file.iter_batches(BATCH_ROWS, [group], columns):
            problems = {}
            for name in names:
                exact = nanos[name].slice(start, batch.num_rows).combine_chunks()
                truncated = batch[name].cast(exact.type, safe=False)
                if not truncated.equals(exact):
                    for row, value in enumerate(exact):
                        # The texts are compared too, because a nested NaN does not equal itself.
                        if value != truncated[row] and str(value) != str(truncated[row]):
                            problems[row] = f"{name} has nanoseconds, but timestamps store microseconds: {value}"
            start += batch.num_rows
            yield batch, problems
