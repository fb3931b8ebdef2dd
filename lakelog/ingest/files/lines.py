"""Read JSON files as one row of text per record.

Spark reads UTF-8 lines, because it can split a large file. It would buffer a line of any length, so local files are
checked first. Arrays, other encodings and compressed files are streamed by Python, which checks as it reads.
"""

from __future__ import annotations

import collections
import functools
import io
import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TextIO

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files.detection import choose_codec, detect_json_layout
from lakelog.ingest.files.file_set import require_unchanged, to_paths
from lakelog.ingest.files.tasks import (
    LARGE_INPUT_BYTES,
    MAX_BATCH_CHARACTERS,
    MAX_BATCH_RECORDS,
    SampledStream,
    create_text_reader,
    describe_binary,
    describe_long_record,
    describe_read_error,
    get_codec,
    list_input_files,
    map_files,
    open_stream,
    read_states,
    resolve_local_files,
    spread_rows,
)
from lakelog.ingest.limits import MAX_NESTING, MAX_RECORD_BYTES
from lakelog.ingest.request import Request
from lakelog.storage.errors import UNREADABLE_INPUT
from lakelog.storage.file_reader import create_reader

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame, SparkSession

CHUNK = 1 << 16
# The number of bytes from which the layout of a remote file is detected.
REMOTE_SAMPLE_BYTES = 1 << 14
NOT_WHITESPACE = re.compile(r"[^ \t\r\n]")


class RecordError(ValueError):
    """A file cannot be split into records. The message starts with the line number."""


def read_lines(
    spark: SparkSession, paths: Sequence[str], limit: int = MAX_RECORD_BYTES, record_path: str | None = None
) -> Request:
    """Return a request whose rows (``src``, ``block``, ``text``) are the files' lines or array elements.

    ``record_path`` names the array of records inside each top-level object.

    Raises:
        InvalidRequest: A file is corrupt, or a record is longer than ``limit``. Reading the rows may raise it too.
    """
    text = create_reader(spark).text(list(paths))
    uris = list_input_files(text)
    local = resolve_local_files(spark, uris)
    states = read_states(spark, paths, uris)
    sizes = {uri: state.size for uri, state in states.items()}
    if record_path:
        kinds = {"array"}
    elif local is None:
        kinds = _inspect_remote(spark, paths, sizes)
    else:
        kinds = {_inspect_local(path, limit) for path in local}
    rows: DataFrame
    if kinds <= {"plain"}:
        text = create_text_reader(spark, uris).text(list(paths)) if local else text
        rows = text.selectExpr("_metadata.file_path AS src", "_metadata.file_block_start AS block", "value AS text")
        rows = spread_rows(rows, list(sizes.values())) if all(uri.endswith(".gz") for uri in uris) else rows
    else:
        read = functools.partial(read_batches, limit=limit, record_path=record_path)
        rows = map_files(spark, paths, read, "src STRING, text BINARY")
        rows = spread_rows(rows.selectExpr("src", "0L AS block", "string(text) AS text"), list(sizes.values()))
    is_large = sum(sizes.values()) >= LARGE_INPUT_BYTES
    return Request(
        rows,
        lines=rows if kinds <= {"plain", "lines"} else None,
        large=is_large,
        require_unchanged=functools.partial(require_unchanged, spark, paths, states),
    )


def _inspect_local(path: str, limit: int) -> str:
    """Return ``plain`` if Spark can read a file safely, and otherwise its layout."""
    codec = get_codec(path)
    try:
        with open_stream(f"file:{path}", None) as data:
            stream = SampledStream(data)
            if stream.error is not None:
                if codec == "lz4" and not stream.sample:
                    return "plain"  # Hadoop has its own LZ4 format
                raise stream.error
            layout = detect_json_layout(stream.sample)
            if layout != "lines" or not json.detect_encoding(stream.sample).startswith("utf-8"):
                return layout
            if codec is not None:
                return "plain" if stream.complete and path.endswith((".gz", ".bz2")) else layout
            if has_long_line(path, limit):
                # Read up to that line, to report its number.
                collections.deque(read_records(stream, limit), maxlen=0)
            return "plain"
    except RecordError as error:
        raise InvalidRequest(f"{path}, {error}.", effect=NOTHING_WRITTEN, file=path) from error
    except (OSError, ValueError) as error:
        raise InvalidRequest(f"{path} {describe_read_error(error)}.", effect=NOTHING_WRITTEN, file=path) from error


def _inspect_remote(spark: SparkSession, paths: Sequence[str], sizes: Mapping[str, int]) -> set[str]:
    """Classify remote files like `_inspect_local`. Cost: one Spark job for all small files, and one for each other."""
    if any(get_codec(uri) in ("zstd", "zip") for uri in sizes):
        return {"unknown"}
    start = f"substring(binary(value), 1, {REMOTE_SAMPLE_BYTES})"
    large = [uri for uri, size in sizes.items() if size >= LARGE_INPUT_BYTES]
    kinds = set()
    if len(large) < len(sizes):
        small = (
            create_reader(spark).text(list(paths), wholetext=True).filter(f"_metadata.file_size < {LARGE_INPUT_BYTES}")
        )
        kinds = {_classify_start(bytes(row[0])) for row in small.selectExpr(start).collect()}
    for path in to_paths(large):
        # An array may be one line of any length.
        pieces = create_reader(spark).text(path, lineSep="}").filter("_metadata.file_block_start = 0")
        kinds.add(_classify_start(b"".join(row[0] + b"}" for row in pieces.selectExpr(start).take(100))))
    return kinds


def _classify_start(sample: bytes) -> str:
    if describe_binary(sample):
        return "unknown"
    # The first of some indented objects may be longer than the sample.
    if re.match(rb"\s*\{[ \t]*[\r\n]+[ \t]*\"", sample):
        return "objects"
    layout = detect_json_layout(sample)
    return "plain" if layout == "lines" and json.detect_encoding(sample).startswith("utf-8") else layout


def has_long_line(path: str, limit: int, line_ends: bytes = b"\r\n") -> bool:
    """Return whether an uncompressed file has a line of more than ``limit`` bytes. Reads one chunk per ``limit``."""
    with open(path, "rb") as file:
        size = os.fstat(file.fileno()).st_size
        line_start = 0
        while size - line_start > limit:
            position = line_start + limit + 1
            line_end = -1
            while line_end < 0:
                length = min(CHUNK, position - line_start)
                if not length:
                    return True
                position = file.seek(position - length)
                chunk = file.read(length)
                line_end = max(map(chunk.rfind, line_ends))
            line_start = position + line_end + 1
    return False


# ---- runs on executors ----


def read_batches(src: str, data: Any, *, limit: int, record_path: str | None = None) -> Iterator[pyarrow.RecordBatch]:
    """Yield a file's records as Arrow batches."""
    import pyarrow

    def build(records: list[bytes]) -> pyarrow.RecordBatch:
        arrays = [pyarrow.repeat(src, len(records)), pyarrow.array(records, pyarrow.binary())]
        return pyarrow.RecordBatch.from_arrays(arrays, ["src", "text"])

    records = []
    size = 0
    try:
        for record in read_records(SampledStream(data), limit, record_path):
            records.append(record)
            size += len(record)
            if size >= MAX_BATCH_CHARACTERS or len(records) >= MAX_BATCH_RECORDS:
                yield build(records)
                records = []
                size = 0
    except RecordError as error:
        raise ValueError(f"[{UNREADABLE_INPUT}] {src}, {error}") from None
    except (OSError, ValueError) as error:
        raise ValueError(f"[{UNREADABLE_INPUT}] {src} {describe_read_error(error)}") from None
    if records:
        yield build(records)


def decode_stream(stream: SampledStream) -> TextIO:
    """Open a JSON file as text, in the encoding of its byte order mark."""
    return io.TextIOWrapper(io.BufferedReader(stream), *choose_codec(json.detect_encoding(stream.sample)))


def read_records(stream: SampledStream, limit: int, record_path: str | None = None) -> Iterator[bytes]:
    """Yield the records of a JSON file in UTF-8. Blank lines are included, so that lines can be counted."""
    text = decode_stream(stream)
    layout = detect_json_layout(stream.sample)
    if record_path and layout != "array":
        yield from JsonSplitter(text, limit).split_wrapped(record_path)
        return
    if layout != "lines":
        splitter = JsonSplitter(text, limit)
        yield from splitter.split_array() if layout == "array" else splitter.split_values()
        return
    for number, line in enumerate(iter(functools.partial(text.readline, limit + 1), ""), start=1):
        record = line.removesuffix("\n").encode("utf-8", "surrogateescape")
        if len(record) > limit:
            raise RecordError(f"line {number}: {describe_long_record(limit)}")
        yield record


class JsonSplitter:
    """A reader that splits JSON text into values in bounded memory. Each keeps its text, so no number is rounded."""

    def __init__(self, text: TextIO, limit: int) -> None:
        self._text = text
        self._limit = limit
        self._buffer = ""
        self._position = 0
        self._first_line = 1
        self._decoder = json.JSONDecoder(parse_int=len, parse_float=len)

    def split_values(self) -> Iterator[bytes]:
        """Yield values that are separated by whitespace."""
        while self._peek():
            yield self._read_value()

    def split_array(self) -> Iterator[bytes]:
        """Yield the elements of an array."""
        yield from self._read_elements()
        if self._peek():
            raise self._build_error("has text after the end of the array")

    def split_wrapped(self, record_path: str) -> Iterator[bytes]:
        """Yield the elements of the array at a dotted path, from each top-level object.

        An object without that array, such as an API's error response, must not pass for an empty table.
        """
        while self._peek():
            is_found = False
            for path, elements in self.walk_value():
                if path == record_path and elements is not None:
                    is_found = True
                    yield from elements
            if not is_found:
                raise self._build_error(f"has no array {record_path}, which record_path names")

    def walk_value(self, path: tuple[str, ...] = ()) -> Iterator[tuple[str, Iterator[bytes] | None]]:
        """Read one value. Yield the dotted path of each array with its elements, and of each scalar with None."""
        if len(path) > MAX_NESTING:
            raise self._build_error("is nested too deeply")
        if self._peek() == "[":
            elements = self._read_elements()
            yield ".".join(path), elements
            collections.deque(elements, maxlen=0)
        elif self._skip("{"):
            while not self._skip("}"):
                name = self._read_value()
                if not name.startswith(b'"') or not self._skip(":"):
                    raise self._build_error("is not JSON: expected a name and a colon")
                yield from self.walk_value((*path, json.loads(name)))
                self._skip_comma("}", "object")
        else:
            self._read_value()
            yield ".".join(path), None

    def _read_elements(self) -> Iterator[bytes]:
        self._skip("[")
        while not self._skip("]"):
            yield self._read_value()
            self._skip_comma("]", "array")

    def _skip_comma(self, closer: str, kind: str) -> None:
        if not self._skip(",") and self._peek() != closer:
            reason = f"is not JSON: expected , or {closer}" if self._peek() else f"the {kind} is not closed"
            raise self._build_error(reason)

    def _read_value(self) -> bytes:
        self._peek()
        while True:
            try:
                end = self._decoder.raw_decode(self._buffer, self._position)[1]
                # A number at the end of the buffer may continue, also after "1." or "1e-".
                if end < len(self._buffer) - 2 or not self._extend():
                    break
            except RecursionError:
                raise self._build_error("is nested too deeply") from None
            except json.JSONDecodeError as error:
                is_partial = error.msg.startswith("Unterminated") or error.pos > len(self._buffer) - 16
                if not is_partial or not self._extend():
                    self._position = error.pos
                    raise self._build_error(f"is not JSON: {re.sub('( starting)? at$', '', error.msg)}") from None
        record = self._buffer[self._position : end].replace("\n", " ").encode("utf-8", "surrogateescape")
        if len(record) > self._limit:
            raise self._build_error(describe_long_record(self._limit))
        self._position = end
        return record

    def _peek(self) -> str:
        """Move to the next character that is not whitespace and return it, or an empty string at the end."""
        while not (match := NOT_WHITESPACE.search(self._buffer, self._position)):
            self._position = len(self._buffer)
            if not self._extend():
                return ""
        self._position = match.start()
        return match[0]

    def _skip(self, character: str) -> bool:
        is_next = self._peek() == character
        self._position += is_next
        return is_next

    def _extend(self) -> bool:
        """Drop the text before the position and read more. Return False at the end of the file."""
        pending = len(self._buffer) - self._position
        if pending > self._limit:
            raise self._build_error(describe_long_record(self._limit))
        more = self._text.read(max(CHUNK, pending))
        if more:
            self._first_line += self._buffer.count("\n", 0, self._position)
            self._buffer = self._buffer[self._position :] + more
            self._position = 0
        return bool(more)

    def _build_error(self, reason: str) -> RecordError:
        line = self._first_line + self._buffer.count("\n", 0, self._position)
        return RecordError(f"line {line}: {reason}")
