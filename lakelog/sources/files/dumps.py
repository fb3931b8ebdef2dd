"""Recognize files that each hold a whole table. Appended as changes, such files would never delete a missing row."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Sequence

from lakelog.checks.unsynced_dumps import MIN_KEYS, MIN_SHARE
from lakelog.errors import LakelogError
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.sources.files.deliveries import group_by_date
from lakelog.sources.files.file_rows import read_rows
from lakelog.sources.files.listing import File

Keys = Sequence[tuple[str, ...]]
# The number of rows that are compared.
MAX_ROWS = 20_000
# The number of one date's files whose keys are read.
MAX_PARTS = 8


def describe_dumps(earlier: File, later: File, options: FileOptions, keys: Sequence[str]) -> str | None:
    """Say why two consecutive files look like full dumps, or return None if they do not."""
    # Sizes that differ this much rule it out without a read.
    if not earlier.size / 2 <= later.size <= earlier.size * 2:
        return None
    if len(known := read_keys(earlier, options, keys)) < MIN_KEYS:
        return None
    return _compare(earlier.name, known, later.name, read_keys(later, options, keys))


def describe_last_dumps(files: Sequence[File], options: FileOptions, keys: Sequence[str]) -> str | None:
    """Apply `describe_dumps` to the last two files that have rows. An empty or unreadable one shows nothing."""
    with_rows = (file for file in reversed(files) if read_keys(file, options, keys, limit=1))
    newest = list(itertools.islice(with_rows, 2))
    if len(newest) < 2:
        return None
    return describe_dumps(newest[1], newest[0], options, keys) or _describe_last_dates(files, options, keys)


def _describe_last_dates(files: Sequence[File], options: FileOptions, keys: Sequence[str]) -> str | None:
    """Say why the files of the last two dates look like two dumps in parts, or return None if they do not."""
    dates = group_by_date(files)[-2:]
    if len(dates) < 2 or len(dates[1].files) < 2:
        return None
    earlier, later = (
        [key for file in date.files[:MAX_PARTS] for key in read_keys(file, options, keys)] for date in dates
    )
    return _compare(dates[0].name, earlier, dates[1].name, later)


def read_keys(file: File, options: FileOptions, keys: Sequence[str], limit: int = MAX_ROWS) -> Keys:
    """Return the keys of a file's first rows as text. An unreadable file has no keys; its load reports the error."""
    with contextlib.suppress(LakelogError):
        rows = read_rows(file, options, keys, limit).rename(options.aliases).rows
        names = {fold_name(name): name for row in rows[:1] for name in row}
        return [tuple(str(row.get(names.get(fold_name(key), key))) for key in keys) for row in rows]
    return []


def _compare(earlier_name: str, earlier: Keys, later_name: str, later: Keys) -> str | None:
    shared = len(set(earlier) & set(later))
    is_unique = all(len(set(keys)) == len(keys) for keys in (earlier, later))
    if not is_unique or shared < max(MIN_KEYS, MIN_SHARE * len(earlier)):
        return None
    return f"{later_name} looks like a full dump: it repeats {shared:,} of {len(earlier):,} keys of {earlier_name}."
