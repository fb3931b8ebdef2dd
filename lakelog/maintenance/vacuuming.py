"""Decide whether a run's maintenance vacuums a table.

VACUUM lists all files of a table, and takes several Spark jobs even if it deletes none. Runs therefore vacuum once a
week, and in between only the tables for which waiting would matter. An explicit ``maintain`` always vacuums, and so
does the completion of an erasure.
"""

from __future__ import annotations

from lakelog.maintenance.facts import RECENT_COMMITS, TableFacts
from lakelog.model.durations import parse_delta_interval_ms
from lakelog.storage.file_changes import estimate_leftover_bytes

INTERVAL_MS = 7 * 86_400_000
RETENTION = "delta.deletedFileRetentionDuration"
# A table is vacuumed sooner if it has left old files of this fraction of its size since, and at least so many bytes.
LEFTOVER_FRACTION = 0.1
MIN_LEFTOVER_BYTES = 64 << 20


def can_wait(facts: TableFacts) -> bool:
    """Return whether a table's VACUUM can wait for the weekly one.

    It cannot if its owner keeps old files for less than a week, or if it writes so much that they would pile up.
    """
    retention = parse_delta_interval_ms(facts.detail["properties"].get(RETENTION))
    if retention is not None and retention < INTERVAL_MS:
        return False
    leftover = 0
    for commit in facts.commits:
        if commit["operation"].startswith("VACUUM"):
            break
        leftover += estimate_leftover_bytes(commit)
    else:
        if len(facts.commits) == RECENT_COMMITS:
            return False
    return leftover < max(MIN_LEFTOVER_BYTES, LEFTOVER_FRACTION * facts.size)
