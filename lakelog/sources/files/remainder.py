"""Compare the files that a directory still has with the files that a topic has loaded."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NotFound
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.sources.files import inherited
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import File, list_files
from lakelog.sources.files.name_order import strip_codec
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.remainder import Remainder

if TYPE_CHECKING:
    from lakelog.api.topic import Topic


def find_remaining_files(topic: Topic, source: DirectorySettings) -> Remainder:
    """List the loadable files of a directory, and find the reverted files among them."""
    files = _list_loadable(source)
    known = {entry.name: entry for entry in inherited.list_unrecorded(topic, source)}
    known |= ledger.read_entries(topic.log, *source.identities)
    reverted = [known[file.name] for file in files if _is_reverted(known.get(file.name), file)]
    return Remainder(has_all_rows=bool(source.sync), files=files, reverted_files=reverted)


def _list_loadable(source: DirectorySettings) -> list[File]:
    try:
        files = list_files(source.directory, recursive=source.recursive)
    except NotFound:
        return []
    return [
        file
        for file in files
        if source.takes(file.name) and not source.excludes(file.name) and not source.is_unfinished(file.name)
    ]


def list_missing(entries: Sequence[LedgerEntry], present: Sequence[File]) -> list[LedgerEntry]:
    """List the loaded files that are not present, neither compressed nor under another name."""
    names = {strip_codec(file.name) for file in present}
    absent = [item for item in entries if not (item.reverted or item.skipped or strip_codec(item.name) in names)]
    sizes = {entry.size for entry in absent}
    contents = Contents()
    digests = {contents.hash(file) for file in present if file.size in sizes}
    return [entry for entry in absent if entry.content not in digests]


def list_overwritten(entries: Sequence[LedgerEntry], present: Sequence[File]) -> list[LedgerEntry]:
    """List the earlier deliveries under a name that are neither in another file nor the start of the current file."""
    contents = Contents()

    def has_content(file: File, earlier: LedgerEntry) -> bool:
        if file.name == earlier.name and file.size > earlier.size:
            return contents.hash_start(file, earlier.size) == earlier.content
        return file.size == earlier.size and contents.hash(file) == earlier.content

    def is_lost(earlier: LedgerEntry) -> bool:
        has_rows = not (earlier.reverted or earlier.skipped or earlier.is_empty)
        return has_rows and not any(has_content(file, earlier) for file in present)

    return [earlier for entry in entries for earlier in entry.earlier if is_lost(earlier)]


def _is_reverted(entry: LedgerEntry | None, file: File) -> bool:
    """Return whether a file was reverted, and has been neither corrected nor marked to load again."""
    return entry is not None and entry.reverted and not entry.reload and Contents().hash(file) == entry.content
