"""Count the retention of a state of the latest table from when it was replaced.

VACUUM does so too: it keeps a file for the retention after its removal. Delta's time travel counts from a version's own
commit instead, so it rejects the last state of a quiet table as soon as another one follows.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from lakelog.errors import NotFound
from lakelog.metadata.commit_metadata import FULL_HISTORY_LIMIT, get_metadata, preserves_data
from lakelog.model.durations import parse_delta_interval_ms
from lakelog.model.names import TableRef
from lakelog.storage import history, tables
from lakelog.storage.deltars.time_travel import DEFAULT_RETENTION, RETENTION
from lakelog.storage.reader import TableReader, open_table

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

HISTORY_PAGES = (100, 2000, FULL_HISTORY_LIMIT)


def iterate_commits(table: TableReader) -> Iterator[Any]:
    """Yield a table's commits, newest first. The history is read in growing pages."""
    below = tables.MAX_VERSION
    for limit in HISTORY_PAGES:
        page = table.history(limit)
        yield from [commit for commit in page if commit["version"] < below]
        if len(page) < limit:
            return
        below = min(below, page[-1]["version"])


def keeps_live_rows(commit: Any) -> bool:
    """Return whether a commit leaves the live rows of the latest or the published table as they are."""
    return preserves_data(commit) or get_metadata(commit).get("lakelog") in ("clean", "maintain")


def compute_age_ms(commit: Any) -> int:
    """Return a commit's age by the system's clock, which Delta's retention uses."""
    return time.time_ns() // 1_000_000 - int(commit["timestamp"].timestamp() * 1000)


def read_retention_ms(table: TableReader) -> int:
    """Return how long a table keeps the files of a replaced state."""
    return parse_delta_interval_ms(table.properties.get(RETENTION, DEFAULT_RETENTION)) or 0


def find_retained_version(spark: SparkSession | None, table: TableRef, version: int) -> int | None:
    """Return the last version with the live rows of ``version``, or None if that state is unknown or has expired.

    The files of the state's earlier versions may have been compacted and vacuumed.
    """
    reader = open_table(spark, table)
    retention_ms = read_retention_ms(reader)
    last = None
    for commit in iterate_commits(reader):
        if commit["version"] < version:
            break
        if last is None:
            last = int(commit["version"])
        if commit["version"] == version:
            return last
        if not keeps_live_rows(commit):
            if compute_age_ms(commit) > retention_ms:
                break
            last = None
        elif commit["version"] == version + 1:
            return last
    return None


def read_retained(spark: SparkSession, table: TableRef, version: int | None) -> DataFrame:
    """Read the current version, or one whose state was replaced within the retention.

    Raises:
        NotFound: The version has expired or does not exist (SNAPSHOT_NOT_FOUND).
    """
    try:
        return tables.read(spark, table, version)
    except NotFound:
        if version is None or find_retained_version(spark, table, version) is None:
            raise
    return history.read_pinned(spark, table, version)
