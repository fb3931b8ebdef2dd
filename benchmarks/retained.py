"""Count the bytes that Delta tables would retain if the days of a benchmark had really passed.

Delta dates a removed file by the system clock, so VACUUM deletes nothing in a benchmark that takes minutes.
"""

from __future__ import annotations

import json
from pathlib import Path
from urllib.parse import unquote

from benchmarks.measure import list_file_sizes
from lakelog.model.durations import parse_delta_interval_ms

RETENTION = "delta.deletedFileRetentionDuration"
DEFAULT_RETENTION_MS = 7 * 86_400_000


class RetainedFiles:
    """Follows the commits of the tables in a directory, and dates them by the benchmark's clock."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._commits: set[Path] = set()
        self._retention_ms: dict[Path, int] = {}
        self._unused_since: dict[tuple[Path, str], int] = {}

    def follow(self, now: int) -> None:
        """Read the commits that are new, all of which count as made at ``now``."""
        for commit in sorted(set(self.folder.glob("*/_delta_log/" + "[0-9]" * 20 + ".json")) - self._commits):
            self._commits.add(commit)
            table = commit.parent.parent
            actions = [json.loads(line) for line in commit.read_text().splitlines()]
            for action in actions:
                if file := action.get("remove") or action.get("cdc"):
                    self._unused_since[table, file["path"]] = now
                if metadata := action.get("metaData"):
                    retention = parse_delta_interval_ms(metadata["configuration"].get(RETENTION))
                    self._retention_ms[table] = retention or DEFAULT_RETENTION_MS
            # A file that gets a deletion vector is removed and added again.
            for action in actions:
                if file := action.get("add"):
                    self._unused_since.pop((table, file["path"]), None)

    def count_bytes(self, vacuumed_at: int | None) -> int:
        """Return the bytes that are left after a VACUUM at that time, or without any."""
        sizes = list_file_sizes(self.folder)
        for (table, path), since in self._unused_since.items():
            if vacuumed_at is not None and since + self._retention_ms[table] <= vacuumed_at:
                sizes.pop(str(table / unquote(path)), None)
        return sum(sizes.values())
