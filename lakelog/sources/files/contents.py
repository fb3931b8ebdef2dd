"""The digests of a directory's files, read on demand and at most once. This is all the I/O that a plan can cause."""

from __future__ import annotations

import functools

from lakelog.ingest.files.tasks import get_codec
from lakelog.log.ledger import LedgerEntry, Unpacked
from lakelog.sources.files.listing import File, fingerprint_file, hash_unpacked

# The number of files whose first bytes stay in memory.
MAX_HEADS = 2000


class Contents:
    """A cache of file digests, shared by one plan and its appends."""

    def __init__(self) -> None:
        self._fingerprint = functools.lru_cache(MAX_HEADS)(fingerprint_file)
        self._hash_unpacked = functools.cache(hash_unpacked)

    def hash(self, file: File) -> str:
        """Return the digest of a file's bytes."""
        return self._fingerprint(file).digest

    def hash_start(self, file: File, size: int) -> str:
        """Return the digest of a file's first ``size`` bytes, which shows whether a loaded file has only grown."""
        return self._fingerprint(file, size).digest

    def hash_unpacked(self, file: File) -> Unpacked | None:
        """Return the size and digest of the uncompressed content, or None if the file is damaged or not compressed."""
        return self._hash_unpacked(file) if get_codec(file.name) else None

    def read_head(self, file: File) -> bytes:
        """Return a file's first bytes."""
        return self._fingerprint(file).head

    def build_entry(self, file: File, delivery: str, revision: int = 0) -> LedgerEntry:
        """Describe a file of the named delivery for the ledger."""
        return LedgerEntry(
            name=file.name,
            size=file.size,
            content=self.hash(file),
            modified=file.modified,
            revision=revision,
            unpacked=self.hash_unpacked(file),
            dump="" if delivery == file.name else delivery,
        )
