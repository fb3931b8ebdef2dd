"""The digests of a directory's files, read on demand and at most once. This is all the I/O that a plan can cause."""

from __future__ import annotations

import contextlib
import contextvars
import functools
import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from lakelog.errors import LakelogError
from lakelog.ingest.files.tasks import get_codec
from lakelog.log.ledger import LedgerEntry, Unpacked
from lakelog.sources.files.listing import File, fingerprint_file, hash_unpacked
from lakelog.storage import input_access, offered_session

# The number of files whose first bytes stay in memory.
MAX_HEADS = 2000
# Reading, unpacking and hashing release Python's lock, and a thread that waits for an object store needs no core.
THREADS = min(2 * (os.cpu_count() or 1), 32)
# Below this many bytes, starting threads takes longer than it saves.
MIN_PARALLEL_BYTES = 1 << 20
# What may follow a final line break: the rest of a wide character, spaces, or the end-of-file mark of DOS.
PADDING = b"\0 \x1a"


class Contents:
    """A cache of file digests, shared by one plan and its appends."""

    def __init__(self) -> None:
        self._fingerprint = functools.lru_cache(MAX_HEADS)(fingerprint_file)
        self._hash_unpacked = functools.cache(hash_unpacked)

    def read_ahead(self, files: Sequence[File], *, only_unpacked: bool = False) -> None:
        """Compute in parallel the digests that are about to be asked for.

        A file that needs Spark or cannot be read is left to the call that asks, which reports errors in their order.
        """
        tasks: list[tuple[Callable[[File], object], File]] = [
            (self._hash_unpacked, file) for file in files if get_codec(file.name)
        ]
        if not only_unpacked:
            tasks += [(self._fingerprint, file) for file in files[:MAX_HEADS]]
        if len(tasks) < 2 or sum(file.size for _, file in tasks) < MIN_PARALLEL_BYTES:
            return
        spark = offered_session.get_running()
        if spark is not None and not input_access.can_open_directly(spark, tasks[0][1].path):
            return
        pool = ThreadPoolExecutor(THREADS, thread_name_prefix="lakelog-hash")
        try:
            calls = [functools.partial(_read_directly, read, file) for read, file in tasks]
            for future in [pool.submit(contextvars.copy_context().run, call) for call in calls]:
                future.result()
        finally:
            pool.shutdown(wait=False, cancel_futures=True)

    def hash(self, file: File) -> str:
        """Return the digest of a file's bytes."""
        return self._fingerprint(file).digest

    def hash_start(self, file: File, size: int) -> str:
        """Return the digest of a file's first ``size`` bytes, which shows whether a loaded file has only grown."""
        return self._fingerprint(file, size).digest

    def hash_unpacked(self, file: File) -> Unpacked | None:
        """Return the size and digest of the uncompressed content, or None if the file is damaged or not compressed."""
        content = self._hash_unpacked(file) if get_codec(file.name) else None
        return None if content is None else content.unpacked

    def has_final_break(self, file: File) -> bool:
        """Return whether a file's uncompressed content ends with a line break, in any encoding."""
        content = self._hash_unpacked(file) if get_codec(file.name) else self._fingerprint(file)
        return content is not None and content.tail.rstrip(PADDING).endswith((b"\n", b"\r"))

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
            has_final_break=self.has_final_break(file),
        )


def _read_directly(read: Callable[[File], object], file: File) -> None:
    with offered_session.offer_session(None), contextlib.suppress(LakelogError):
        read(file)
