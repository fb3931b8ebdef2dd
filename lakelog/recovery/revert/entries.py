"""Plan how a revert changes ledger entries and tokens. Sources without files keep their position, and skip the load."""

from __future__ import annotations

from lakelog.log import ledger
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import LedgerRow, StoredRow
from lakelog.recovery.revert.target import Target, is_named


def plan_entries(target: Target, *, reload: bool) -> list[StoredRow]:
    """Return the rows to rewrite, with their new content. With ``reload``, the files are to be loaded again."""
    appends = target.appends
    reloads = list_reloads(target) if reload else []
    planned: list[StoredRow] = [
        _mark_file(appends, file).with_fields(reload=True) for file in reloads if not file.is_reloading
    ]
    for file in _list_file_entries(target):
        # A plain revert also takes back a pending reload.
        if (file.is_reloading or not file.is_reverted) and file not in reloads:
            planned.append(_mark_file(appends, file))
    for batch in target.choice:
        for row in appends.tokens.get(batch, ()):
            is_file = isinstance(row, LedgerRow) and row.is_file
            if row.empty_dump_files is not None and not is_file and not row.is_reverted:
                planned.append(row.with_fields(reverted=True))
    return planned


def list_reloads(target: Target) -> list[LedgerRow]:
    """List the newest entry under the name of each chosen file, unless a later load with records has the name."""
    chosen = _list_file_entries(target)
    files = [entry for entry in target.appends.entries if entry.is_file]
    files.sort(key=lambda file: (file.revision, file.appended_ms))
    newest = {(file.source, file.name): file for file in files}
    names = {(file.source, file.name) for file in chosen}
    return [file for name, file in newest.items() if name in names and (file in chosen or not file.records)]


def _list_file_entries(target: Target) -> list[LedgerRow]:
    chosen = []
    for batch, paths in target.choice.items():
        files = [entry for entry in target.appends.get_entries(batch) if entry.is_file]
        if paths is not None:
            # Both a.csv and day/a.csv end the path /in/day/a.csv.
            matches = [[file for file in files if is_named(path, file.name)] for path in paths]
            files = [max(named, key=lambda file: len(file.name)) for named in matches if named]
        chosen += files
    return chosen


def _mark_file(appends: Appends, file: LedgerRow) -> LedgerRow:
    """Mark a file as reverted. Without a load in the log, only the file's name can give a correction its place."""
    marked = ledger.mark_reverted(file).without_fields("reload")
    # A copy no longer knows which records came from which file.
    if file.batch in appends.batches or any("copy_of" in row.content for row in appends.rows):
        return marked
    return marked.with_fields(unplaced=True)
