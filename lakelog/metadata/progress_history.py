"""Walk back through the merge progress of the latest table's versions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from lakelog.errors import Damaged, NotFound
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT, get_metadata, preserves_data
from lakelog.metadata.control_rows import collect_control_rows
from lakelog.metadata.progress import Progress, open_silver, parse_commit_progress, parse_control_rows
from lakelog.model.topic_log import TopicLog
from lakelog.storage.reader import TableReader

# The number of commits that are read before the rest of the history is.
RECENT_COMMITS = 30


@dataclass(frozen=True)
class VersionRange:
    """The versions from ``first`` to ``last``, which have the same live rows. ``progress`` is None if unreadable."""

    first: int
    last: int
    progress: Progress | None


def walk_back(log: TopicLog) -> Iterator[VersionRange]:
    """Yield the states of the latest table, newest first, as far back as its history goes."""
    silver = open_silver(log)
    last = None
    for commit in _read_commits(silver):
        version = int(commit["version"])
        last = version if last is None else last
        if preserves_data(commit) or get_metadata(commit).get("lakelog") in ("clean", "maintain"):
            continue
        yield VersionRange(version, last, parse_commit_progress(commit) or _read_progress(silver, version))
        last = None
    if last is not None:
        # The commit that wrote the oldest state has expired.
        yield VersionRange(version, last, _read_progress(silver, last))


def _read_progress(silver: TableReader, version: int) -> Progress | None:
    with contextlib.suppress(Damaged, NotFound):
        return parse_control_rows(silver.ref, collect_control_rows(silver.at_version(version)), version)
    return None


def _read_commits(table: TableReader) -> Iterator[Any]:
    recent = table.history(RECENT_COMMITS)
    yield from recent
    if len(recent) == RECENT_COMMITS:
        yield from (row for row in table.history(FULL_HISTORY_LIMIT) if row["version"] < recent[-1]["version"])
