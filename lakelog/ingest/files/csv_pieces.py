"""Read a CSV file in pieces of whole lines, which tasks parse independently.

A piece may start within a quoted field, and only the text before it can tell. So a first pass surveys each piece under
both assumptions. The driver then follows the actual state from piece to piece, which also numbers the lines, and gives
each record that spans pieces to the one in which it starts.
"""

from __future__ import annotations

import codecs
import io
import itertools
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.ingest.files.csv import (
    UnclosedQuote,
    build_batches,
    is_blank,
    list_notes,
    list_null_doubts,
    list_null_markers,
    list_repeated_headers,
    parse_records,
    require_same_names,
)
from lakelog.ingest.files.detection import CsvLayout, CsvSettings, HeaderError, choose_codec, detect_csv_layout
from lakelog.ingest.files.dialects import BACKSLASH, NONE
from lakelog.ingest.files.tasks import SAMPLE_BYTES, join_lines

if TYPE_CHECKING:
    import pyarrow

# A piece ends soon after this many bytes. The first one has to hold the sample from which the layout is detected.
PIECE_BYTES = 2 << 20
# Where a piece ends: between records, within a quoted field, or after an error that ends the reading of the file.
OUTSIDE = "outside"
INSIDE = "inside"
BROKEN = "broken"
# In these encodings, a byte of the ASCII range is always that character.
SPLITTABLE_CODECS = ("utf-8", "ascii", "iso8859", "cp125", "koi8", "mac-roman")
# A piece's file, the start of its split, and its position in the split.
PieceKey = tuple[str, int, int]


class Reading(NamedTuple):
    """The result of reading a piece under one assumption about its start.

    Attributes:
        end: `OUTSIDE`, `INSIDE` or `BROKEN`.
        blank_rows: The number of rows without values.
        continued_lines: The number of lines at the start that belong to an earlier record.
    """

    end: str
    blank_rows: int
    continued_lines: int


class Survey(NamedTuple):
    """What the driver learns about a piece. Only the first of a file has a layout, and only if it can be split."""

    lines: int
    size: int
    from_outside: Reading
    from_inside: Reading
    layout: CsvLayout | None

    @classmethod
    def parse(cls, text: str) -> Survey:
        """Read a survey from its JSON form."""
        lines, size, from_outside, from_inside, layout = json.loads(text)
        return cls(lines, size, Reading(*from_outside), Reading(*from_inside), layout and CsvLayout(*layout))


class Span(NamedTuple):
    """The records that start in one piece.

    Attributes:
        first_line: The line number of the first record.
        skipped_lines: The number of the piece's lines before that record.
        continued_in: The later pieces that hold the rest of the last record, with the number of its lines in each.
    """

    first_line: int
    skipped_lines: int
    continued_in: dict[PieceKey, int]


class FilePlan(NamedTuple):
    """How to read the pieces of a file. A piece without a span is not read."""

    layout: CsvLayout
    notes: list[str]
    spans: dict[PieceKey, Span]


def is_splittable(layout: CsvLayout) -> bool:
    """Return whether a file can be cut at its line feed bytes."""
    is_transparent = choose_codec(layout.encoding)[0].startswith(SPLITTABLE_CODECS)
    # A backslash can escape a line break, and the surveys follow only quotes.
    is_plain = layout.newline == "\n" and layout.escapes != BACKSLASH
    return is_transparent and is_plain and layout.delimiter.isascii()


def plan_file(surveys: Mapping[PieceKey, Survey], max_record_bytes: int) -> FilePlan | None:
    """Assign the records of a file to its pieces. Return None if it has to be read whole."""
    keys = sorted(surveys)
    layout = surveys[keys[0]].layout
    if layout is None:
        return None
    spans: dict[PieceKey, Span] = {}
    state = OUTSIDE
    line = 1
    blank_rows = 0
    record_bytes = 0
    for key in keys:
        survey = surveys[key]
        reading = survey.from_inside if state == INSIDE else survey.from_outside
        if reading.continued_lines:
            spans[next(reversed(spans))].continued_in[key] = reading.continued_lines
        if reading.continued_lines < survey.lines:
            spans[key] = Span(line + reading.continued_lines, reading.continued_lines, {})
        record_bytes = 0 if key in spans else record_bytes + survey.size
        state = reading.end
        line = line + survey.lines
        blank_rows = blank_rows + reading.blank_rows
        # The limit counts characters, of up to four bytes. The last span reports either problem.
        if state == BROKEN or record_bytes > 4 * max_record_bytes:
            break
    return FilePlan(layout, list_notes(keys[0][0], layout, blank_rows), spans)


# ---- runs on executors ----


def cut_pieces(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[tuple[PieceKey, bytes]]:
    """Join lines (``src``, ``block``, ``text``) into pieces."""
    runs = itertools.chain.from_iterable(map(_join_runs, batches))
    for (src, block), of_split in itertools.groupby(runs, key=lambda run: run[:2]):
        piece = bytearray()
        numbers = itertools.count()
        for *_, data in of_split:
            piece += data
            if len(piece) >= PIECE_BYTES:
                yield (src, block, next(numbers)), bytes(piece)
                piece.clear()
        if piece:
            yield (src, block, next(numbers)), bytes(piece)


def _join_runs(batch: pyarrow.RecordBatch) -> Iterator[tuple[str, int, bytes]]:
    """Join consecutive lines of one split, about half a piece at a time."""
    from pyarrow import compute

    if not batch.num_rows:
        return
    sources, blocks, lines = batch.columns
    differs = compute.or_(compute.not_equal(sources[1:], sources[:-1]), compute.not_equal(blocks[1:], blocks[:-1]))
    starts = {index + 1 for index in compute.indices_nonzero(differs).to_pylist()}
    step = max(1, len(lines) * PIECE_BYTES // (2 * lines.nbytes))
    for start, end in itertools.pairwise(sorted({*starts, *range(0, len(lines), step), len(lines)})):
        yield sources[start].as_py(), blocks[start].as_py(), join_lines(lines[start:end])


def survey_pieces(
    batches: Iterable[pyarrow.RecordBatch], *, layout: CsvLayout, settings: CsvSettings
) -> Iterator[pyarrow.RecordBatch]:
    """Turn lines into a row for each piece: its key, data and `Survey`. ``layout`` is that of the first file."""
    import pyarrow

    for (src, block, number), data in cut_pieces(batches):
        is_start = block == number == 0
        own_layout = _detect_same_dialect(src, data, layout, settings) if is_start else None
        from_outside = _read_from_outside(data, own_layout or layout, settings, is_start=is_start)
        from_inside = _read_from_inside(data, layout, settings)
        survey = Survey(data.count(b"\n"), len(data), from_outside, from_inside, own_layout)
        row = {"src": src, "block": block, "number": number, "data": data, "survey": json.dumps(survey)}
        yield pyarrow.RecordBatch.from_pylist([row])


def _detect_same_dialect(src: str, data: bytes, first: CsvLayout, settings: CsvSettings) -> CsvLayout | None:
    """Return a file's layout if the surveys, which assume that of the first file, are valid for it."""

    def get_dialect(layout: CsvLayout) -> CsvLayout:
        header = [""] * len(layout.header)
        return layout._replace(skip_lines=0, has_header=True, header=header, notes=[], quote=None, escapes=None)

    try:
        own = detect_csv_layout(data[:SAMPLE_BYTES], False, src, settings)
        if own is not None:
            require_same_names(own, first.names, src)
    except HeaderError:
        return None
    return own if own is not None and get_dialect(own) == get_dialect(first) else None


def _read_from_outside(data: bytes, layout: CsvLayout, settings: CsvSettings, *, is_start: bool) -> Reading:
    body = _drop_header(data, layout, settings) if is_start else data
    if body and is_regular(body, layout, settings):
        return Reading(OUTSIDE, 0, 0)
    return _summarize(parse_records(io.BytesIO(data), layout, settings, 1 if is_start else 2), layout, 0)


def _drop_header(data: bytes, layout: CsvLayout, settings: CsvSettings) -> bytes | None:
    """Return a file's first piece from line 2 on, or None unless line 1 is the entire header."""
    header, line_end, body = data.partition(b"\n")
    is_first_line = layout.has_header and not (layout.skip_lines or layout.has_ruler)
    is_complete = is_regular(header.removeprefix(codecs.BOM_UTF8) + line_end, layout, settings)
    return body if is_first_line and is_complete else None


def _read_from_inside(data: bytes, layout: CsvLayout, settings: CsvSettings) -> Reading:
    if b'"' not in data or layout.quote == NONE:
        return Reading(INSIDE, 0, data.count(b"\n"))
    records = parse_records(io.BytesIO(b'"' + data), layout, settings, 2)
    *_, raw, problem = next(records)
    if problem is not None:
        return Reading(INSIDE if isinstance(problem, UnclosedQuote) else BROKEN, 0, data.count(b"\n"))
    return _summarize(records, layout, raw.count("\n"))


def _summarize(records: Iterable[tuple[int, list[str], str, str | None]], layout: CsvLayout, continued: int) -> Reading:
    blank_rows = 0
    width = len(layout.header)
    for _, fields, raw, problem in records:
        if problem is not None:
            return Reading(INSIDE if isinstance(problem, UnclosedQuote) else BROKEN, blank_rows, continued)
        blank_rows += (len(fields) != width or not any(fields)) and is_blank(raw, layout)
    return Reading(OUTSIDE, blank_rows, continued)


def is_regular(data: bytes, layout: CsvLayout, settings: CsvSettings) -> bool:
    """Return whether lines are complete records, none of them blank, that Arrow splits as Python's csv module does."""
    is_unusual = layout.padded or layout.is_aligned or (layout.has_backslashes and b"\\" in data) or b"\0" in data
    if is_unusual or len(data) > settings.max_record_bytes:
        return False
    delimiter = rf"\x{ord(layout.delimiter):02x}"
    if _contains(data, rf"(?:^|\n)[ \t\r{delimiter}]*\n"):
        return False
    field = rf'(?:"(?:[^"]|"")*"|[^"\r\n{delimiter}][^\r\n{delimiter}]*)?'
    if layout.quote == NONE:
        field = rf"[^\r\n{delimiter}]*"
    if b'"' not in data and b"\r" not in data:
        return True
    return _contains(data, rf"^(?:{field}(?:{delimiter}{field})*\r?\n)*$")


def _contains(data: bytes, pattern: str) -> bool:
    import pyarrow
    from pyarrow import compute

    return bool(compute.match_substring_regex(pyarrow.array([data], pyarrow.binary()), pattern)[0].as_py())


def _may_have_doubts(columns: Sequence[pyarrow.Array], layout: CsvLayout, settings: CsvSettings) -> bool:
    """Return whether `build_batches` has to look at the records: for `csv.find_doubt`, or for merged rows."""
    import pyarrow
    from pyarrow import compute

    null_texts = pyarrow.array(list_null_doubts(settings), pyarrow.string())
    escape = r"\\[\\nrt]" if layout.delimiter == "\t" else r"\\\\"
    for index in settings.text_fields:
        if compute.any(compute.is_in(columns[index], null_texts)).as_py():
            return True
        if layout.escapes is None and compute.any(compute.match_substring_regex(columns[index], escape)).as_py():
            return True
    if layout.quote is not None:
        return False
    # Among rows that quotes have merged, one field has the delimiters of a whole row.
    for column in columns:
        spanning = column.filter(compute.match_substring_regex(column, r"[\r\n]"))
        if (compute.max(compute.count_substring(spanning, layout.delimiter)).as_py() or 0) >= len(layout.header) - 1:
            return True
    return False


def find_line(data: bytes, number: int) -> int:
    """Return the position after ``number`` lines."""
    return len(data) - len(data.split(b"\n", number)[-1]) if number else 0


def _list_pieces(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[tuple[PieceKey, bytes]]:
    for batch in batches:
        for index in range(batch.num_rows):
            src, block, number, data = (column[index].as_py() for column in batch.columns)
            yield (src, block, number), data


def read_continuations(
    batches: Iterable[pyarrow.RecordBatch], *, lines: Mapping[PieceKey, int]
) -> Iterator[pyarrow.RecordBatch]:
    """Yield the given number of lines from the start of each of some pieces."""
    import pyarrow

    for key, data in _list_pieces(batches):
        if key in lines:
            row = {"src": key[0], "block": key[1], "number": key[2], "data": data[: find_line(data, lines[key])]}
            yield pyarrow.RecordBatch.from_pylist([row])


def read_pieces(
    batches: Iterable[pyarrow.RecordBatch],
    *,
    plans: Mapping[str, FilePlan],
    continuations: Mapping[PieceKey, bytes],
    settings: CsvSettings,
) -> Iterator[pyarrow.RecordBatch]:
    """Yield the records of pieces as `csv.read_batches` does, with the start of their split as ``block``."""
    import pyarrow

    for key, piece in _list_pieces(batches):
        src, block, _ = key
        if src not in plans or key not in plans[src].spans:
            continue
        layout, notes, spans = plans[src]
        first_line, skipped_lines, continued_in = spans[key]
        data = b"".join([piece[find_line(piece, skipped_lines) :], *map(continuations.__getitem__, continued_in)])
        body = _drop_header(data, layout, settings) if first_line == 1 else data
        if not body or (columns := _split_regular(body, layout, settings)) is None:
            records = parse_records(io.BytesIO(data), layout, settings, first_line)
            results = build_batches(src, records, layout, settings, is_start=first_line == 1, notes=notes)
        else:
            results = iter([_build_regular_batch(src, columns, max(first_line, 2), body.count(b"\n"), notes)])
        for batch in results:
            yield batch.append_column("block", pyarrow.repeat(block, batch.num_rows))


def _split_regular(data: bytes, layout: CsvLayout, settings: CsvSettings) -> list[pyarrow.Array] | None:
    """Split records into columns with Arrow. Return None if any record needs Python's parser or has a problem."""
    import pyarrow
    from pyarrow import compute, csv

    # Arrow would drop a byte order mark.
    if not all(layout.header[layout.has_index :]) or data.startswith(codecs.BOM_UTF8):
        return None
    if not is_regular(data, layout, settings):
        return None
    names = [str(index) for index in range(len(layout.header))]
    codec = choose_codec(layout.encoding)[0]
    try:
        text = data if codec.startswith("utf-8") else data.decode(codec).encode()
        table = csv.read_csv(
            pyarrow.BufferReader(text),
            csv.ReadOptions(use_threads=False, block_size=len(text) + 1, column_names=names),
            csv.ParseOptions(
                delimiter=layout.delimiter, newlines_in_values=True, quote_char=layout.quote != NONE and '"'
            ),
            csv.ConvertOptions(
                column_types=dict.fromkeys(names, pyarrow.string()),
                null_values=list(list_null_markers(settings)),
                strings_can_be_null=True,
                quoted_strings_can_be_null=False,
            ),
        )
    except (pyarrow.ArrowException, ValueError):
        return None
    columns = [column.combine_chunks() for column in table.columns]
    # The fields that are left out must not hold any of the line breaks by which records are numbered.
    if layout.has_index and table.num_rows != data.count(b"\n"):
        return None
    if list_repeated_headers(layout) and compute.index(columns[-1], layout.header[-1]).as_py() >= 0:
        return None
    named = columns[layout.has_index :]
    return None if _may_have_doubts(named, layout, settings) else named


def _build_regular_batch(
    src: str, columns: Sequence[pyarrow.Array], first_line: int, lines: int, notes: Sequence[str]
) -> pyarrow.RecordBatch:
    """Build what `csv.build_batch` would from the columns of valid records, which take up ``lines`` lines."""
    import pyarrow
    from pyarrow import compute

    rows = len(columns[0])
    heights: Any = pyarrow.repeat(1, rows)
    if lines > rows:
        for column in columns:
            heights = compute.add(heights, compute.count_substring(column, "\n").fill_null(0))
    no_text = pyarrow.nulls(rows, pyarrow.string())
    return pyarrow.RecordBatch.from_pydict(
        {
            "src": pyarrow.repeat(src, rows),
            "line": compute.subtract(compute.cumulative_sum(heights, start=first_line), heights),
            "problem": no_text,
            "rest": pyarrow.repeat(False, rows),
            "raw": no_text,
            "doubt": no_text,
            **{f"c{index}": column for index, column in enumerate(columns)},
            "notes": pyarrow.concat_arrays([no_text[1:], pyarrow.array(["\n".join(notes) or None], pyarrow.string())]),
        }
    )
