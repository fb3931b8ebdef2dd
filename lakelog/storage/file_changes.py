"""Read from a commit's metrics how many data files it added and removed. Each operation has its own names for them."""

from __future__ import annotations

from typing import Any, NamedTuple

ADDED = ("numTargetFilesAdded", "numAddedFiles", "numFiles")
REMOVED = ("numTargetFilesRemoved", "numRemovedFiles")
ADDED_BYTES = ("numTargetBytesAdded", "numAddedBytes", "numOutputBytes")
# The appends of delta-rs have metrics of other names.
UNCOUNTED_OPERATION = "WRITE"


class FileChanges(NamedTuple):
    """The numbers of data files that a commit added and removed, and the size of the added ones."""

    added: int
    removed: int
    added_bytes: int

    @classmethod
    def of(cls, commit: Any) -> FileChanges:
        """Read a row of the table's history. A write without these metrics counts as one small file."""
        metrics = {name: int(text) for name, text in (commit["operationMetrics"] or {}).items() if text.isdigit()}

        def find(names: tuple[str, ...], default: int = 0) -> int:
            return next((metrics[name] for name in names if name in metrics), default)

        return cls(
            added=find(ADDED, default=int(commit["operation"] == UNCOUNTED_OPERATION)),
            removed=find(REMOVED),
            added_bytes=find(ADDED_BYTES),
        )
