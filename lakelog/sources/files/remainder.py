"""Compare the files that a directory still has with the files that a topic has loaded."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NotFound
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.log.reverted_input import list_reverted_files
from lakelog.metadata.tail import scan_log_end
from lakelog.sources.files import inherited
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import File, list_files
from lakelog.sources.files.name_order import strip_codec
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.remainder import Remainder

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def find_remaining_files(topic: TopicContext, source: DirectorySettings) -> Remainder:
    """List the loadable files of a directory, and the reverted files that must stay out of it.

    Those include the files that are absent now, because the user may put an archive back before the next run. They
    also include the files that were reverted in another directory, and have moved to this one.
    """
    files = _list_loadable(source)
    present = {file.name: file for file in files}
    known = {entry.name: entry for entry in inherited.list_unrecorded(topic, source)}
    known |= ledger.read_entries(topic.log, *source.identities)
    reverted = {
        name: entry
        for name, entry in known.items()
        if entry.reverted and not entry.reload and (name not in present or _has_content(present[name], entry))
    }
    for entries in list_reverted_files(topic.log, scan_log_end(topic.log), topic.properties).values():
        for entry in entries:
            if entry.name not in known and entry.name in present and _has_content(present[entry.name], entry):
                reverted[entry.name] = entry
    reverted_files = [reverted[name] for name in sorted(reverted)]
    return Remainder(has_all_rows=bool(source.sync), files=files, reverted_files=reverted_files)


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


def _has_content(file: File, entry: LedgerEntry) -> bool:
    return Contents().hash(file) == entry.content
