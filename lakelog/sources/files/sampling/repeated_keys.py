"""Check that a key which is unique in the sample of a file is also unique in the rest of it.

Arrow reads only the key columns, which is many times faster than sampling. What it cannot check is reported as such.
"""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.files.detection import FOOTER
from lakelog.ingest.files.dialects import BACKSLASH, NONE
from lakelog.ingest.files.tasks import SampledStream
from lakelog.model.hints import name_option, replace_hint, spell_option
from lakelog.model.text import format_count
from lakelog.sources.files.file_rows import FileRows, open_unpacked
from lakelog.sources.files.listing import File

if TYPE_CHECKING:
    import pyarrow

# No more is read of all files together.
MAX_BYTES = 128 << 20
MAX_ROWS = 2_000_000
BLOCK_BYTES = 8 << 20


def check_keys(files: Mapping[File, FileRows], keys: Sequence[str], *, must_be_unique: bool) -> list[str]:
    """Return a warning if a key looks unique in the sampled rows of a file, but is not or may not be.

    Raises:
        InvalidRequest: The key ``must_be_unique``, because it is a guess and nothing orders its rows, but repeats.
    """
    bytes_left = MAX_BYTES
    rows_left = MAX_ROWS
    unchecked: list[str] = []
    for file, found in reversed(list(files.items())):
        if not found.is_partial:
            continue
        # A key column that comes from a folder is the same in all rows of a file.
        names = [name for name in found.written_names if fold_name(name) in map(fold_name, keys)]
        if len({tuple(str(row.get(clean_name(name))) for name in names) for row in found.rows}) < len(found.rows):
            continue
        start = f"{','.join(keys)} is unique in the first {format_count(len(found.rows), 'row')} of {file.name}"
        advice = (
            f"The table keeps one row for each key. If more columns identify a row, {replace_hint()} and"
            f" {name_option('key_columns')}."
        )
        table = None
        if file.size <= bytes_left and rows_left > 0:
            bytes_left -= file.size
            table = _read_keys(file, found, names, rows_left)
        if table is not None:
            rows_left -= len(table)
            if repeats := len(table) - len(table.group_by(table.column_names).aggregate([])):
                problem = f"{start}, but is repeated in {format_count(repeats, 'later row')}."
                if must_be_unique:
                    confirmation = spell_option("key_columns", ",".join(keys))
                    fix = f"Name all columns that identify a row. If the last row of a key wins, add {confirmation}."
                    raise InvalidRequest(problem, effect=NOTHING_WRITTEN, fix=fix)
                return [f"{problem} {advice}"]
        if table is None or rows_left < 0:
            unchecked.append(f"{start}, but not all later rows were checked. {advice}")
    return unchecked[:1]


def _read_keys(file: File, found: FileRows, names: Sequence[str], limit: int) -> pyarrow.Table | None:
    """Read the keys until there are more than ``limit``, or return None if Arrow cannot."""
    import pyarrow

    batches = []
    try:
        with open_unpacked(file) as data:
            for batch in _read_batches(data, found, names):
                batches.append(batch)
                if sum(map(len, batches)) > limit:
                    break
        table = pyarrow.Table.from_batches(batches).drop_null()
    except (OSError, ValueError, OverflowError, pyarrow.ArrowException):
        return None
    is_flat = not any(map(pyarrow.types.is_nested, table.schema.types))
    return table if is_flat and len(table) >= len(found.rows) else None


def _read_batches(data: Any, found: FileRows, names: Sequence[str]) -> Iterator[pyarrow.RecordBatch]:
    import pyarrow
    from pyarrow import csv, json, parquet

    if found.form == "parquet":
        yield from parquet.ParquetFile(data).iter_batches(columns=names)
        return
    # Arrow gets the text in memory, because its threads would keep reading a stream after this function ends.
    text = io.BufferedReader(SampledStream(data)).read(MAX_BYTES + 1)
    if len(text) > MAX_BYTES:
        raise OverflowError
    if layout := found.csv_layout:
        if layout.encoding != "utf-8":
            text = text.decode(layout.encoding).encode()
        skipped = layout.skip_lines + layout.has_header + layout.has_ruler
        reading = csv.ReadOptions(column_names=layout.header, skip_rows=skipped, block_size=BLOCK_BYTES)
        parsing = csv.ParseOptions(
            delimiter=layout.delimiter,
            newlines_in_values=True,
            quote_char=layout.quote != NONE and '"',
            escape_char=(layout.has_backslashes or layout.escapes == BACKSLASH) and "\\",
            invalid_row_handler=lambda row: "skip" if FOOTER.fullmatch(row.text) else "error",
        )
        types = dict.fromkeys(names, pyarrow.string())
        converting = csv.ConvertOptions(
            include_columns=names, column_types=types, null_values=[""], strings_can_be_null=True
        )
        yield from csv.read_csv(pyarrow.BufferReader(text), reading, parsing, converting).to_batches()
    else:
        schema = pyarrow.table({name: [row.get(clean_name(name)) for row in found.rows] for name in names}).schema
        parsing = json.ParseOptions(explicit_schema=schema, unexpected_field_behavior="ignore")
        reading = json.ReadOptions(block_size=BLOCK_BYTES)
        yield from json.read_json(pyarrow.BufferReader(text), reading, parsing).to_batches()
