"""Open a snapshot without a JVM."""

from __future__ import annotations

from lakelog.metadata.control_rows import collect_control_rows
from lakelog.metadata.snapshot_registry import SnapshotEntry
from lakelog.model.names import TableRef
from lakelog.snapshots import time_travel
from lakelog.storage.deltars.table import Table


def open_snapshot(topic: str, root: str, silver: TableRef, entry: SnapshotEntry) -> Table:
    """Open a snapshot's data: a version of the latest table, or the snapshot's separate copy.

    Raises:
        NotFound: The version has expired, or the latest table has been recreated (SNAPSHOT_NOT_FOUND).
    """
    copy = entry.table(root)
    if copy is not None:
        return Table(copy)
    table = Table(silver, entry.version)
    time_travel.require_matching_progress(topic, entry, collect_control_rows(table))
    return table
