"""What a directory has that its ledger lacks. Unlike a plan, these answers need no order, so they cannot stop."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from lakelog.latest.erasure.erased_inputs import Positions, combine_positions, list_positions
from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.topic_log import TopicLog
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import File
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.protocol import Removed


def _list_unloaded(log: TopicLog, source: DirectorySettings) -> list[File]:
    """List the new and changed files, including those that are incomplete or still have a temporary name."""
    entries = ledger.read_entries(log, *source.identities)
    files = []
    for file in replace(source, pinned=None).list_files():
        entry = entries.get(file.name)
        if entry is not None and (entry.size, entry.modified) == (file.size, file.modified):
            continue
        is_wanted = source.takes(file.name) or source.is_unfinished(file.name)
        if file.size and is_wanted and not source.excludes(file.name):
            files.append(file)
    return files


def list_waiting(log: TopicLog, source: DirectorySettings) -> Positions:
    """Name each file that is not loaded by its path and by its content. Cost: reads those files."""
    files = _list_unloaded(log, source)
    contents = Contents()
    contents.read_ahead(files)
    return combine_positions(list_positions(source.identity, contents.build_entry(file, file.name)) for file in files)


def judge_removed(log: TopicLog, source: DirectorySettings, removed: Sequence[LedgerRow]) -> Removed:
    """Say whether the directory still has files that a restore removed, under any name, or has a corrected one."""
    files = {file.name: file for file in _list_unloaded(log, source)}
    contents = Contents()
    # Of the deliveries under one name, only the last can still be there.
    last = {row.name: ledger.to_entry(row) for row in sorted(removed, key=lambda row: row.revision)}
    verdict = Removed.GONE
    for name, entry in last.items():
        if name in files and not _starts_with(files[name], entry, contents):
            return Removed.CORRECTED
        if name in files or any(_is_copy(file, entry, contents) for file in files.values()):
            verdict = Removed.WAITING
    return verdict


def _starts_with(file: File, entry: LedgerEntry, contents: Contents) -> bool:
    """Return whether a file has all rows of an entry, as it does if it is unchanged or has only grown."""
    if _is_copy(file, entry, contents):
        return True
    return file.size > entry.size and contents.hash_start(file, entry.size) == entry.content


def _is_copy(file: File, entry: LedgerEntry, contents: Contents) -> bool:
    size, digest = entry.unpacked or (entry.size, entry.content)
    if unpacked := contents.hash_unpacked(file):
        return unpacked.digest == digest
    return file.size == size and contents.hash(file) == digest
