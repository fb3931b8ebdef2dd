"""Name the files and positions that a restore takes out of the log, and find those that no source will load again."""

from __future__ import annotations

import functools
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple
from urllib.parse import unquote

from lakelog.errors import InvalidRequest
from lakelog.log import ledger, withdrawn
from lakelog.log.loads import Appends
from lakelog.log.source_positions import TableVersion
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.hints import spell_command
from lakelog.model.loads import SHORT_ID_LENGTH, Load
from lakelog.model.names import parse_table_version
from lakelog.model.results import RemovedInput
from lakelog.model.topic_log import TopicLog
from lakelog.storage.filesystem import open_filesystem
from lakelog.storage.reader import select_if_exists


class Removal(NamedTuple):
    """An input that leaves the log. A source's input has a ledger ``entry``, and its file a ``path``."""

    input: RemovedInput
    is_lost: bool
    entry: LedgerRow | None = None
    path: str | None = None
    # The source will try to read this position again, but no longer has it.
    is_expired: bool = False

    @property
    def is_source_file(self) -> bool:
        """Whether it is a file that a source loaded."""
        return self.entry is not None and self.entry.is_file


class Directories:
    """Looks for files with one listing of each directory."""

    def __init__(self) -> None:
        self._list = functools.cache(_list_names)

    def can_list(self, path: str) -> bool:
        """Return whether this process can list a file's directory."""
        return self._list(path.rpartition("/")[0]) is not None

    def lacks(self, path: str | None) -> bool:
        """Return whether a file is known to be gone."""
        if path is None:
            return False
        directory, _, name = path.rpartition("/")
        names = self._list(directory)
        return names is not None and name not in names


def _list_names(directory: str) -> set[str] | None:
    from pyarrow import fs

    try:
        system, path = open_filesystem(directory or "/")
        return {entry.base_name for entry in system.get_file_info(fs.FileSelector(path, allow_not_found=True))}
    except (InvalidRequest, OSError):
        return None


def locate_directories(appends: Appends) -> dict[str, str]:
    """Return the directory of each source of files. A source with a name shows it only in the paths of its loads."""
    directories: dict[str, str] = {}
    for load in appends.list_loads():
        if load.source is None or load.source in directories:
            continue
        names = [entry.name for entry in appends.get_entries(load.id) if entry.is_file]
        paths = [spelling for path in load.files[:1] for spelling in (path, unquote(path))]
        found = [path.removesuffix(f"/{name}") for path in paths for name in names if path.endswith(f"/{name}")]
        if found:
            directories[load.source] = min(found, key=len)
    for entry in appends.entries:
        kind, _, location = entry.source.partition(" ")
        if kind == "directory" and (location.startswith("/") or "://" in location):
            directories[entry.source] = location
    return directories


def list_removals(appends: Appends, batches: Iterable[str], entries: Sequence[LedgerRow]) -> list[Removal]:
    """Describe what leaves the log, in the order in which it was loaded.

    Args:
        appends: The log before the restore.
        batches: The loads whose records leave.
        entries: The ledger entries that their sources will no longer find.
    """
    loads = {load.id: load for load in appends.list_loads()}
    directories = locate_directories(appends)
    listing = Directories()
    revisions = {(entry.source, entry.name, entry.revision) for entry in entries}
    from_sources = {entry.batch for entry in entries}
    removals = []
    for entry in entries:
        load = loads.get(entry.batch)
        source = entry.source
        if entry.is_file and not entry.is_skipped:
            path = f"{directories[source]}/{entry.name}" if source in directories else None
            is_overwritten = (source, entry.name, entry.revision + 1) in revisions
            removed = RemovedInput(entry.name, source, entry.batch, _count_records(appends, entry.batch, path))
            removals.append(Removal(removed, is_overwritten or listing.lacks(path), entry, path))
        elif load is not None and isinstance(entry.position, TableVersion) and len(load.files) > 1:
            removals += _list_versions(appends, load, entry)
        elif load is not None and load.reverted:
            continue
        elif load is not None and (load.position is not None or not appends.get_entries(load.id)):
            removed = RemovedInput(
                load.position or _name_append(load), source, load.id, _count_records(appends, load.id)
            )
            # A streaming query keeps its position in its own checkpoint.
            removals.append(Removal(removed, source.startswith("stream "), entry))
    for load in (loads[batch] for batch in batches if batch in loads):
        if not appends.get_entries(load.id) and not load.reverted and load.id not in from_sources:
            removed = RemovedInput(_name_append(load), None, load.id, _count_records(appends, load.id))
            removals.append(Removal(removed, is_lost=True))

    ranks = {batch: rank for rank, batch in enumerate(reversed(loads))}
    times = {entry.batch: entry.appended_ms for entry in entries} | {row.batch: row.appended_ms for row in appends.rows}

    def get_place(removal: Removal) -> tuple[int, int, int, str]:
        batch = removal.input.load
        files = loads[batch].files if batch in loads else []
        number = files.index(removal.path) if removal.path in files else len(files)
        return times[batch], ranks.get(batch, len(ranks)), number, removal.input.name

    return sorted(removals, key=get_place)


def _list_versions(appends: Appends, load: Load, entry: LedgerRow) -> Iterator[Removal]:
    """Describe each table version of a shared append, so that the advice reverts only the first."""
    for path in load.files:
        if path in load.reverted_files:
            continue
        records = _count_records(appends, load.id, path)
        removed = RemovedInput(f"version {parse_table_version(path)}", entry.source, load.id, records)
        yield Removal(removed, is_lost=False, entry=entry, path=path)


def _name_append(load: Load) -> str:
    return load.files[0].rpartition("/")[2] if len(load.files) == 1 else f"load {load.id[:SHORT_ID_LENGTH]}"


def _count_records(appends: Appends, batch: str, path: str | None = None) -> int:
    """Count the records of one file, or those of its load if that does not tell its files apart."""
    rows = appends.batches.get(batch, [])
    parts = [part for row in rows for part in row.file_ranges] if path else []
    if len({part.file for part in parts}) < 2:
        return sum(row.records for row in rows)
    return sum(part.records for part in parts if path in (part.file, unquote(str(part.file))))


def find_lost_files(log: TopicLog) -> list[RemovedInput]:
    """Find the files whose records a restore removed, and which have left their directory, oldest first.

    A file no longer counts once it is loaded again or reverted, once its records have left the quarantine, or once a
    newer dump stands for it.
    """
    files = withdrawn.read_withdrawn_files(log)
    listing = Directories()
    newest_dumps = {
        entry.source: entry.dump or entry.name
        for entry in sorted([*files.pending, *files.loaded], key=_get_age)
        if entry.compared == ledger.DUMP
    }
    gone = [
        entry
        for entry in sorted(files.pending, key=_get_age)
        if entry.compared != ledger.DUMP or newest_dumps[entry.source] in (entry.dump, entry.name)
        if listing.lacks(entry.path)
    ]
    groups = _count_quarantined(log) if gone else {}
    lost = []
    for entry in gone:
        is_dump = entry.compared == ledger.DUMP
        own = [
            group
            for group in groups.get(entry.batch, ())
            if is_dump or group["file"] is None or entry.path in (group["file"], unquote(group["file"]))
        ]
        if not own and (entry.records or not is_dump):
            continue
        requeue = None
        # The records of a dump are only its differences from the rows that it met.
        if not is_dump and own[0]["file"] is not None:
            requeue = spell_command("quarantine requeue", log.name, source=own[0]["source"], file=own[0]["file"])
        records = sum(group["records"] for group in own)
        lost.append(RemovedInput(entry.name, entry.source, entry.batch, records, requeue))
    return lost


def _get_age(file: LedgerRow) -> tuple[int, str]:
    return file.modified_ns, file.name


def _count_quarantined(log: TopicLog) -> dict[str, list[dict[str, Any]]]:
    """Count the open records that were removed from the log, for each load by ``file`` and ``source``."""
    query = (
        "SELECT `load`, `file`, source, count(*) AS records FROM t WHERE outcome IS NULL AND `offset` IS NOT NULL"
        " GROUP BY `load`, `file`, source"
    )
    groups: dict[str, list[dict[str, Any]]] = {}
    for group in select_if_exists(log.spark, log.quarantine, query):
        groups.setdefault(group["load"], []).append(group)
    return groups
