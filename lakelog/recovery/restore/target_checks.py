"""Warn about the target of a restore that may not be the state that the user wants."""

from __future__ import annotations

import contextlib
from typing import Any

from lakelog.errors import Damaged, InvalidRequest, NotFound, NotReady
from lakelog.metadata.progress import open_silver, parse_commit_progress
from lakelog.metadata.retained_versions import iterate_commits, keeps_live_rows
from lakelog.model import limits
from lakelog.model.point_in_time import versions_hint
from lakelog.model.topic_log import TopicLog
from lakelog.recovery.restore.plan import RestoreTarget
from lakelog.snapshots import time_travel
from lakelog.snapshots.published_versions import find_cursor, find_source_version
from lakelog.snapshots.states import find_state, read_states
from lakelog.snapshots.time_travel import Point, StateLocation
from lakelog.storage import tables
from lakelog.storage.statement import small_statement


def list_target_warnings(log: TopicLog, to: Point, target: RestoreTarget, newest: Any) -> list[str]:
    """Say if a version number is ambiguous, or if no row would change. ``newest`` is the last commit, if sound."""
    warnings = []
    unreadable = (Damaged, InvalidRequest, NotFound, NotReady)
    with contextlib.suppress(*unreadable):
        if str(to).isdecimal() and (other := _find_other_state(log, int(str(to)), target)) is not None:
            warnings.append(
                f"The number {to} means a version of the latest table. Version {to} of the published table is another"
                f" state: version {other} in {versions_hint(log.name)}. If you meant that one, restore to"
                f" published:{to}."
            )
    with contextlib.suppress(*unreadable):
        if newest is not None and _has_current_rows(log, target, newest):
            warnings.append(
                f"This restore changes no row: the latest table already has the rows of version {target.version}. To"
                f" undo a merge, choose the version before it from {versions_hint(log.name)}."
            )
    return warnings


def _find_other_state(log: TopicLog, published: int, target: RestoreTarget) -> int | None:
    """Return the version of the state that a published version has, unless that is the target's state."""
    if find_cursor(log, published)["version"] == target.version:
        return None
    source = find_source_version(log, published)
    state = find_state(read_states(log, since=min(source, target.version)), source)
    if state is None or target.version in state.versions:
        return None
    return int(state.commit["version"])


def _has_current_rows(log: TopicLog, target: RestoreTarget, newest: Any) -> bool:
    """Return whether the target is known to have the current live rows. Only a small table's rows are compared."""
    silver = open_silver(log)
    if keeps_live_rows(newest):
        newest = next((commit for commit in iterate_commits(silver) if not keeps_live_rows(commit)), newest)
    if target.place.copy is None and target.version >= newest["version"]:
        return True
    current = parse_commit_progress(newest)
    if current is not None and current.generation == target.state.generation:
        added = {name: count - target.state.totals()[name] for name, count in current.totals().items()}
        has_newer_values = log.rule.strategy == "column" and added["updated"] > added["duplicates"]
        if added["inserted"] > added["deleted"] or has_newer_values:
            return False
    if silver.size() > limits.SMALL_TABLE_BYTES:
        return current is not None and current.snapshot_id == target.id
    with tables.translate_errors(log.silver), small_statement(log.spark):
        return time_travel.diff_locations(log, target.place, StateLocation(None)).isEmpty()
