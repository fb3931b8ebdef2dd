"""Build time series from a topic's run reports and table commits. No I/O."""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from typing import Any

from lakelog.model.records import as_datetime

# (time, value) points, oldest first.
Series = list[tuple[datetime.datetime, float]]
# The Delta operation metrics for bytes added and removed. Their names differ by operation.
ADDED_METRICS = ("numOutputBytes", "numTargetBytesAdded", "numAddedBytes", "restoredFilesSize")
REMOVED_METRICS = ("numTargetBytesRemoved", "numRemovedBytes", "removedFilesSize")


def build_size_series(commits: Sequence[Any], current_size: int) -> Series:
    """Compute a table's size after each commit, working backwards until a commit does not report its size change.

    Args:
        commits: The rows of the table's history, newest first.
        current_size: The table's size in bytes after the newest commit.
    """
    points: Series = []
    size = current_size
    for commit in commits:
        points.append((get_commit_time(commit), float(size)))
        change = _get_size_change(commit["operation"], dict(commit["operationMetrics"] or {}))
        if change is None or size - change < 0:
            break
        size -= change
    return points[::-1]


def get_commit_time(commit: Any) -> datetime.datetime:
    """Return the time of a row of a table's history, in UTC."""
    return as_datetime(round(1000 * commit["timestamp"].timestamp()))


def _get_size_change(operation: str, metrics: Mapping[str, str]) -> int | None:
    """Return the change in bytes that a commit made, or None if it is unknown."""
    added = next((int(metrics[name]) for name in ADDED_METRICS if _is_number(metrics.get(name))), None)
    removed = next((int(metrics[name]) for name in REMOVED_METRICS if _is_number(metrics.get(name))), None)
    if added is None and removed is None:
        # Metadata changes and VACUUM leave the live files unchanged.
        metadata_operations = ("SET ", "UNSET ", "VACUUM", "CHANGE ", "ADD ", "UPGRADE", "CREATE TABLE", "COMPUTE ")
        return 0 if operation.upper().startswith(metadata_operations) else None
    copied, written = (metrics.get(name, "") for name in ("numCopiedRows", "numOutputRows"))
    if added and not removed and _is_number(copied) and _is_number(written) and int(written):
        # An overwrite counts a file that only got a deletion vector as written again. Estimate the new rows' share.
        return added * (int(written) - int(copied)) // int(written)
    return (added or 0) - (removed or 0)


def _is_number(text: object) -> bool:
    return isinstance(text, (str, int)) and str(text).isdecimal()


def get_start_time(run: Mapping[str, Any]) -> datetime.datetime:
    """Return a run's start time."""
    return datetime.datetime.fromisoformat(str(run["started_at"]))


def get_end_time(run: Mapping[str, Any]) -> datetime.datetime:
    """Return a run's end time."""
    return datetime.datetime.fromisoformat(str(run["ended_at"]))


def build_lag_series(runs: Sequence[Mapping[str, Any]]) -> Series:
    """Return the number of unmerged offsets before and after each run."""
    points: Series = []
    for run in runs:
        for phase, at in (("before", get_start_time(run)), ("after", get_end_time(run))):
            lag = _count_unmerged(run.get(phase) or {})
            if lag is not None:
                points.append((at, lag))
    return points


def _count_unmerged(state: Mapping[str, Any]) -> int | None:
    ends = state.get("ends")
    merged = state.get("merged")
    if not isinstance(ends, dict) or not isinstance(merged, dict):
        return None
    return sum(int(end) - int(merged.get(index, 0)) for index, end in ends.items())


def build_log_end_series(runs: Sequence[Mapping[str, Any]]) -> Series:
    """Return the sum of the log end offsets after each run. A restore can lower it."""
    states = [(get_end_time(run), (run.get("after") or {}).get("ends")) for run in runs]
    return [(at, float(sum(ends.values()))) for at, ends in states if isinstance(ends, dict)]


def build_log_size_series(runs: Sequence[Mapping[str, Any]]) -> Series:
    """Return the bytes of keys, values and headers in the log after each run's clean step."""
    return [(get_end_time(run), float(run["octets"]["log"])) for run in runs if "log" in (run.get("octets") or {})]


def build_dirty_ratio_series(runs: Sequence[Mapping[str, Any]]) -> Series:
    """Return the highest dirty ratio of any partition before each run's clean step."""
    points: Series = []
    for run in runs:
        for step in run.get("steps", []):
            partitions = (step.get("report") or {}).get("partitions") if step["step"] == "clean" else None
            if partitions:
                points.append((get_start_time(run), max(float(partition["dirty_ratio"]) for partition in partitions)))
    return points
