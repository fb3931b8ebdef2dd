"""Time travel with delta-rs, limited to the table's file retention as in Spark."""

from __future__ import annotations

import datetime

from lakelog.errors import Damaged, NotFound
from lakelog.model.durations import parse_delta_interval_ms
from lakelog.model.names import TableRef
from lakelog.storage.deltars.table import Table

# The table property for the retention of removed files, and Delta's default.
RETENTION = "delta.deletedFileRetentionDuration"
DEFAULT_RETENTION = "interval 1 week"


def open_table_at(ref: TableRef, point: int | datetime.datetime, *, now: int) -> Table:
    """Open a table at a version or timestamp that is not protected by a snapshot.

    Args:
        point: The version or timestamp.

    Raises:
        NotFound: The version does not exist, or is a past version older than the retention (SNAPSHOT_NOT_FOUND).

    Cost: also opens the current version, and the commit file of the requested one.
    """
    table = Table(ref, Table(ref).find_version_at(point) if isinstance(point, datetime.datetime) else point)
    try:
        current = Table(ref)
    except Damaged:
        return table
    retention = current.properties.get(RETENTION, DEFAULT_RETENTION)
    retention_ms = parse_delta_interval_ms(retention)
    committed = table.read_commit_time()
    if (
        table.version >= current.version
        or retention_ms is None
        or committed is None
        or committed >= (now - retention_ms) / 1000
    ):
        return table
    raise NotFound(
        f"{ref}: that version cannot be read any more or does not exist: version {table.version} is older than"
        f" {RETENTION} ({retention}). Use a snapshot, or a later version or timestamp.",
        name="SNAPSHOT_NOT_FOUND",
    )
