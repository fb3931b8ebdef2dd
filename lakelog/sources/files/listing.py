"""List the files of a source directory and fingerprint their contents."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, NotFound, NotReady
from lakelog.ingest.files.tasks import decompress
from lakelog.ingest.identity import BLOCK_BYTES
from lakelog.log.ledger import Unpacked
from lakelog.model.arguments import is_text
from lakelog.model.hints import locate_source_option
from lakelog.model.names import get_scheme, to_local_path
from lakelog.storage import input_access, spark_files
from lakelog.storage.filesystem import open_filesystem
from lakelog.storage.object_store import S3_SCHEMES

if TYPE_CHECKING:
    from pyarrow import fs
    from pyspark.sql import SparkSession

# The number of bytes kept from the start of a file, in which to find its header.
MAX_HEADER_BYTES = 1 << 16
# The number kept from its end. A line break takes four in UTF-32.
TAIL_BYTES = 4
# A file is unpacked to at most this multiple of its size, so that a crafted one cannot occupy the driver.
MAX_UNPACKED_RATIO = 2000
# Object stores where a directory exists only while it contains files.
FLAT_SCHEMES = (*S3_SCHEMES, "gs")
# The subdirectory that identifies a Delta table.
DELTA_LOG = "_delta_log"


class File(NamedTuple):
    """A file's name relative to the directory, its Spark path, its size in bytes and its mtime in nanoseconds."""

    name: str
    path: str
    size: int
    modified: int


@dataclass(frozen=True)
class Fingerprint:
    """A file's SHA-256 digest, and its first and last bytes."""

    digest: str
    head: bytes
    tail: bytes


class UnpackedContent(NamedTuple):
    """What a compressed file holds, and the last bytes of that."""

    unpacked: Unpacked
    tail: bytes


def list_files(directory: str, *, recursive: bool, marker: str = "") -> list[File]:
    """List a directory's files in name order.

    Symbolic links to files are included. Links to directories are not followed, so no file is listed twice. On S3
    and Google Cloud Storage, a prefix without files is an empty directory. If Spark has to list the directory, it
    finds no hidden file other than those named ``marker``.

    Raises:
        NotFound: The directory or bucket does not exist.
        InvalidRequest: The file system cannot be opened, the directory is a Delta table, or a name is not UTF-8.
        NotReady: A directory or a file's size cannot be read.
    """
    path = to_local_path(directory)

    def list_directly() -> list[File]:
        return (
            _list_remote_files(directory, recursive) if path is None else _list_local_files(directory, path, recursive)
        )

    try:
        files = input_access.access(
            directory, list_directly, lambda spark: _list_through_spark(spark, directory, recursive, marker)
        )
    except OSError as error:
        location = directory if error.filename in (None, path) else os.fsdecode(error.filename)
        printable = location if is_text(location) else ascii(location)
        raise NotReady(f"{printable} cannot be read: {error.strerror or error}.", effect=NOTHING_WRITTEN) from error
    return sorted(files, key=lambda file: file.name)


def list_nested_files(directory: str, skips: Callable[[str], bool]) -> list[File]:
    """List the files in a directory's subfolders, except in those for whose relative names ``skips`` is true.

    A source does not load these files, so a folder that cannot be read, or that is a Delta table, is left out too.
    """
    path = to_local_path(directory)

    def list_directly() -> list[File]:
        return _list_nested_remotely(directory, skips) if path is None else _list_nested_locally(directory, path, skips)

    def list_in_spark(spark: SparkSession) -> list[File]:
        entries = spark_files.scan(spark, directory, recursive=True)
        return [File(entry.name, _join_path(directory, entry.name), entry.size, entry.modified) for entry in entries]

    with contextlib.suppress(OSError):
        return sorted(file for file in input_access.access(directory, list_directly, list_in_spark) if "/" in file.name)
    return []


def list_linked_files(directory: str, skips: Callable[[str], bool]) -> list[File]:
    """List the files behind links to folders outside a local directory, in the way of `list_nested_files`."""
    path = to_local_path(directory)
    if path is None:
        return []
    inside = os.path.join(os.path.realpath(path), "")
    files = []
    for folder, folders, _ in os.walk(path):
        prefix = "" if folder == path else os.path.relpath(folder, path) + os.sep
        folders[:] = [name for name in folders if not skips(prefix + name)]
        for name in folders:
            link = os.path.join(folder, name)
            if not os.path.islink(link):
                continue
            target = os.path.join(os.path.realpath(link), "")
            # A link to a part of the directory, or to a folder above it, leads to the same files.
            if not (target.startswith(inside) or inside.startswith(target)):
                files += _list_nested_locally(directory, path, skips, top=link)
    return sorted(files)


def _list_nested_locally(directory: str, path: str, skips: Callable[[str], bool], top: str = "") -> list[File]:
    files = []
    for folder, folders, names in os.walk(top or path):
        prefix = "" if folder == path else os.path.relpath(folder, path) + os.sep
        is_table = DELTA_LOG in folders
        folders[:] = [name for name in folders if not (is_table or skips(prefix + name))]
        for name in names if prefix and not is_table else ():
            with contextlib.suppress(OSError):
                status = os.stat(os.path.join(folder, name))
                if stat.S_ISREG(status.st_mode) and is_text(prefix + name):
                    full_path = _join_path(directory, prefix + name)
                    files.append(File(prefix + name, full_path, status.st_size, status.st_mtime_ns))
    return files


def _list_nested_remotely(directory: str, skips: Callable[[str], bool]) -> list[File]:
    from pyarrow import fs

    system, path = open_filesystem(directory)
    files = []
    for entry in system.get_file_info(fs.FileSelector(path.rstrip("/") or "/", allow_not_found=True)):
        if entry.type == fs.FileType.Directory and not skips(entry.base_name):
            with contextlib.suppress(OSError, InvalidRequest, NotFound):
                below = _list_remote_files(_join_path(directory, entry.base_name), recursive=True)
                files += [file._replace(name=f"{entry.base_name}/{file.name}") for file in below]
    return files


def _list_through_spark(spark: SparkSession, directory: str, recursive: bool, marker: str) -> list[File]:
    if spark_files.exists(spark, [_join_path(directory, DELTA_LOG)]):
        raise _build_delta_table_error(directory)
    try:
        entries = spark_files.list_files(spark, directory, recursive=recursive, marker=marker)
    except (FileNotFoundError, NotADirectoryError) as error:
        if isinstance(error, FileNotFoundError) and get_scheme(directory) in FLAT_SCHEMES:
            return []
        raise _build_missing_error(directory) from None
    return [File(entry.name, _join_path(directory, entry.name), entry.size, entry.modified) for entry in entries]


def _list_remote_files(directory: str, recursive: bool) -> list[File]:
    from pyarrow import fs

    system, path = open_filesystem(directory)
    path = path.rstrip("/")
    selector = fs.FileSelector(path or "/", recursive=recursive, allow_not_found=True)
    is_flat = get_scheme(directory) in FLAT_SCHEMES
    # In a flat store, entries prove that the directory exists. Asking for it would take three more requests.
    try:
        entries = system.get_file_info(selector) if is_flat else []
    except NotADirectoryError:
        raise _build_missing_error(directory) from None
    if not entries:
        file_type = system.get_file_info(path or "/").type
        if file_type == fs.FileType.NotFound and is_flat and _has_bucket(system, path):
            return []
        if file_type != fs.FileType.Directory:
            raise _build_missing_error(directory)
        entries = system.get_file_info(selector)
    if any(entry.base_name == DELTA_LOG for entry in entries):
        raise _build_delta_table_error(directory)
    names = {entry.path[len(path) :].lstrip("/"): entry for entry in entries if entry.type == fs.FileType.File}
    return [
        File(name, _join_path(directory, name), int(entry.size), int(entry.mtime_ns or 0))
        for name, entry in names.items()
    ]


def _has_bucket(system: fs.FileSystem, path: str) -> bool:
    """Return whether a path is inside an existing bucket. A bucket that cannot be checked is assumed to exist."""
    from pyarrow import fs

    bucket, _, below = path.partition("/")
    try:
        return bool(below) and system.get_file_info(bucket).type != fs.FileType.NotFound
    except OSError:
        return True


def _list_local_files(directory: str, path: str, recursive: bool) -> list[File]:
    try:
        is_directory = stat.S_ISDIR(os.stat(path).st_mode)
    except ValueError:
        is_directory = False
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG):
            raise
        is_directory = False
    if not is_directory:
        raise _build_missing_error(directory)
    files = []
    for folder, folders, names in os.walk(path, onerror=_raise, followlinks=False):
        if DELTA_LOG in folders:
            raise _build_delta_table_error(directory)
        # Resolve the relative path once per folder. A source can have tens of thousands of files.
        relative = os.path.relpath(folder, path)
        prefix = "" if relative == os.curdir else relative + os.sep
        base = os.path.join(folder, "")
        for file in names:
            full_path = base + file
            name = prefix + file
            if not is_text(name):
                raise InvalidRequest(
                    f"{full_path!r}: the file name is not valid UTF-8.", effect=NOTHING_WRITTEN, fix="Rename the file."
                )
            status = _stat(full_path)
            if status is not None and stat.S_ISREG(status.st_mode):
                files.append(File(name, _join_path(directory, name), status.st_size, status.st_mtime_ns))
        if not recursive:
            break
    return files


def _stat(path: str) -> os.stat_result | None:
    """Return None for a broken or circular link, and for a file that was removed since the listing."""
    try:
        return os.stat(path)
    except OSError as error:
        if error.errno in (errno.ELOOP, errno.ENOENT, errno.ENOTDIR):
            return None
        raise


def _raise(error: OSError) -> None:
    raise error


def _join_path(directory: str, name: str) -> str:
    return f"{directory.rstrip('/')}/{name}"


def _build_missing_error(directory: str) -> NotFound:
    return NotFound(f"{directory}: there is no such directory.", effect=NOTHING_WRITTEN)


def _build_delta_table_error(directory: str) -> InvalidRequest:
    return InvalidRequest(
        f"{directory} is a Delta table and cannot be read as plain files.",
        effect=NOTHING_WRITTEN,
        fix='Configure it as a table source, as in sources = [{table = "PATH"}], or append its path to load its rows'
        " once.",
        is_delta_table=True,
    )


@contextlib.contextmanager
def _open_file(file: File) -> Iterator[Any]:
    """Open a file's raw bytes for reading at any position."""
    with _translate_read_errors(file), input_access.open_file(file.path) as stream:
        yield stream


@contextlib.contextmanager
def _translate_read_errors(file: File) -> Iterator[None]:
    try:
        yield
    except FileNotFoundError as error:
        raise NotFound(
            f"{file.path} was removed after the directory was listed. The file was not appended. Run again."
        ) from error
    except OSError as error:
        raise NotReady(
            f"{file.path} cannot be read: {error}. The file was not appended.",
            fix=f"To skip it, add its name to {locate_source_option('exclude')}.",
        ) from error


def _read_blocks(stream: Any, limit: int) -> Iterator[bytes]:
    while limit and (block := stream.read(min(BLOCK_BYTES, limit))):
        limit -= len(block)
        yield block


def fingerprint_file(file: File, limit: int = sys.maxsize) -> Fingerprint:
    """Fingerprint a file, or its first ``limit`` bytes, in one read."""

    def hash_in_spark(spark: SparkSession) -> Fingerprint:
        size = min(limit, file.size)
        return Fingerprint(*spark_files.hash_file(spark, file.path, limit=size, head=MAX_HEADER_BYTES, tail=TAIL_BYTES))

    with _translate_read_errors(file):
        return input_access.access(file.path, lambda: _fingerprint_directly(file, limit), hash_in_spark)


def _fingerprint_directly(file: File, limit: int) -> Fingerprint:
    digest = hashlib.sha256()
    head = b""
    tail = b""
    with input_access.open_directly(file.path) as stream:
        for block in _read_blocks(stream, limit):
            head = head or block[:MAX_HEADER_BYTES]
            tail = block[-TAIL_BYTES:]
            digest.update(block)
    return Fingerprint(digest.hexdigest(), head, tail)


def hash_unpacked(file: File) -> UnpackedContent | None:
    """Hash what a compressed file holds. Return None if it cannot be unpacked."""
    digest = hashlib.sha256()
    size = 0
    tail = b""
    with _open_file(file) as stream, contextlib.suppress(OSError, ValueError):
        for block in _read_blocks(decompress(stream, file.name), MAX_UNPACKED_RATIO * file.size):
            size += len(block)
            tail = block[-TAIL_BYTES:]
            digest.update(block)
        # What lies beyond the limit may differ, so only the same compressed bytes count as equal.
        is_whole = size < MAX_UNPACKED_RATIO * file.size
        return UnpackedContent(Unpacked(size, digest.hexdigest() if is_whole else fingerprint_file(file).digest), tail)
    return None


def ends_line(file: File, size: int) -> bool:
    """Return whether a file's first ``size`` bytes end with a line break, or are followed by one."""
    with _open_file(file) as stream:
        around = stream.read_at(2, size - 1) if stream.size() >= size else b""
    return b"\n" in around or b"\r" in around


def list_changed(files: Sequence[File]) -> list[File]:
    """Return those files of one listing whose size or modification time has changed since."""
    if not files:
        return []
    directory = files[0].path.removesuffix(files[0].name)

    def compare_in_spark(spark: SparkSession) -> list[File]:
        try:
            entries = spark_files.scan(spark, directory, recursive=any("/" in file.name for file in files))
        except FileNotFoundError:
            entries = []
        states = {(entry.name, entry.size, entry.modified) for entry in entries}
        return [file for file in files if states.isdisjoint((file.name, file.size, time) for time in _list_times(file))]

    return input_access.access(directory, lambda: [file for file in files if not is_unchanged(file)], compare_in_spark)


def _list_times(file: File) -> tuple[int, ...]:
    """List a file's time in each precision in which another request may report it."""
    # Hadoop has milliseconds. So has MinIO's listing, but the header of a single object has whole seconds.
    return tuple(file.modified // unit * unit for unit in (1, 10**6, 10**9))


def is_unchanged(file: File) -> bool:
    """Return whether a file that this process can open still has its listed size and modification time."""
    from pyarrow import fs

    system, path = open_filesystem(file.path)
    info = system.get_file_info(path)
    times = (file.modified,) if to_local_path(file.path) else _list_times(file)
    return info.type == fs.FileType.File and int(info.size) == file.size and int(info.mtime_ns or 0) in times
