"""List the whole dumps in a log. A whole dump was compared with every key, and all its differences were appended."""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from lakelog.ingest.files.name_dates import read_dump_times
from lakelog.log import ledger
from lakelog.log.append_conditions import WHOLE
from lakelog.log.loads import Appends
from lakelog.model.records import as_datetime


@dataclass(frozen=True)
class Dump:
    """A whole dump that is not reverted.

    Attributes:
        id: The id of its load.
        starts: The log end with which it was compared, by partition.
        is_empty: It changed nothing, so the log has only its token or ledger entries.
    """

    id: str
    files: Sequence[str]
    starts: Mapping[int, int]
    appended_ms: int
    is_empty: bool = False

    def follows(self, partition: int, offset: int) -> bool:
        """Return whether it came after the record at an offset."""
        return offset < self.starts.get(partition, 0)


def list_dumps(appends: Appends) -> list[Dump]:
    """List the whole dumps, oldest first."""
    dumps = list(_list_empty_dumps(appends))
    # Retention may have removed a partition's first batch rows.
    ends = {row.partition: row.first for row in appends.rows}
    for batch, rows in reversed(appends.batches.items()):
        if _is_whole(appends, batch):
            starts = ends | {row.partition: row.first for row in rows}
            dumps.append(Dump(batch, rows[0].content["dump"], starts, rows[0].appended_ms))
        ends |= {row.partition: row.end for row in rows}
    return sorted(dumps, key=lambda dump: (dump.appended_ms, sum(dump.starts.values()), not dump.is_empty))


def date_dumps(appends: Appends) -> dict[str, datetime.datetime]:
    """Return the time of each whole dump by its id: the date in its name, or else the time of its load."""
    dumps = list_dumps(appends)
    names = [next((entry.name for entry in appends.get_entries(dump.id) if entry.is_file), "") for dump in dumps]
    times = read_dump_times([dump.files for dump in dumps], names)
    return {dump.id: time or as_datetime(dump.appended_ms) for dump, time in zip(dumps, times, strict=True)}


def _list_empty_dumps(appends: Appends) -> Iterator[Dump]:
    # A copy has its original's tokens, but those dumps came before its records.
    copied_ms = max((row.appended_ms for row in appends.rows if "copy_of" in row.content), default=-1)
    for row in appends.token_rows:
        if row.empty_dump_files is not None and not row.is_reverted and row.appended_ms > copied_ms:
            starts = {index: span.first for index, span in row.spans.items()}
            yield Dump(row.batch, row.empty_dump_files, starts, row.appended_ms, is_empty=True)


def _is_whole(appends: Appends, batch: str) -> bool:
    if not appends.is_dump(batch):
        return False
    content = appends.batches[batch][0].content
    if WHOLE in content:
        return True
    # Releases up to 0.5 wrote no mark, and left out late rows. Without versions, no row is late.
    is_correction = any(entry.compared == ledger.CORRECTION for entry in appends.get_entries(batch))
    return bool(content["dump"]) and not appends.has_versions and not is_correction


def find_last_dump(appends: Appends) -> Dump | None:
    """Return the newest whole dump, unless other records have followed it."""
    dumps = list_dumps(appends)
    if not dumps:
        return None
    last = dumps[-1]
    others = (row for row in appends.rows if row.records and row.batch != last.id)
    return last if all(last.follows(row.partition, row.first) for row in others) else None


def find_repeats(appends: Appends) -> dict[str, str]:
    """Map each empty dump to the load just before it, if that read the same files. Both are reverted together.

    A source repeats a dump in this way after the user has confirmed it with a direct sync.
    """
    repeats = {}
    loads = [load for load in appends.list_loads() if not load.reverted]
    for dump in _list_empty_dumps(appends):
        earlier = (load for load in loads if all(dump.follows(index, span[0]) for index, span in load.offsets.items()))
        last = next(earlier, None)
        if last is None or not dump.files:
            continue
        if all(f"{path}/".startswith(tuple(f"{name}/" for name in last.files)) for path in dump.files):
            repeats[dump.id] = last.id
    return repeats
