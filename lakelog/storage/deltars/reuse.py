"""Open each version of a local table only once.

delta-rs lists ``_delta_log`` and replays it whenever it opens a table, which costs more than most reads of metadata.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.names import TableRef, to_local_path
from lakelog.storage import commit_file
from lakelog.storage.commit_file import CommitFile
from lakelog.storage.deltars.opening import open_table

if TYPE_CHECKING:
    from deltalake import DeltaTable

# A topic has three tables.
MAX_TABLES = 3000
# The newest version that was opened of each table. Its commit file tells it from that of a recreated table.
_opened: dict[TableRef, tuple[CommitFile, DeltaTable]] = {}


def open_or_reuse(ref: TableRef, at: int | None) -> DeltaTable:
    """Do what `open_table` does, for a caller that neither writes through the result nor moves it to a version."""
    if to_local_path(ref.path or "") is None:
        return open_table(ref, at)
    if (known := _opened.get(ref)) is not None:
        commit, table = known
        find = commit_file.get_if_latest if at is None else commit_file.find_commit
        if at in (None, commit.version) and find(None, ref, commit.version) == commit:
            return table
    table = open_table(ref, at)
    if latest := commit_file.get_if_latest(None, ref, int(table.version())):
        if len(_opened) >= MAX_TABLES:
            _opened.clear()
        _opened[ref] = latest, table
    return table


def forget_opened(ref: TableRef) -> None:
    """Make the next read list the Delta log. A mounted file system may deny for a while that a new commit exists."""
    _opened.pop(ref, None)
