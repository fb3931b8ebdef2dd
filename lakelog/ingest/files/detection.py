"""Detect the layout of a text file from its first bytes: encoding, line ends, delimiter and header.

This module is shipped to executors, so it imports only modules that are shipped with it.
"""

from __future__ import annotations

import codecs
import contextlib
import csv
import io
import itertools
import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from lakelog.ingest.files.dialects import DOUBLE, NONE, build_reader, double_quotes, may_have_escapes, needs_quotes

DELIMITERS = (",", ";", "\t", "|")
# What `json.detect_encoding` returns for text with a byte order mark.
MARKED_ENCODINGS = ("utf-8-sig", "utf-16", "utf-32")
# The number of non-blank lines that are tried as the header, and of rows that each is compared with.
HEADER_CANDIDATES = 50
COMPARED_ROWS = 20
SEP_LINE = re.compile(r'"?sep=([^"\r\n])"?[,;\t]*[\r\n]*', re.IGNORECASE)
NUMERIC = re.compile(r"[-+]?\d[\d\s.,:/-]*")
# A number or time that names no column, unlike a year or a day in the header of a pivot table.
MEASURE = re.compile(r"-?\d*\.\d+|[\d/.-]+[ T]\d\d?:\d\d.*")
# The line that sqlcmd, psql and SQL*Plus draw below the header.
RULER = re.compile(r"[ +,;|\t-]*--[ +,;|\t-]*[\r\n]*")
# The number of rows, as sqlcmd, psql, SQL*Plus and Db2 print it below a result.
FOOTER = re.compile(r"\s*\(?(\d+) (?:row|record)(?:s|\(s\))?(?: affected\)|\)| selected\.)\s*")

# AWS DMS starts a row with its operation. Under PreserveTransactions, one file has the rows of several tables.
DMS_OPERATION = "Op"
DMS_OPERATIONS = ("I", "U", "D")
DMS_TRANSACTIONS = re.compile(r"(^|/)CDC_TXN[^/]*$")


class CsvSettings(NamedTuple):
    """What is known about a CSV file before it is read. None means that the value is detected.

    Attributes:
        known_names: Columns that the header is likely to have.
        hints: Options as the caller would write them, for messages: ``encoding``, ``skip_lines``, ``columns``, each
            delimiter, and each value of ``quote`` and ``escapes``, as in ``quote=none``.
        columns: The columns of a file without a header.
        key_columns: If set, ``columns`` are only a guess, for files whose header would lack one of these.
        dms: AWS DMS wrote the files.
        quote: The source's option, as in `dialects`.
        escapes: The source's option, as in `dialects`.
        text_fields: The positions of the columns that are stored as text, where a NULL text or an escape would stay.
    """

    delimiter: str | None
    encoding: str | None
    skip_lines: int | None
    null: str | None
    known_names: tuple[str, ...]
    max_columns: int
    max_record_bytes: int
    hints: Mapping[str, str]
    columns: tuple[str, ...] | None = None
    key_columns: tuple[str, ...] = ()
    dms: bool = False
    quote: str | None = None
    escapes: str | None = None
    text_fields: tuple[int, ...] = ()


class CsvLayout(NamedTuple):
    """How a CSV file is written.

    Attributes:
        newline: The ``newline`` argument of `io.TextIOWrapper`.
        padded: Delimiters are followed by spaces that are not data.
        skip_lines: The number of lines above the header.
        header: The name of each field of a row. A field without a name is not loaded.
        has_index: The first field is an unnamed index. Other unnamed fields must be empty.
        notes: Sentences that report what was detected or skipped.
        has_header: The line after ``skip_lines`` is a header, not a row.
        has_other_tables: Rows of another width may belong to other tables, which a mapping skips.
        has_backslashes: Quoted fields escape quotes and backslashes with a backslash, as Spark writes them. Read the
            lines through `double_quotes`.
        has_ruler: A line of dashes follows the header.
        is_aligned: Spaces pad all fields to the width of their columns.
        quote: The source's option, or else `DOUBLE` if a name in the header or a delimiter is quoted.
        escapes: The source's option, or else `NONE` if the file has a backslash that is plainly text.
    """

    encoding: str
    newline: str
    delimiter: str
    padded: bool
    skip_lines: int
    header: list[str]
    has_index: bool
    notes: list[str]
    has_header: bool = True
    has_other_tables: bool = False
    has_backslashes: bool = False
    has_ruler: bool = False
    is_aligned: bool = False
    quote: str | None = None
    escapes: str | None = None

    @property
    def names(self) -> list[str]:
        """The columns to load."""
        return [name for name in self.header if name]


class HeaderError(ValueError):
    """The header is unreadable or ambiguous. The arguments are the line number and the reason."""


class Candidate(NamedTuple):
    """A line read as the header with one delimiter, the rows below it, and the number of known names in it."""

    start: int
    delimiter: str
    padded: bool
    fields: list[str]
    rows: list[list[str]]
    matches: int
    error: str | None

    @property
    def filled(self) -> int:
        """The number of fields that are not blank."""
        return sum(bool(field.strip()) for field in self.fields)

    @property
    def is_table(self) -> bool:
        """Whether there are several columns, and most rows have as many."""
        same_width = sum(len(row) == len(self.fields) for row in self.rows)
        return self.filled > 1 and (not self.rows or 2 * same_width > len(self.rows))


def choose_codec(encoding: str) -> tuple[str, str]:
    """Return the codec and error handler for reading. Invalid bytes become lone surrogates where that is reversible."""
    name = codecs.lookup(encoding).name.removesuffix("-sig")
    errors = "strict"
    with contextlib.suppress(ValueError):
        if "\udc80".encode(name, "surrogateescape") == b"\x80":
            errors = "surrogateescape"
    return "utf-8-sig" if name == "utf-8" else name, errors


def has_undecodable_bytes(text: str) -> bool:
    """Return whether a string contains undecodable bytes, which were read as lone surrogates."""
    return not text.isascii() and re.search("[\udc80-\udcff]", text) is not None


def describe_wrong_encoding(encoding: str, settings: CsvSettings, where: str = "") -> str:
    """Describe the problem of a record that cannot be decoded."""
    return f"is not {encoding} text{where}: specify the encoding, for example {settings.hints['encoding']}"


def _decode(sample: bytes, encoding: str) -> str:
    """Decode a sample, which may end within a character. Invalid bytes are left for the reader to report."""
    codec, errors = choose_codec(encoding)
    try:
        return codecs.getincrementaldecoder(codec)("replace" if errors == "strict" else errors).decode(sample)
    except UnicodeError:
        return "\udc80"


def detect_json_layout(sample: bytes) -> str:
    """Return ``array`` for an array of objects, ``objects`` for indented objects, and otherwise ``lines``."""
    text = _decode(sample, json.detect_encoding(sample)).lstrip()
    try:
        end = json.JSONDecoder().raw_decode(text)[1]
    except (ValueError, RecursionError):
        end = 0
    spans_lines = re.search(r"[\r\n]", text[:end]) is not None
    if re.match(r"\[\s*[{\]]", text):
        # An array on the first of several lines is an invalid record.
        return "lines" if end and not spans_lines and text[end:].strip() else "array"
    return "objects" if spans_lines and text.startswith("{") else "lines"


def detect_csv_layout(sample: bytes, complete: bool, path: str, settings: CsvSettings) -> CsvLayout | None:
    """Detect the layout of a CSV file, or return None if it is blank. ``complete`` means the sample is all of it.

    Raises:
        HeaderError: The header is unreadable, ambiguous or too large.
    """
    csv.field_size_limit(2**31 - 1)
    encoding: str = json.detect_encoding(sample)
    if settings.encoding and encoding not in MARKED_ENCODINGS:
        encoding = settings.encoding
    encoding = encoding.removesuffix("-sig")
    text = _decode(sample, encoding)
    layout = _detect_layout(text, encoding, len(sample), complete, path, settings)
    if layout is None:
        return None
    layout = layout._replace(quote=settings.quote or layout.quote, escapes=settings.escapes)
    if layout.escapes is None and not may_have_escapes(text):
        layout = layout._replace(escapes=NONE)
    if settings.escapes or settings.quote == NONE or '\\"' not in text:
        return layout
    lines = io.StringIO(text, newline=layout.newline).readlines()[layout.skip_lines : None if complete else -1]
    if _is_regular(lines, layout, complete) or not _is_regular(double_quotes(lines), layout, complete):
        return layout
    return layout._replace(has_backslashes=True, notes=[*layout.notes, "Detected backslash escapes in CSV quotes."])


def identify_header(sample: bytes, complete: bool, path: str, settings: CsvSettings) -> object:
    """Return a value that is equal for CSV files that can be read together, or None for a blank or unreadable one."""
    try:
        layout = detect_csv_layout(sample, complete, path, settings)
    except HeaderError:
        return None
    return layout and (tuple(layout.names), layout.has_header)


def _is_regular(lines: Iterable[str], layout: CsvLayout, complete: bool) -> bool:
    """Return whether lines are valid CSV with records of one width. An incomplete sample may end within a record."""
    widths: set[int] = set()
    try:
        reader = csv.reader(lines, delimiter=layout.delimiter, skipinitialspace=layout.padded, strict=True)
        widths.update(len(fields) for fields in reader if fields and not FOOTER.fullmatch(fields[0]))
    except csv.Error as error:
        if complete or "unexpected end" not in str(error):
            return False
    return len(widths) <= 1


def _detect_layout(
    text: str, encoding: str, size: int, complete: bool, path: str, settings: CsvSettings
) -> CsvLayout | None:
    newline = "" if re.match(r"[^\r\n]*\r+[^\r\n]", text) else "\n"
    lines = io.StringIO(text, newline=newline).readlines()[: None if complete else -1]
    filled = (index for index in range(settings.skip_lines or 0, len(lines)) if lines[index].strip(" \t\r\n,;|"))
    starts = list(itertools.islice(filled, HEADER_CANDIDATES))
    usual = "\t" if re.search(r"\.tsv(\.\w+)?$", path, re.IGNORECASE) else ","
    declared = SEP_LINE.fullmatch(lines[starts[0]]) if starts else None
    starts = starts[bool(declared) :]
    if not starts:
        if not complete:
            raise HeaderError(1, f"no header ends within the first {size:,} bytes, which is the limit")
        if settings.skip_lines and text.strip():
            raise HeaderError(len(lines), f"the file has no header after the {settings.skip_lines} skipped lines")
        return None
    fixed = settings.delimiter or (declared[1] if declared else None)
    delimiters = [fixed] if fixed else list(dict.fromkeys([usual, *DELIMITERS]))
    known = {_simplify(name) for name in settings.known_names}

    def read_line(start: int, delimiter: str) -> Candidate:
        return _read_candidate(lines, start, delimiter, known, settings)

    chosen = _find_header(lines, starts if settings.skip_lines is None else starts[:1], delimiters, read_line)
    keys = set(map(_simplify, settings.key_columns))
    if settings.columns and not (keys and keys <= set(map(_simplify, chosen.fields))):
        readings = [read_line(starts[0], delimiter) for delimiter in delimiters]
        return _name_fields(readings, encoding, newline, path, settings)
    if has_undecodable_bytes(lines[chosen.start]):
        raise HeaderError(chosen.start + 1, describe_wrong_encoding(encoding, settings))
    if "\0" in lines[chosen.start]:
        reason = f"is not {encoding} text: it has NUL bytes. If it is UTF-16, specify encoding utf-16-le or utf-16-be"
        raise HeaderError(chosen.start + 1, reason)
    others = [read_line(chosen.start, other) for other in DELIMITERS if other != chosen.delimiter]
    _validate_header(chosen, max(others, key=_rank), chosen.delimiter == delimiters[0], settings)

    header = _fit_header(chosen)
    has_ruler = any(map(RULER.fullmatch, lines[chosen.start + 1 : chosen.start + 2]))
    is_aligned = has_ruler and _is_aligned(lines[chosen.start :], header)
    if is_aligned:
        header = [name.strip(" ") for name in header]
    has_index = not header[0] and any(row[0].strip() for row in chosen.rows)
    skipped = chosen.start if settings.skip_lines is None and "".join(lines[: chosen.start]).strip() else 0
    notes = {
        f"Detected the CSV encoding {encoding}.": encoding != (settings.encoding or "utf-8"),
        f"Detected the CSV delimiter {chosen.delimiter!r}.": chosen.delimiter != (settings.delimiter or usual),
        "Detected CR line ends.": not newline,
        f"Skipped {skipped} {'line' if skipped == 1 else 'lines'} above the CSV header.": skipped,
        "Skipped the line of dashes below the CSV header.": has_ruler,
        "Skipped the spaces that align the CSV columns.": is_aligned,
        "Skipped the spaces after CSV delimiters.": chosen.padded and not is_aligned,
        "Skipped the first CSV column, an index without a name.": has_index,
        "Skipped empty CSV columns without a name.": "" in header[has_index:],
    }
    reported = [note for note, applies in notes.items() if applies]
    is_quoted = any(f'"{name}"' in lines[chosen.start] for name in header if name)
    is_quoted |= any(needs_quotes(line, chosen.delimiter, len(header)) for line in lines[chosen.start :])
    return CsvLayout(
        encoding=encoding,
        newline=newline,
        delimiter=chosen.delimiter,
        padded=chosen.padded,
        skip_lines=chosen.start,
        header=header,
        has_index=has_index,
        notes=reported,
        has_ruler=has_ruler,
        is_aligned=is_aligned,
        quote=DOUBLE if is_quoted else None,
    )


def _is_aligned(lines: Sequence[str], header: Sequence[str]) -> bool:
    """Return whether a table with a ruler is padded. ``lines`` start at its header."""
    return any(name != name.strip(" ") for name in header) or any(line.startswith("  ") for line in lines[2:3])


def _name_fields(
    readings: Sequence[Candidate], encoding: str, newline: str, path: str, settings: CsvSettings
) -> CsvLayout:
    """Return the layout of a file without a header, from the readings of its first row with each delimiter."""
    names = list(settings.columns or ())
    first = min(readings, key=lambda row: (len(row.fields) < 2, abs(len(row.fields) - len(names))))
    has_other_tables = settings.dms and not settings.key_columns and DMS_TRANSACTIONS.search(path) is not None
    if settings.dms and _simplify(DMS_OPERATION) not in map(_simplify, names):
        is_longer = has_other_tables or len(first.fields) == len(names) + 1
        if is_longer and first.fields[:1] and first.fields[0] in (*DMS_OPERATIONS, DMS_OPERATION):
            names.insert(0, DMS_OPERATION)
    if settings.key_columns and (len(first.fields) != len(names) or DMS_TRANSACTIONS.search(path)):
        raise HeaderError(
            first.start + 1,
            f"the file has no header, and its fields are not the topic's columns {', '.join(names)[:200]}. Set"
            f" AddColumnName=true on the DMS endpoint, or name the file's columns with {settings.hints['columns']}",
        )
    has_header = list(map(_simplify, first.fields)) == list(map(_simplify, names))
    if not has_header and set(map(_simplify, first.fields)) == set(map(_simplify, names)):
        raise HeaderError(
            first.start + 1,
            f"the file has a header with the columns in another order. Omit {settings.hints['columns']}",
        )
    return CsvLayout(
        encoding, newline, first.delimiter, False, first.start, names, False, [], has_header, has_other_tables
    )


def _simplify(name: str) -> str:
    return re.sub(r"[\s_]+", "", name).lower()


def _read_candidate(
    lines: Sequence[str], start: int, delimiter: str, known: set[str], settings: CsvSettings
) -> Candidate:
    _, *later = re.sub('"[^"]*"', "x", lines[start]).rstrip(f" \r\n{delimiter}").split(delimiter)
    padded = bool(later) and all(name.startswith(" ") for name in later)
    rest = itertools.islice(lines, start, None)
    reader = build_reader(rest, delimiter, padded=padded, quote=settings.quote, escapes=settings.escapes)
    try:
        fields = next(reader)
    except csv.Error as error:
        return Candidate(start, delimiter, padded, [], [], 0, str(error))
    rows: list[list[str]] = []
    with contextlib.suppress(csv.Error):
        for row in itertools.islice(reader, COMPARED_ROWS):
            text = "".join(row)
            if text.strip() and not (RULER.fullmatch(text) or FOOTER.fullmatch(text)):
                rows.append(row)
    return Candidate(start, delimiter, padded, fields, rows, len(known.intersection(map(_simplify, fields))), None)


def _rank(candidate: Candidate) -> tuple[int, bool, bool, bool]:
    """Rank the readings of one line. Of equal ones, the first delimiter wins."""
    return candidate.matches, candidate.is_table, candidate.filled > 1, len(candidate.fields) > 1


def _find_header(
    lines: Sequence[str], starts: Sequence[int], delimiters: Sequence[str], read_line: Callable[[int, str], Candidate]
) -> Candidate:
    """Choose the header: the line with the most known names, or else the first one that starts a table."""
    readings: list[dict[str, Candidate]] = []
    candidates: list[Candidate] = []

    def is_comment(line: Candidate) -> bool:
        return lines[line.start].lstrip('" ').startswith(("#", "//"))

    def is_title(line: Candidate, header: Candidate) -> bool:
        """Return whether a line is too sparse to be a row of the header's table."""
        is_narrower = len(line.fields) < header.filled and header.matches > 1
        return is_narrower or line.filled <= min(2, header.filled // 2)

    for start in starts:
        by_delimiter = {delimiter: read_line(start, delimiter) for delimiter in delimiters}
        best = max(by_delimiter.values(), key=_rank)
        above = (reading[best.delimiter] for reading in readings)
        if all(is_comment(line) or is_title(line, best) for line in above):
            if best.matches > 1 and not is_comment(best):
                return best
            candidates.append(best)
        readings.append(by_delimiter)
    first = candidates[0]
    is_one_column = lines[first.start].strip('"\r\n').isidentifier() and all(len(row) == 1 for row in first.rows)
    if first.matches or is_one_column or (first.is_table and first.filled + 1 >= len(first.fields)):
        return first
    tables = (
        candidate
        for candidate in candidates
        if candidate.is_table
        and not is_comment(candidate)
        and (candidate.matches or not any(NUMERIC.fullmatch(name.strip()) for name in candidate.fields))
    )
    return max(tables, key=lambda table: table.filled, default=next((c for c in candidates if c.matches), first))


def _validate_header(header: Candidate, rival: Candidate, preferred: bool, settings: CsvSettings) -> None:
    """Reject an unusable header. ``rival`` is the best reading of its line with another delimiter."""
    line = header.start + 1
    hint = ""
    if rival.filled > 1:
        hint = f". It looks like {rival.filled} columns with another delimiter. Use {settings.hints[rival.delimiter]}"
    if header.error or not header.filled:
        raise HeaderError(line, f"the column names cannot be read: {header.error or 'all are empty'}{hint}")
    if len(header.fields) == 1 and hint:
        raise HeaderError(line, f"the header has no {header.delimiter!r}{hint}")
    if not preferred and _rank(rival) == _rank(header):
        options = f"{settings.hints[header.delimiter]} or {settings.hints[rival.delimiter]}"
        raise HeaderError(line, f"the delimiter is ambiguous. Specify {options}")
    if header.filled > settings.max_columns:
        raise HeaderError(line, f"has {header.filled:,} columns, and the limit is {settings.max_columns:,}")
    advice = f"name its columns with {settings.hints['columns']}"
    if settings.skip_lines is None and _is_row(header):
        raise HeaderError(
            line,
            f"has values like those of the rows below it, so the file seems to have no header: {advice}. If this is"
            f" the header, set {settings.hints['skip_lines']} to {header.start}",
        )
    seen: set[str] = set()
    for name in filter(str.strip, header.fields):
        if name in seen:
            raise HeaderError(line, f"the column {name!r} is named twice. If the file has no header, {advice}")
        seen.add(name)


def _is_row(header: Candidate) -> bool:
    """Return whether a line has no known name, but an id, amount or time where the next row has one too."""
    if header.matches or not header.rows:
        return False
    pairs = list(zip(header.fields, header.rows[0], strict=False))
    if all(text.strip().isdigit() for text in pairs[0]):
        return True
    return any(MEASURE.fullmatch(name) and MEASURE.fullmatch(value) for name, value in pairs)


def _fit_header(header: Candidate) -> list[str]:
    """Return one name per field of a row, allowing for trailing delimiters in only the header or only the rows."""
    names = [name if name.strip() else "" for name in header.fields]
    widths = {len(row) for row in header.rows}
    if len(widths) != 1:
        return names
    width = widths.pop()
    if width < len(names) and not any(names[width:]):
        return names[:width]
    # In a single row, an extra empty field may as well come from an unquoted delimiter.
    if len(header.rows) > 1 and not any("".join(row[len(names) :]).strip() for row in header.rows):
        return names + [""] * (width - len(names))
    return names
