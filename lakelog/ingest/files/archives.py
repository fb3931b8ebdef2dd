"""Read the data file in a zip archive as a stream. Nothing is unpacked to disk.

This module is shipped to executors, so it imports nothing from lakelog.
"""

from __future__ import annotations

import io
import lzma
import zipfile
import zlib
from typing import IO, Any

DATA_ENDINGS = (".csv", ".tsv", ".json", ".jsonl", ".ndjson")
# What zipfile raises for a damaged archive, a password or an unknown compression method.
ZIP_ERRORS = (zipfile.BadZipFile, zlib.error, lzma.LZMAError, EOFError, RuntimeError)


class ArchiveError(ValueError):
    """An intact archive does not hold exactly one readable data file."""


def choose_member(archive: zipfile.ZipFile) -> str:
    """Return the name of an archive's data file. A README beside it, and the hidden files of macOS, do not count."""
    names = [name for name in archive.namelist() if name.rpartition("/")[2][:1] not in ("", ".")]
    names = [name for name in names if name.lower().endswith(DATA_ENDINGS)] or names
    if len(names) != 1:
        listed = ", ".join(names[:5]) or "none"
        raise ArchiveError(f"a zip archive must hold one CSV or JSON file, and this one has {listed}. Unpack it")
    if archive.getinfo(names[0]).flag_bits & 1:
        raise ArchiveError(f"{names[0]} is protected by a password. Unpack it")
    return names[0]


class ZippedFile(io.RawIOBase):
    """The unpacked bytes of an archive's data file. As with gzip, all errors are raised by reads."""

    def __init__(self, source: IO[bytes]) -> None:
        self._source = source
        self._member: IO[bytes] | None = None

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Unpack the next bytes."""
        try:
            if self._member is None:
                archive = zipfile.ZipFile(self._source)
                self._member = archive.open(choose_member(archive))
            data = self._member.read(len(buffer))
        except ZIP_ERRORS as error:
            raise OSError(str(error)) from error
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        """Close the archive."""
        self._source.close()
        super().close()
