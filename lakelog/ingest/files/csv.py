"""Read CSV with Python's csv module: RFC 4180 records, in the layout that `detection` finds for each file.

Quoted fields may contain delimiters, line breaks and doubled quotes. An empty field is NULL, and a quoted empty field
is an empty string. An unclosed quote, or text after a closing quote, is an error. For other text, see `dialects`.
"""

from __future__ import annotations

import csv
import functools
import io
import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from lakelog.ingest.files import dialects
from lakelog.ingest.files.detection import (
    DELIMITERS,
    FOOTER,
    CsvLayout,
    CsvSettings,
    HeaderError,
    choose_codec,
    describe_wrong_encoding,
    detect_csv_layout,
    has_undecodable_bytes,
)
from lakelog.ingest.files.dialects import BACKSLASH, DOUBLE, ESCAPED_NULL, NONE, NULL_TEXTS
from lakelog.ingest.files.tasks import (
    MAX_BATCH_CHARACTERS,
    MAX_BATCH_RECORDS,
    SampledStream,
    describe_long_record,
    describe_read_error,
)
from lakelog.ingest.limits import MAX_COLUMNS, MAX_RECORD_BYTES
from lakelog.ingest.options import CsvOptions, format_option
from lakelog.model.hints import spell_option
from lakelog.model.records import FLAT_FIELDS, RECORD_FIELDS
from lakelog.model.text import choose_hint

if TYPE_CHECKING:
    import pyarrow

QUOTED = re.compile('"[^"]*(?:""[^"]*)*"')
PADDED_QUOTED = re.compile(f" *{QUOTED.pattern}")
# The start of the problem of a row that may belong to another table. Such a row keeps its first fields.
OTHER_WIDTH = "has the number of fields of another table"
# What AWS DMS writes for NULL, depending on its CsvNullValue setting.
DMS_NULLS = ("", "NULL")
NOT_CLOSED = "a quoted field is not closed"
NEARBY = ", here or shortly after"
# The doubt about a field that looks escaped. Any other doubt is the NULL text that the field has.
ESCAPES = "escapes"


class UnclosedQuote(str):
    """The problem of input that ends inside a quoted field, as a piece of a valid file can."""


def build_settings(
    options: CsvOptions, known_names: Collection[str] = (), limit: int = MAX_RECORD_BYTES
) -> CsvSettings:
    """Validate options and convert them to plain values, because executors may not have lakelog installed."""
    options.check()
    return CsvSettings(
        delimiter=options.delimiter,
        encoding=options.encoding,
        skip_lines=options.skip_lines,
        null=options.null,
        known_names=(*known_names, *RECORD_FIELDS, *FLAT_FIELDS),
        max_columns=MAX_COLUMNS,
        max_record_bytes=limit,
        columns=options.columns,
        quote=options.quote,
        escapes=options.escapes,
        hints={
            "encoding": choose_hint("encoding='cp1252'", "--encoding cp1252"),
            "columns": choose_hint("columns", "--columns"),
            "skip_lines": choose_hint("skip_lines", "--skip-lines"),
            **{delimiter: format_option("delimiter", delimiter) for delimiter in DELIMITERS},
            **{f"quote={value}": spell_option("quote", value) for value in (DOUBLE, NONE)},
            "escapes=backslash": spell_option("escapes", BACKSLASH),
        },
    )


# ---- runs on executors ----


def read_batches(
    src: str, data: Any, *, names: list[str], of: str, settings: CsvSettings
) -> Iterator[pyarrow.RecordBatch]:
    """Yield a file's records as Arrow batches. An unreadable record has a problem instead of fields.

    Reading stops after a problem that makes later record boundaries or columns uncertain; ``rest`` marks that row.
    ``doubt`` is the result of `find_doubt`.
    """
    stream = SampledStream(data)
    nulls = [None] * len(names)
    try:
        layout = detect_csv_layout(stream.sample, stream.complete, src, settings)
        if layout is None:
            return
        require_same_names(layout, names, of)
    except HeaderError as error:
        reason = describe_read_error(stream.error) if stream.error else error.args[1]
        yield build_batch([(src, error.args[0], reason, True, "", None, *nulls)], "utf-8", settings)
        return
    yield from build_batches(src, parse_records(stream, layout, settings), layout, settings)


def build_batches(
    src: str,
    records: Iterable[tuple[int, list[str], str, str | None]],
    layout: CsvLayout,
    settings: CsvSettings,
    *,
    is_start: bool = True,
    notes: Sequence[str] | None = None,
) -> Iterator[pyarrow.RecordBatch]:
    """Check the results of `parse_records` against the header, and yield them as Arrow batches.

    For a part of a file, ``is_start`` says whether it is the first, and ``notes`` are those of the entire file.
    """
    nulls = [None] * len(layout.names)
    rows: list[tuple[Any, ...]] = []
    size = 0
    blank_rows = 0
    width = len(layout.header)
    markers = frozenset(list_null_markers(settings))
    expected = "the header" if layout.has_header else "there are columns"
    unnamed = [index for index in range(layout.has_index, width) if not layout.header[index]]
    has_unnamed = width > len(nulls)
    signs = list_signs(layout, settings)
    for line, fields, raw, problem in records:
        if problem is not None:
            rows.append((src, line, problem, True, "", None, *nulls))
            break
        if (len(fields) != width or not any(fields)) and is_blank(raw, layout):
            blank_rows += 1
            continue
        values = fields if markers.isdisjoint(fields) else replace_nulls(fields, raw, layout, markers)
        if layout.escapes == BACKSLASH and "\\" in raw:
            values = [value and dialects.unescape(value) for value in values]
        is_other_table = layout.has_other_tables and len(fields) != width
        is_merged = layout.quote is None and '"' in raw and dialects.has_several_rows(raw, layout.delimiter, width)
        if is_merged:
            problem = _describe_merged_rows(settings)
        elif is_other_table:
            problem = f"{OTHER_WIDTH}: {len(fields)} instead of {width}"
            values = [*values, *nulls][:width]
        elif len(fields) != width:
            problem = f"does not have as many fields as {expected}: {len(fields)} instead of {width}"
            problem += _advise_dialect(raw, layout, settings)
        elif has_unnamed:
            values = list(itertools.compress(values, layout.header))
            for index in unnamed:
                if fields[index].strip():
                    problem = f"column {index + 1} has no name, but has the value {fields[index][:60]!r}"
        if problem and not is_merged and is_start and not rows and len(fields) >= width and layout.has_header:
            problem += f". If line {layout.skip_lines + 1} is not the header, specify {settings.hints['skip_lines']}"
        if size >= MAX_BATCH_CHARACTERS or len(rows) >= MAX_BATCH_RECORDS:
            yield build_batch(rows, layout.encoding, settings)
            rows = []
            size = 0
        doubt = None
        if problem and not is_other_table:
            values = nulls
        elif not problem and any(map(raw.__contains__, signs)):
            doubt = find_doubt(values, raw, layout, settings)
        rows.append((src, line, problem, is_merged, raw, doubt, *values))
        size += len(raw)
    if rows:
        yield build_batch(
            rows, layout.encoding, settings, list_notes(src, layout, blank_rows) if notes is None else notes
        )


def list_null_markers(settings: CsvSettings) -> Sequence[str]:
    """List the unquoted texts that mean NULL."""
    if settings.null is None and settings.dms:
        return DMS_NULLS
    if settings.escapes == BACKSLASH:
        return [ESCAPED_NULL] if settings.null is None else [ESCAPED_NULL, settings.null]
    return [settings.null or ""]


def list_null_doubts(settings: CsvSettings) -> Sequence[str]:
    """List the texts that probably mean NULL, although the source does not say so."""
    return NULL_TEXTS if settings.null is None else ()


def list_signs(layout: CsvLayout, settings: CsvSettings) -> list[str]:
    """List the texts without which a record has no doubt."""
    if not settings.text_fields:
        return []
    signs = list(list_null_doubts(settings))
    if layout.escapes is None:
        signs.append("\\")
    return signs


def find_doubt(values: Sequence[str | None], raw: str, layout: CsvLayout, settings: CsvSettings) -> str | None:
    """Find an unquoted text that an option would read otherwise. Return its position, a space, and the doubt."""
    null_texts = list_null_doubts(settings)
    for index in settings.text_fields:
        value = values[index]
        if not value:
            continue
        if value in null_texts:
            # Snowflake escapes the backslash of its \N.
            doubt = value.replace("\\", "\\\\") if layout.escapes == BACKSLASH else value
        elif layout.escapes is None and "\\" in value and dialects.looks_escaped(value, layout.delimiter):
            doubt = ESCAPES
        else:
            continue
        quoted = '"' + value.replace('"', '""') + '"'
        if quoted not in raw:
            return f"{index} {doubt}"
    return None


def _describe_merged_rows(settings: CsvSettings) -> str:
    return (
        "a quote opens a field that runs over several lines, but each of them has the fields of a whole row. If they"
        f" are rows and quotes are text, specify {settings.hints['quote=none']}. If they are one record, specify"
        f" {settings.hints['quote=double']}"
    )


def _advise_dialect(raw: str, layout: CsvLayout, settings: CsvSettings) -> str:
    """Name the option under which a record that cannot be read may be a valid row."""
    is_escaping = any(escaped in f'{layout.delimiter}"\r\n' for escaped in dialects.ESCAPE.findall(raw))
    if layout.escapes is None and is_escaping:
        return f". If a backslash escapes the character after it, specify {settings.hints['escapes=backslash']}"
    first_line = re.split(r"[\r\n]", raw, maxsplit=1)[0]
    if layout.quote is None and '"' in first_line and first_line.count(layout.delimiter) == len(layout.header) - 1:
        return f". If the file quotes no fields, and its quotes are text, specify {settings.hints['quote=none']}"
    return ""


def is_blank(raw: str, layout: CsvLayout) -> bool:
    """Return whether a record has only delimiters and white space."""
    return not raw.strip(f" \t\r\n{layout.delimiter}")


def list_notes(src: str, layout: CsvLayout, blank_rows: int) -> list[str]:
    """List what was detected or skipped in a file."""
    name = unquote(src.rsplit("/", 1)[-1])
    skipped = f"Skipped {blank_rows:,} {'row' if blank_rows == 1 else 'rows'} without values in {name}."
    return [*layout.notes, *([skipped] if blank_rows else [])]


def require_same_names(layout: CsvLayout, names: list[str], of: str) -> None:
    """Raise `HeaderError` unless a file has the columns of the file ``of``, apart from case and surrounding spaces."""
    actual, expected = ([name.strip().lower() for name in header] for header in (layout.names, names))
    if layout.names != names and (actual != expected or len(set(actual)) < len(actual)):
        raise HeaderError(
            layout.skip_lines + 1,
            f"has the columns {', '.join(layout.names)[:200]}, but {of} has {', '.join(names)[:200]}:"
            " append it separately",
        )


def list_repeated_headers(layout: CsvLayout) -> list[list[str]]:
    """List the records that are the header again, as in files that were joined, also with a byte order mark.

    In a file of one column, a value may well equal the column's name.
    """
    if not layout.has_header or len(layout.header) < 2:
        return []
    first, *others = layout.header
    return [[first, *others], [f"\ufeff{first}", *others], [f'\ufeff"{first}"', *others]]


def parse_records(
    stream: Any, layout: CsvLayout, settings: CsvSettings, first_line: int = 1
) -> Iterator[tuple[int, list[str], str, str | None]]:
    """Yield (first line number, fields, text, problem) for each record below the header, up to the first problem.

    A byte stream that does not start at the file's first line must start at a record below the header.
    """
    csv.field_size_limit(2**31 - 1)
    codec, errors = choose_codec(layout.encoding)
    repeated_headers = list_repeated_headers(layout)
    if first_line > 1:
        codec = codec.removesuffix("-sig")
        layout = layout._replace(skip_lines=0, has_header=False, has_ruler=False)
    text = io.TextIOWrapper(io.BufferedReader(stream), codec, errors, newline=layout.newline)
    limit = settings.max_record_bytes
    raw: list[str] = []

    def track_lines() -> Iterator[str]:
        size = 0
        lines = itertools.islice(iter(functools.partial(text.readline, limit + 1), ""), layout.skip_lines, None)
        for line in dialects.double_quotes(lines) if layout.has_backslashes else lines:
            size = size + len(line) if raw else len(line)
            if size > limit:
                raise OverflowError
            raw.append(line)
            yield line

    reader = dialects.build_reader(
        track_lines(), layout.delimiter, padded=layout.padded, quote=layout.quote, escapes=layout.escapes
    )
    line = layout.skip_lines + first_line
    header_line = layout.skip_lines + layout.has_header + layout.has_ruler
    count = 0
    may_have_footer = len(layout.header) > 1 or layout.has_ruler
    try:
        for fields in reader:
            if fields and line > header_line and fields not in repeated_headers:
                record = "".join(raw)
                footer = FOOTER.fullmatch(record) if len(fields) == 1 and may_have_footer else None
                if footer is None:
                    count += 1
                    yield line, [field.strip(" ") for field in fields] if layout.is_aligned else fields, record, None
                elif first_line == 1 and int(footer[1]) > count:
                    yield line, [], "", f"says {footer[0].strip()}, but the file has only {count:,}"
                    return
            line += len(raw)
            raw.clear()
        return
    except csv.Error as error:
        reason = str(error).partition(" - ")[0]
        advice = _advise_dialect("".join(raw), layout, settings)
        if layout.escapes != BACKSLASH and any('\\"' in part for part in raw):
            advice += """. If Spark wrote the file, write it again with option("escape", '"')"""
        problem = f"is not CSV: {reason}; quotes within a field must be doubled, and line breaks quoted{advice}"
        if "unexpected end" in reason:
            problem = UnclosedQuote(NOT_CLOSED + advice)
    except OverflowError:
        problem = describe_long_record(limit)
    except UnicodeDecodeError:
        problem = describe_wrong_encoding(layout.encoding, settings, NEARBY)
    except (OSError, EOFError, ValueError) as error:
        problem = describe_read_error(error, NEARBY)
    yield line, [], "", problem


def replace_nulls(fields: list[str], raw: str, layout: CsvLayout, markers: Collection[str]) -> Sequence[str | None]:
    """Replace unquoted fields that equal a NULL marker with None."""
    if '"' not in raw or layout.quote == NONE:
        return [None if field in markers else field for field in fields]
    if layout.escapes == BACKSLASH:
        # An escaped quote or delimiter does not end a field.
        raw = dialects.ESCAPE.sub("_", raw)
    values: list[str | None] = []
    pattern = PADDED_QUOTED if layout.padded else QUOTED
    position = 0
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
        fields = [f"c{index}" for index in range(len(columns) - 6)]
        names = ["src", "line", "problem", "rest", "raw", "doubt", *fields, "notes"]
        columns.append((None,) * (len(rows) - 1) + ("\n".join(notes) or None,))
        arrays = [pyarrow.array(column, types.get(index, pyarrow.string())) for index, column in enumerate(columns)]
        return pyarrow.RecordBatch.from_arrays(arrays, names)

    try:
        return build()
    except UnicodeEncodeError:
        for index, (src, line, problem, rest, raw, _, *fields) in enumerate(rows):
            if any(has_undecodable_bytes(text) for text in (problem, *fields) if text):
                reason = describe_wrong_encoding(encoding, settings)
                rows[index] = (src, line, reason, rest, raw, None, *[None] * len(fields))
        return build()


def format_raw(raw: str, encoding: str) -> str | None:
    """Return a record's raw text without its final line break, or ``{"hex": "…"}`` if it has undecodable bytes."""
    lines = raw.removesuffix("\n").removesuffix("\r")
    if not has_undecodable_bytes(lines):
        return lines or None
    codec, errors = choose_codec(encoding)
    return f'{{"hex": "{lines.encode(codec.removesuffix("-sig"), errors).hex()}"}}'
