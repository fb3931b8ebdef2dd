"""List and read plain files with Spark's ``binaryFile`` source, which works in every kind of session.

Spark lists no name that starts with ``_`` or a dot, gives no time for an empty file, and reads files of up to 2 GB.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import posixpath
import re
import threading
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote

from lakelog.errors import InvalidRequest, NotReady
from lakelog.model.spark_functions import F
from lakelog.storage.errors import get_condition, summarize_error
from lakelog.storage.file_reader import create_reader, escape_glob
from lakelog.storage.local_spark.crashes import translate_crash

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# The scheme and authority of a URI. Valid in Python and in Java.
STORE = r"^[^:/]+:(?://[^/]*)?"
URI = "_metadata.file_path"
# The most bytes, and the most files, that one job brings to this process.
FETCH_BYTES = 32 << 20
FETCH_FILES = 1000
# Files up to this size are fetched together with those that follow them in the listing.
SMALL_BYTES = 1 << 20


class Entry(NamedTuple):
    """A file's name relative to the listed directory, its URI, its size in bytes and its mtime in nanoseconds."""

    name: str
    uri: str
    size: int
    modified: int


class _ReadAhead(threading.local):
    """The small files of this thread's last listing, by location, so that a backlog does not take a job for each."""

    def __init__(self) -> None:
        self.reset("", [])

    def reset(self, directory: str, entries: Sequence[Entry]) -> None:
        self.directory = directory
        self.entries = {posixpath.join(directory, entry.name): entry for entry in entries if entry.size <= SMALL_BYTES}
        self.contents: dict[str, bytes] = {}

    def read(self, spark: SparkSession, location: str) -> bytes | None:
        """Return the content of a small listed file, and otherwise None."""
        entry = self.entries.get(location)
        if entry is None:
            return None
        if entry.uri not in self.contents:
            if sum(map(len, self.contents.values())) > FETCH_BYTES:
                self.contents = {}
            with contextlib.suppress(Exception):
                # Another file may be unreadable. The caller then reads its own alone.
                self.contents |= _fetch(spark, self.directory, self._choose_from(entry))
        return self.contents.get(entry.uri)

    def _choose_from(self, first: Entry) -> list[str]:
        uris: list[str] = []
        size = 0
        for entry in self.entries.values():
            if entry >= first and entry.uri not in self.contents and size < FETCH_BYTES and len(uris) < FETCH_FILES:
                uris.append(entry.uri)
                size += entry.size
        return uris


_read_ahead = _ReadAhead()


@contextlib.contextmanager
def _translate_errors(location: str) -> Iterator[None]:
    """Raise `FileNotFoundError`, as a direct read does, or `NotReady` if Spark cannot read a location."""
    try:
        yield
    except Exception as error:
        if get_condition(error).startswith(("PATH_NOT_FOUND", "FAILED_READ_FILE.FILE_NOT_EXIST")):
            raise FileNotFoundError(location) from error
        if crash := translate_crash(error):
            raise crash from None
        fix = "Check the location, and the session's credentials and connector for it."
        if "exceeds the max length allowed" in str(error):
            fix = "Split the file into parts below 2 GB, or give this process access of its own to the directory."
        raise NotReady(
            f"{location} cannot be read through Spark: {summarize_error(error).rstrip('.')}.", fix=fix
        ) from error


def _load(spark: SparkSession, *locations: str) -> DataFrame:
    # Each caller notices a file that is removed during the scan by its missing row.
    reader = create_reader(spark).options(recursiveFileLookup="true", ignoreMissingFiles="true")
    return reader.format("binaryFile").load(list(map(escape_glob, locations)))


def _fetch(spark: SparkSession, directory: str, uris: list[str]) -> dict[str, bytes]:
    rows = _load(spark, directory).filter(F.col(URI).isin(uris)).select(URI, "content").collect()
    return {uri: bytes(content) for uri, content in rows}


def _split_path(location: str) -> list[str]:
    return [part for part in posixpath.normpath(f"/{re.sub(STORE, '', location)}").split("/") if part]


def _get_relative_name(directory: str, uri: str) -> str:
    return unquote("/".join(_split_path(uri)[len(_split_path(directory)) :]))


def exists(spark: SparkSession, locations: Sequence[str]) -> bool:
    """Return whether all the locations exist, whatever their names."""
    try:
        with _translate_errors(locations[0]):
            _load(spark, *locations).schema  # noqa: B018
    except FileNotFoundError:
        return False
    return True


def _select_existing(spark: SparkSession, directory: str, names: list[str]) -> list[str]:
    """Return the names that exist. That takes one request if all do."""
    if not names or exists(spark, [posixpath.join(directory, name) for name in names]):
        return names
    middle = len(names) // 2
    halves = (names[:middle], names[middle:]) if middle else ()
    return [name for half in halves for name in _select_existing(spark, directory, half)]


def _list_folders(name: str) -> list[str]:
    parts = name.split("/")
    return ["/".join(parts[:length]) for length in range(len(parts))]


def scan(spark: SparkSession, directory: str, *, recursive: bool) -> list[Entry]:
    """List the visible files that have content, in name order, in one Spark job."""
    with _translate_errors(directory):
        files = _load(spark, directory)
        if not recursive:
            files = files.filter(F.col(URI).rlike(f"{STORE}(/[^/]+){{{len(_split_path(directory)) + 1}}}$"))
        rows = files.selectExpr(URI, "length", "unix_micros(modificationTime)").collect()
    return sorted(Entry(_get_relative_name(directory, uri), uri, size, micros * 1000) for uri, size, micros in rows)


def list_files(spark: SparkSession, directory: str, *, recursive: bool, marker: str = "") -> list[Entry]:
    """Extend `scan` by the empty files, and by those named ``marker`` in a folder with data.

    These get the time of the oldest file in or below their folder. A marker thus counts as new once all of them are.

    Raises:
        FileNotFoundError: The directory does not exist.
        NotADirectoryError: It is a file.
    """
    with _translate_errors(directory):
        names = [_get_relative_name(directory, uri) for uri in _load(spark, directory).inputFiles()]
    if "" in names:
        raise NotADirectoryError(directory)
    names = [name for name in names if recursive or "/" not in name]
    if marker.startswith(("_", ".")):
        candidates = {posixpath.join(folder, marker) for name in names for folder in _list_folders(name)}
        names += _select_existing(spark, directory, sorted(candidates))
    # The data is listed after the markers, so it has every file that they vouch for.
    entries = scan(spark, directory, recursive=recursive) if names else []
    _read_ahead.reset(directory, entries)
    newest_first = sorted(entries, key=lambda entry: -entry.modified)
    oldest = {folder: entry.modified for entry in newest_first for folder in _list_folders(entry.name)}
    others = set(names).difference(entry.name for entry in entries)
    return [*entries, *(Entry(name, "", 0, oldest.get(posixpath.dirname(name), 0)) for name in others)]


def _select(spark: SparkSession, location: str, *expressions: str) -> Any:
    """Evaluate expressions on the row of one file that has content."""
    with _translate_errors(location):
        rows = _load(spark, location).selectExpr(*expressions).collect()
    if len(rows) != 1:
        raise FileNotFoundError(location)
    return rows[0]


def hash_file(spark: SparkSession, location: str, *, limit: int, head: int, tail: int) -> tuple[str, bytes, bytes]:
    """Return the SHA-256 digest of a file's first ``limit`` bytes, and their first ``head`` and last ``tail``."""
    content = _read_ahead.read(spark, location) if limit else b""
    if content is not None:
        content = content[:limit]
        return hashlib.sha256(content).hexdigest(), content[:head], content[-tail:]
    hashed = "content" if limit >= 2**31 else f"substring(content, 1, {limit})"
    parts = (f"sha2({hashed}, 256)", f"substring(content, 1, {min(limit, head)})", f"substring({hashed}, -{tail})")
    digest, start, end = _select(spark, location, *parts)
    return digest, bytes(start), bytes(end)


def open_file(spark: SparkSession, location: str) -> Any:
    """Open a file as a pyarrow file. Cost: at most one Spark job for each `FETCH_BYTES` that are read."""
    import pyarrow

    content = _read_ahead.read(spark, location)
    if content is not None:
        return pyarrow.BufferReader(content)
    return pyarrow.PythonFile(io.BufferedReader(_WindowedFile(spark, location)), mode="r")


class _WindowedFile(io.RawIOBase):
    """A seekable file of which this process holds one window at a time."""

    def __init__(self, spark: SparkSession, location: str) -> None:
        self._spark = spark
        self._location = location
        self._position = 0
        self._fetch_window()

    def _fetch_window(self) -> None:
        self._start = self._position - self._position % FETCH_BYTES
        window = f"substring(content, {self._start + 1}, {FETCH_BYTES})"
        self._size, self._window = _select(self._spark, self._location, "length", window)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._position = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: int(self._size)}[whence]
        return self._position

    def readinto(self, buffer: Any) -> int:
        if self._position >= self._size:
            return 0
        if not 0 <= self._position - self._start < FETCH_BYTES:
            self._fetch_window()
        offset = self._position - self._start
        data = self._window[offset : offset + len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)


def read_text_files(spark: SparkSession, folder: str, names: Sequence[str]) -> dict[str, str] | None:
    """Do what `filesystem.read_text_files` does, in one Spark job."""
    present = _select_existing(spark, folder, list(names))
    if not present:
        return {} if exists(spark, [folder]) else None
    with _translate_errors(folder):
        rows = _load(spark, *(f"{folder}/{name}" for name in present)).select(URI, "content").collect()
    texts = dict.fromkeys(present, "")
    for uri, content in rows:
        name = _get_relative_name(folder, uri)
        try:
            texts[name] = content.decode()
        except UnicodeDecodeError as error:
            raise InvalidRequest(f"{folder}/{name} is not UTF-8 text.") from error
    return texts
