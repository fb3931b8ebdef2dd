"""Read from a commit's metrics how many data files it added and removed. Each operation has its own names for them."""

from __future__ import annotations

from typing import Any, NamedTuple

ADDED = ("numTargetFilesAdded", "numAddedFiles", "numFiles")
REMOVED = ("numTargetFilesRemoved", "numRemovedFiles")
ADDED_BYTES = ("numTargetBytesAdded", "numAddedBytes", "numOutputBytes")
REMOVED_BYTES = "numRemovedBytes"
WRITE = "WRITE"


class FileChanges(NamedTuple):
    """The numbers of data files that a commit added and removed, and the size of the added ones."""

    added: int
    removed: int
    added_bytes: int

    @classmethod
    def of(cls, commit: Any) -> FileChanges:
        """Read a row of the table's history. A write without these metrics, as by delta-rs, is one small file."""
        metrics = {name: int(text) for name, text in (commit["operationMetrics"] or {}).items() if text.isdigit()}

        def find(names: tuple[str, ...], default: int = 0) -> int:
            return next((metrics[name] for name in names if name in metrics), default)

        added = find(ADDED, default=int(commit["operation"] == WRITE))
        removed = find(REMOVED)
        added_bytes = find(ADDED_BYTES)
        copied_rows = metrics.get("numCopiedRows", 0)
        if commit["operation"] == WRITE and copied_rows and metrics.get(REMOVED_BYTES) == 0:
            # A replaceWhere reports each file that gets a deletion vector as written, and its rows as copied.
            rows = max(copied_rows, metrics.get("numOutputRows", 0))
            return cls(added=removed + 1, removed=removed, added_bytes=added_bytes * (rows - copied_rows) // rows)
        return cls(added, removed, added_bytes)


def estimate_leftover_bytes(commit: Any) -> int:
    """Estimate the size of the files that a commit leaves for VACUUM: those that it replaces, and its change files."""
    changes = FileChanges.of(commit)
    if commit["operation"] != WRITE:
        return changes.added_bytes
    if not changes.removed:
        return 0
    return int(commit["operationMetrics"].get(REMOVED_BYTES, changes.added_bytes))
