"""Time travel with delta-rs, limited to the table's file retention as in Spark."""

from __future__ import annotations

import datetime
import re

from lakelog.errors import Damaged, NotFound
from lakelog.model.names import TableRef
from lakelog.storage.deltars.table import Table

# The table property for the retention of removed files, and Delta's default.
RETENTION, DEFAULT_RETENTION = "delta.deletedFileRetentionDuration", "interval 1 week"
UNIT_SECONDS = {
    "week": 604_800.0,
    "day": 86_400.0,
    "hour": 3600.0,
    "minute": 60.0,
    "second": 1.0,
    "millisecond": 1e-3,
    "microsecond": 1e-6,
}
INTERVAL_PART = re.compile(rf"(\d+)\s+({'|'.join(UNIT_SECONDS)})s?\s*")


def open_table_at(ref: TableRef, point: int | datetime.datetime, *, now: int) -> Table:
    """Open a table at a version or timestamp that is not protected by a snapshot.

    Args:
        ref: The table.
        point: The version or timestamp.
        now: The current time in milliseconds.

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
    retention_seconds, committed = parse_interval(retention), table.read_commit_time()
    if (
        table.version >= current.version
        or retention_seconds is None
        or committed is None
        or committed >= now / 1000 - retention_seconds
    ):
        return table
    raise NotFound(
        f"{ref}: that version cannot be read any more or does not exist: version {table.version} is older than"
        f" {RETENTION} ({retention}). Use a snapshot, or a later version or timestamp.",
        name="SNAPSHOT_NOT_FOUND",
    )


def parse_interval(interval: str) -> float | None:
    """Convert a Delta interval such as ``interval 1 week`` to seconds. Return None if it cannot be parsed."""
    text = re.sub(r"^\s*interval\s+", "", interval.lower())
    if not re.fullmatch(rf"(?:{INTERVAL_PART.pattern})+", text):
        return None
    return sum(int(number) * UNIT_SECONDS[unit] for number, unit in INTERVAL_PART.findall(text))
