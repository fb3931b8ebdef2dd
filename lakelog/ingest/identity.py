"""Identify input files by name and content, never by time, to derive the idempotency token of a rerunnable job."""

from __future__ import annotations

import glob
import hashlib
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, NotFound, Refused
from lakelog.model.names import to_local_path
from lakelog.storage.filesystem import open_filesystem

BLOCK_BYTES = 1 << 20
# Hadoop glob syntax that Python's glob lacks. Such patterns are left to Spark.
HADOOP_GLOB = re.compile(r"[{}\\]|\[\^")


def expand_glob(path: str) -> list[str]:
    """Expand a local glob pattern to sorted paths, excluding hidden files.

    An existing path, a pattern without matches and a remote URI are returned unchanged.
    """
    local = to_local_path(path)
    if local is None or os.path.exists(local) or HADOOP_GLOB.search(local):
        return [path]
    matches = sorted(match for match in glob.glob(local) if not is_hidden(os.path.basename(match)))
    return [f"{path.removesuffix(local)}{match}" for match in matches] or [path]


def is_hidden(name: str) -> bool:
    """Return whether Spark skips this name: ``.x``, ``_x`` (but not a partition, ``_day=1``) or ``x._COPYING_``."""
    return name.startswith(".") or (name.startswith("_") and "=" not in name) or name.endswith("._COPYING_")


@dataclass(frozen=True)
class InputIdentity:
    """The identity of a set of input files.

    Attributes:
        text: Equal for files with the same names and content in read order, which is by path, not argument order.
        paths: The paths as given.
        seen: The location, size and modification time of each visible file when the identity was computed.
        as_given: The identity in argument order, if that differs from ``text``.
    """

    text: str
    paths: tuple[str, ...] = field(default=(), compare=False)
    seen: tuple[tuple[str, int, int], ...] = field(default=(), compare=False)
    as_given: str | None = field(default=None, compare=False)

    def in_order(self, file_order: str | None) -> InputIdentity:
        """Return the identity under a ``file_order`` option. The same files in another order are another input."""
        if file_order != "given" or self.as_given is None:
            return self
        return replace(self, text=f"given:{self.as_given}", as_given=None)

    def require_unchanged(self, *, may_add: bool = False) -> None:
        """Check that the files are unchanged. Call this after reading them and before writing.

        Raises:
            Refused: A file was changed or removed since the identity was computed (SOURCE_CHANGED). Without
                ``may_add``, a new file counts too.
        """
        try:
            current = {(file.place, file.size, file.modified) for file in _list_files(self.paths) if not file.hidden}
        except NotFound:
            current = set()
        changed = set(self.seen) - current
        if not may_add:
            changed |= current.difference(self.seen)
        if changed:
            raise build_changed_error(min(changed)[0])


def build_changed_error(file: str) -> Refused:
    """Build the error for an input file that changed during an append."""
    return Refused(
        f"{file} changed while it was being read.",
        effect=NOTHING_WRITTEN,
        fix="Retry when the file is complete.",
        name="SOURCE_CHANGED",
        file=file,
    )


@dataclass(frozen=True)
class _File:
    """An input file: its full location (``place``), its path within ``system``, and its mtime in nanoseconds."""

    place: str
    system: Any
    path: str
    name: str
    size: int
    modified: int
    hidden: bool

    def line(self) -> bytes:
        """Return the name, size and content digest as one line."""
        content = hashlib.sha256()
        with self.system.open_input_stream(self.path, compression=None) as stream:
            while block := stream.read(BLOCK_BYTES):
                content.update(block)
        return f"{self.name}\t{self.size}\t{content.hexdigest()}\n".encode()


def identify_files(paths: Sequence[str]) -> InputIdentity:
    """Compute an identity from the names, sizes and SHA-256 digests of files. Directories are expanded.

    Raises:
        NotFound: A path does not exist.
    """
    all_files = _list_files(paths)
    in_argument_order = [file.line() for file in all_files]
    in_read_order = [
        line for _, line in sorted(zip(all_files, in_argument_order, strict=True), key=lambda pair: pair[0].place)
    ]
    text = _format_identity(sorted(paths, key=normalize_path), in_read_order)
    as_given = _format_identity(paths, in_argument_order)
    seen = tuple((file.place, file.size, file.modified) for file in all_files if not file.hidden)
    return InputIdentity(text, tuple(paths), seen, None if as_given == text else as_given)


def _format_identity(paths: Sequence[str], lines: Sequence[bytes]) -> str:
    first = paths[0].rstrip("/").rsplit("/", 1)[-1] if paths else ""
    return f"{first[:200]}:{len(paths)}:{hashlib.sha256(b''.join(lines)).hexdigest()}"


def normalize_path(location: str) -> str:
    """Normalize a path for sorting."""
    local = to_local_path(location)
    return location.rstrip("/") if local is None else os.path.abspath(local)


def _list_files(paths: Sequence[str]) -> list[_File]:
    """List the files under each path, sorted. Raises `NotFound` if a path does not exist."""
    from pyarrow import fs

    listed = []
    for location in paths:
        system, path = open_filesystem(location)
        info = system.get_file_info(path)
        entries = [info]
        if info.type == fs.FileType.Directory:
            entries = system.get_file_info(fs.FileSelector(path, recursive=True))
        if info.type == fs.FileType.NotFound:
            raise NotFound(
                f"{location}: there is no such file. Patterns are expanded only on the local disk; on other file"
                " systems, list the files."
            )
        files = [entry for entry in entries if entry.type == fs.FileType.File]
        for entry in sorted(files, key=lambda entry: str(entry.path)):
            relative = str(entry.path)[len(path.rstrip("/")) :]
            place = normalize_path(location) + relative
            modified = int(entry.mtime_ns or 0)
            hidden = any(map(is_hidden, relative.split("/")))
            listed.append(_File(place, system, entry.path, entry.base_name, int(entry.size), modified, hidden))
    return listed
