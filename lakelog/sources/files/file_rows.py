"""Read the first rows of a file without Spark, with the parsers that an append runs on Spark's executors."""

from __future__ import annotations

import itertools
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import clean_name, match_aliases
from lakelog.ingest.files import arrow, csv, lines
from lakelog.ingest.files.detection import CsvLayout, CsvSettings, HeaderError, detect_csv_layout
from lakelog.ingest.files.ndjson import ORIENT_HINT
from lakelog.ingest.files.partitions import parse_folders
from lakelog.ingest.files.tasks import SampledStream, decompress, describe_read_error
from lakelog.ingest.inputs.guessing import parse_fraction
from lakelog.ingest.inputs.opening import FileOptions, build_csv_settings, detect_format, require_options_apply
from lakelog.ingest.limits import MAX_RECORD_BYTES
from lakelog.sources.files.listing import File
from lakelog.storage.input_access import open_file

# What a value of a Parquet file counts toward a limit on bytes.
VALUE_BYTES = 8


class FileRows(NamedTuple):
    """The start of a file.

    Attributes:
        form: ``csv``, ``ndjson`` or ``parquet``.
        layout: What files must share to be read together: the names of a CSV header, or a Parquet file's Arrow schema.
        rows: Values by column name, including the columns of ``name=value`` folders. Those of CSV are text.
        notes: What was detected or skipped.
        is_partial: The file may have more rows.
        csv_layout: How a CSV file is written.
        written_names: The names of the rows' own columns, before they were cleaned.
        share: For Parquet, the share of its rows that was read.
        text_bytes: For text, the uncompressed bytes that were read.
    """

    form: str
    layout: Any
    rows: list[dict[str, Any]]
    notes: Sequence[str] = ()
    is_partial: bool = False
    csv_layout: CsvLayout | None = None
    written_names: Sequence[str] = ()
    share: float | None = None
    text_bytes: int = 0

    @property
    def names(self) -> list[str]:
        """The columns of the header or schema, and of the rows, in their order."""
        return list(dict.fromkeys(itertools.chain(getattr(self.layout, "names", self.layout or ()), *self.rows)))

    def rename(self, aliases: Mapping[str, str]) -> FileRows:
        """Apply ``column.aliases`` to the layout and the rows."""
        renames = match_aliases(set(map(clean_name, self.names)), aliases)
        if not renames:
            return self
        names = {name: renames.get(clean_name(name), name) for name in self.names}
        layout = self.layout
        if self.form == "csv":
            layout = tuple(names[name] for name in layout)
        elif self.form == "parquet":
            for index, column in enumerate(self.layout):
                layout = layout.set(index, column.with_name(names[column.name]))
        rows = [{names[name]: value for name, value in row.items()} for row in self.rows]
        return self._replace(layout=layout, rows=rows)


@dataclass
class _Limit:
    """The rows and bytes that may still be read, and whether a record was left out."""

    rows: int
    size: int
    is_exceeded: bool = False

    def admit(self, size: int) -> bool:
        """Count a record, or return False if it is beyond the limit."""
        self.is_exceeded = self.rows <= 0 or self.size <= 0
        self.rows -= 1
        self.size -= size
        return not self.is_exceeded


def open_unpacked(file: File) -> Any:
    """Open a file as a byte stream, decompressing it according to its extension."""
    return decompress(open_file(file.path), file.name)


def read_rows(
    file: File, options: FileOptions, keys: Sequence[str], limit: int | None, *, max_bytes: int = sys.maxsize
) -> FileRows:
    """Read up to ``limit`` rows and about ``max_bytes`` of a file. The key columns help to find a CSV header."""
    bounds = _Limit(sys.maxsize if limit is None else limit, max_bytes)
    form = detect_format([file.path], options.form)
    require_options_apply(form, options)
    try:
        with open_unpacked(file) as data:
            if form == "parquet":
                found = _read_parquet(data, bounds)
            elif form == "csv":
                found = _read_csv(file.path, SampledStream(data), build_csv_settings(options, keys, keys), bounds)
            else:
                rows = list(itertools.islice(_parse_json(SampledStream(data), options.record_path, bounds), limit))
                found = FileRows(form, None, rows, is_partial=bounds.is_exceeded or len(rows) == limit)
    except HeaderError as error:
        raise InvalidRequest(
            f"{file.path}, line {error.args[0]}: {error.args[1]}.", effect=NOTHING_WRITTEN, file=file.path
        ) from error
    except lines.RecordError as error:
        raise InvalidRequest(f"{file.path}, {error}.", effect=NOTHING_WRITTEN, file=file.path) from error
    except (OSError, ValueError, RecursionError) as error:
        raise InvalidRequest(
            f"{file.path} {describe_read_error(error)}.", effect=NOTHING_WRITTEN, file=file.path
        ) from error
    folders = parse_folders(file.name.split("/")[:-1])
    found = found._replace(written_names=sorted(set().union(*found.rows)), text_bytes=max_bytes - bounds.size)
    names = {name: clean_name(name) for name in (*folders, *found.written_names)}
    if not folders and all(name == cleaned for name, cleaned in names.items()):
        return found
    return found._replace(rows=[{names[name]: item for name, item in (folders | row).items()} for row in found.rows])


def _read_csv(path: str, stream: SampledStream, settings: CsvSettings, limit: _Limit) -> FileRows:
    if stream.error:
        raise stream.error
    layout = detect_csv_layout(stream.sample, stream.complete, path, settings)
    if layout is None:
        return FileRows("csv", (), [])
    rows = []
    notes = list(layout.notes)
    records = itertools.takewhile(
        lambda record: limit.admit(len(record[2])), csv.parse_records(stream, layout, settings)
    )
    for batch in csv.build_batches(path, records, layout, settings):
        for _, line, problem, _, _, _, *fields, note in zip(*batch.to_pydict().values(), strict=True):
            if problem:
                raise lines.RecordError(f"line {line}: {problem}")
            rows.append(dict(zip(layout.names, fields, strict=True)))
            notes += note.split("\n") if note else []
    return FileRows("csv", tuple(layout.names), rows, notes, is_partial=limit.is_exceeded, csv_layout=layout)


def _parse_json(stream: SampledStream, record_path: str | None, limit: _Limit) -> Iterator[dict[str, Any]]:
    for number, record in enumerate(lines.read_records(stream, MAX_RECORD_BYTES, record_path), start=1):
        try:
            # NaN and Infinity are not JSON, and int() rejects them.
            row = json.loads(record, parse_float=parse_fraction, parse_constant=int) if record.strip() else {}
        except ValueError:
            row = None
        if not isinstance(row, dict):
            text = record[:60].decode(errors="replace")
            raise lines.RecordError(f"line {number}: {text} is not a line of JSON with one object, in UTF-8")
        if row and all(isinstance(item, dict) and "0" in item for item in row.values()):
            raise lines.RecordError(f"line {number}: {ORIENT_HINT}")
        if row:
            if not limit.admit(len(record)):
                return
            yield row


def _read_parquet(data: Any, limit: _Limit) -> FileRows:
    """Read the columns that are not nested. Times become text, because Python cannot represent them all."""
    from pyarrow import parquet, types

    file = parquet.ParquetFile(data)
    schema = arrow.convert_schema(file.schema_arrow).remove_metadata()
    columns = {}
    count = min(limit.rows, limit.size // (VALUE_BYTES * max(len(schema), 1)), file.metadata.num_rows)
    for batch in itertools.islice(file.iter_batches(count or 1), 1):
        for name, column in zip(batch.schema.names, batch.columns, strict=True):
            if not types.is_nested(column.type):
                columns[name] = (column.cast("string") if types.is_temporal(column.type) else column).to_pylist()
    rows = [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]
    total = file.metadata.num_rows
    return FileRows("parquet", schema, rows, is_partial=count < total, share=count / max(total, 1))
