"""Read CSV with Python's csv module: RFC 4180 records, in the layout that `detection` finds for each file.

Quoted fields may contain delimiters, line breaks and doubled quotes. An empty field is NULL, and a quoted empty field
is an empty string. An unclosed quote, or text after a closing quote, is an error.
"""

from __future__ import annotations

import csv
import functools
import io
import itertools
import re
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from lakelog.errors import InvalidRequest
from lakelog.ingest.files.detection import (
    DELIMITERS,
    CsvLayout,
    CsvSettings,
    HeaderError,
    choose_codec,
    describe_wrong_encoding,
    detect_csv_layout,
    double_quotes,
    has_undecodable_bytes,
)
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.files.tasks import (
    MAX_BATCH_CHARACTERS,
    MAX_BATCH_RECORDS,
    SampledStream,
    describe_long_record,
    describe_read_error,
    escape_glob,
    list_input_files,
    map_files,
    open_stream,
    resolve_local_files,
)
from lakelog.ingest.limits import MAX_COLUMNS, MAX_RECORD_BYTES
from lakelog.ingest.options import CsvOptions, Default, format_option
from lakelog.model.records import FLAT_FIELDS, RECORD_FIELDS
from lakelog.model.text import choose_hint

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame, SparkSession

QUOTED = re.compile('"[^"]*(?:""[^"]*)*"')
PADDED_QUOTED = re.compile(f" *{QUOTED.pattern}")
# The start of the problem of a row that may belong to another table. Such a row keeps its first fields.
OTHER_WIDTH = "has the number of fields of another table"
# What AWS DMS writes for NULL, depending on its CsvNullValue setting.
DMS_NULLS = ("", "NULL")
NEARBY = ", here or shortly after"


def build_settings(
    options: CsvOptions, known_names: Collection[str] = (), limit: int = MAX_RECORD_BYTES
) -> CsvSettings:
    """Validate options and convert them to plain values, because executors may not have lakelog installed."""
    options.check()
    return CsvSettings(
        delimiter=None if isinstance(options.delimiter, Default) else options.delimiter,
        encoding=None if isinstance(options.encoding, Default) else options.encoding,
        skip_lines=options.skip_lines,
        null=options.null,
        known_names=(*known_names, *RECORD_FIELDS, *FLAT_FIELDS),
        max_columns=MAX_COLUMNS,
        max_record_bytes=limit,
        columns=options.columns,
        hints={
            "encoding": choose_hint("encoding='cp1252'", "--encoding cp1252"),
            "columns": choose_hint("columns", "--columns"),
            "skip_lines": choose_hint("skip_lines", "--skip-lines"),
            **{delimiter: format_option("delimiter", delimiter) for delimiter in DELIMITERS},
        },
    )


def read_csv(spark: SparkSession, paths: Sequence[str], settings: CsvSettings) -> tuple[DataFrame, CsvLayout]:
    """Read CSV files as strings. Return the DataFrame and the layout of one file, whose columns all must have.

    The columns are ``src``, ``line`` (where the record starts), ``problem`` (why it is unreadable), ``rest`` (whether
    the rest of the file was skipped too), ``raw`` (the text of an unreadable record), ``c0``, ``c1``, and so on, and
    ``notes`` (in a file's last row, what was detected or skipped).

    Raises:
        InvalidRequest: The encoding or the header is invalid.

    Cost: for remote files, one Spark job that fetches a file. The rows are read lazily, with one task per file.
    """
    for path, sample, complete, failure in _read_samples(spark, paths):
        try:
            layout = detect_csv_layout(sample, complete, path, settings)
        except HeaderError as error:
            line, reason = error.args
            raise InvalidRequest(f"{path}, line {line}: {failure or reason}.") from error
        if layout is not None:
            columns = ", ".join(f"c{index} STRING" for index in range(len(layout.names)))
            schema = f"src STRING, line BIGINT, problem STRING, rest BOOLEAN, raw STRING, {columns}, notes STRING"
            read = functools.partial(read_batches, names=layout.names, of=path, settings=settings)
            return map_files(spark, paths, read, schema), layout
    raise InvalidRequest(f"{paths[0]}: a CSV file must start with a line of column names.")


def _read_samples(spark: SparkSession, paths: Sequence[str]) -> Iterator[tuple[str, bytes, bool, str]]:
    """Yield each file's path and the result of `read_sample`, lazily."""
    for uri in list_input_files(spark.read.text(list(paths))):
        path = format_file_path(uri)
        if local := resolve_local_files(spark, [uri]):
            try:
                with open_stream(f"file:{local[0]}", None) as data:
                    rows = next(read_sample(uri, data)).to_pylist()
            except OSError as error:
                raise InvalidRequest(f"{path} {describe_read_error(error)}. Nothing was written.") from error
        else:
            schema = "sample BINARY, complete BOOLEAN, failure STRING"
            rows = map_files(spark, [escape_glob(unquote(uri))], read_sample, schema).collect()
        for row in rows:
            yield path, bytes(row["sample"]), row["complete"], row["failure"]


# ---- runs on executors ----


def read_sample(src: str, data: Any) -> Iterator[pyarrow.RecordBatch]:
    """Yield one row: the start of a file, whether that is all of it, and why reading failed, if it did."""
    import pyarrow

    stream = SampledStream(data)
    failure = describe_read_error(stream.error) if stream.error else ""
    yield pyarrow.RecordBatch.from_pylist([{"sample": stream.sample, "complete": stream.complete, "failure": failure}])


def read_batches(
    src: str, data: Any, *, names: list[str], of: str, settings: CsvSettings
) -> Iterator[pyarrow.RecordBatch]:
    """Yield a file's records as Arrow batches. An unreadable record has a problem instead of fields.

    Reading stops after a problem that makes later record boundaries or columns uncertain; ``rest`` marks that row.
    """
    stream, nulls = SampledStream(data), [None] * len(names)
    try:
        layout = detect_csv_layout(stream.sample, stream.complete, src, settings)
        if layout is None:
            return
        require_same_names(layout, names, of)
    except HeaderError as error:
        reason = describe_read_error(stream.error) if stream.error else error.args[1]
        yield build_batch([(src, error.args[0], reason, True, "", *nulls)], "utf-8", settings)
        return
    rows: list[tuple[Any, ...]] = []
    size, blank_rows, width = 0, 0, len(layout.header)
    markers = frozenset(DMS_NULLS if settings.dms and settings.null is None else [settings.null or ""])
    expected = "the header" if layout.has_header else "there are columns"
    unnamed = [index for index in range(layout.has_index, width) if not layout.header[index]]
    has_unnamed = width > len(names)
    for line, fields, raw, problem in parse_records(stream, layout, settings):
        if problem is not None:
            rows.append((src, line, problem, True, "", *nulls))
            break
        if (len(fields) != width or not any(fields)) and not raw.strip(f" \t\r\n{layout.delimiter}"):
            blank_rows += 1
            continue
        values = fields if markers.isdisjoint(fields) else replace_nulls(fields, raw, layout, markers)
        is_other_table = layout.has_other_tables and len(fields) != width
        if is_other_table:
            problem, values = f"{OTHER_WIDTH}: {len(fields)} instead of {width}", [*values, *nulls][:width]
        elif len(fields) != width:
            problem = f"does not have as many fields as {expected}: {len(fields)} instead of {width}"
        elif has_unnamed:
            values = list(itertools.compress(values, layout.header))
            for index in unnamed:
                if fields[index].strip():
                    problem = f"column {index + 1} has no name, but has the value {fields[index][:60]!r}"
        if problem is not None and not rows and len(fields) >= width and layout.has_header:
            problem += f". If line {layout.skip_lines + 1} is not the header, specify {settings.hints['skip_lines']}"
        if size >= MAX_BATCH_CHARACTERS or len(rows) >= MAX_BATCH_RECORDS:
            yield build_batch(rows, layout.encoding, settings)
            rows, size = [], 0
        rows.append((src, line, problem, False, raw, *(nulls if problem and not is_other_table else values)))
        size += len(raw)
    if rows:
        name = unquote(src.rsplit("/", 1)[-1])
        skipped = f"Skipped {blank_rows:,} {'row' if blank_rows == 1 else 'rows'} without values in {name}."
        yield build_batch(rows, layout.encoding, settings, [*layout.notes, *([skipped] if blank_rows else [])])


def require_same_names(layout: CsvLayout, names: list[str], of: str) -> None:
    """Raise `HeaderError` unless a file has the columns of the file ``of``, apart from case and surrounding spaces."""
    actual, expected = ([name.strip().lower() for name in header] for header in (layout.names, names))
    if layout.names != names and (actual != expected or len(set(actual)) < len(actual)):
        raise HeaderError(
            layout.skip_lines + 1,
            f"has the columns {', '.join(layout.names)[:200]}, but {of} has {', '.join(names)[:200]}:"
            " append it separately",
        )


def parse_records(
    stream: SampledStream, layout: CsvLayout, settings: CsvSettings
) -> Iterator[tuple[int, list[str], str, str | None]]:
    """Yield (first line number, fields, text, problem) for each record below the header, up to the first problem."""
    text = io.TextIOWrapper(io.BufferedReader(stream), *choose_codec(layout.encoding), newline=layout.newline)
    limit = settings.max_record_bytes
    raw: list[str] = []

    def track_lines() -> Iterator[str]:
        size = 0
        lines = itertools.islice(iter(functools.partial(text.readline, limit + 1), ""), layout.skip_lines, None)
        for line in double_quotes(lines) if layout.has_backslashes else lines:
            size = size + len(line) if raw else len(line)
            if size > limit:
                raise OverflowError
            raw.append(line)
            yield line

    reader = csv.reader(track_lines(), delimiter=layout.delimiter, skipinitialspace=layout.padded, strict=True)
    line, header_line = layout.skip_lines + 1, layout.skip_lines + layout.has_header
    try:
        for fields in reader:
            if fields and line > header_line:
                yield line, fields, "".join(raw), None
            line += len(raw)
            raw.clear()
        return
    except csv.Error as error:
        reason = str(error).partition(" - ")[0]
        problem = f"is not CSV: {reason}; quotes within a field must be doubled, and line breaks quoted"
        problem = "a quoted field is not closed" if "unexpected end" in reason else problem
        if any('\\"' in part for part in raw):
            problem += """. If Spark wrote the file, write it again with option("escape", '"')"""
    except OverflowError:
        problem = describe_long_record(limit)
    except UnicodeDecodeError:
        problem = describe_wrong_encoding(layout.encoding, settings, NEARBY)
    except (OSError, EOFError, ValueError) as error:
        problem = describe_read_error(error, NEARBY)
    yield line, [], "", problem


def replace_nulls(fields: list[str], raw: str, layout: CsvLayout, markers: Collection[str]) -> Sequence[str | None]:
    """Replace unquoted fields that equal a NULL marker with None."""
    if '"' not in raw:
        return [None if field in markers else field for field in fields]
    values: list[str | None] = []
    pattern, position = PADDED_QUOTED if layout.padded else QUOTED, 0
    for field in fields:
        quoted = pattern.match(raw, position)
        values.append(None if field in markers and not quoted else field)
        position = raw.find(layout.delimiter, quoted.end() if quoted else position) + 1
    return values


def build_batch(
    rows: list[tuple[Any, ...]], encoding: str, settings: CsvSettings, notes: Sequence[str] = ()
) -> pyarrow.RecordBatch:
    """Convert rows to an Arrow batch. A row with undecodable bytes gets an encoding problem instead of its fields."""
    import pyarrow

    types = {1: pyarrow.int64(), 3: pyarrow.bool_()}

    def build() -> pyarrow.RecordBatch:
        columns = list(zip(*rows))  # noqa: B905
        # Keep the raw text only for unreadable records.
        columns[4] = tuple(
            None if problem is None else format_raw(raw, encoding)
            for problem, raw in zip(columns[2], columns[4])  # noqa: B905
        )
        names = ["src", "line", "problem", "rest", "raw", *[f"c{index}" for index in range(len(columns) - 5)], "notes"]
        columns.append((None,) * (len(rows) - 1) + ("\n".join(notes) or None,))
        arrays = [pyarrow.array(column, types.get(index, pyarrow.string())) for index, column in enumerate(columns)]
        return pyarrow.RecordBatch.from_arrays(arrays, names)

    try:
        return build()
    except UnicodeEncodeError:
        for index, (src, line, problem, rest, raw, *fields) in enumerate(rows):
            if any(has_undecodable_bytes(text) for text in (problem, *fields) if text):
                rows[index] = (src, line, describe_wrong_encoding(encoding, settings), rest, raw, *[None] * len(fields))
        return build()


def format_raw(raw: str, encoding: str) -> str | None:
    """Return a record's raw text without its final line break, or ``{"hex": "…"}`` if it has undecodable bytes."""
    lines = raw.removesuffix("\n").removesuffix("\r")
    if not has_undecodable_bytes(lines):
        return lines or None
    codec, errors = choose_codec(encoding)
    return f'{{"hex": "{lines.encode(codec.removesuffix("-sig"), errors).hex()}"}}'
