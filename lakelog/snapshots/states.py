"""Group the commits of the latest table into states: a change of the rows, and the bookkeeping that follows it."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from lakelog.errors import Damaged, NotFound
from lakelog.metadata import published_table
from lakelog.metadata.commit_metadata import get_metadata, is_restore
from lakelog.metadata.control_rows import collect_control_rows
from lakelog.metadata.progress import Progress, open_silver, parse_commit_progress, parse_control_rows
from lakelog.metadata.retained_versions import iterate_commits, keeps_live_rows
from lakelog.model.topic_log import TopicLog
from lakelog.snapshots.published_versions import iterate_published_commits, parse_cursor
from lakelog.storage.commits import get_commit_tag
from lakelog.storage.reader import TableReader

# A restore writes rows up to three times: the old rows, the removal of erased keys, and the control rows.
MAX_WRITES_PER_STATE = 3


@dataclass
class State:
    """Consecutive versions of the latest table that have the same live rows.

    Attributes:
        operation: What led to the state. See `TopicVersion.operation`.
        commit: The commit that completed it.
        commits: All its commits, oldest first.
        progress: Its merge progress, or None if that cannot be read any more.
        publishes: The commits of the published table that published it, oldest first. See `add_publishes`.
    """

    operation: str
    commit: Any
    commits: list[Any]
    progress: Progress | None
    publishes: list[Any] = field(default_factory=list)

    @property
    def versions(self) -> range:
        """Its version numbers."""
        return range(self.commits[0]["version"], self.commits[-1]["version"] + 1)


def read_states(log: TopicLog, *, count: int | None = None, since: int = 0) -> list[State]:
    """Read the states, oldest first: at least the newest ``count``, or else those from version ``since`` on."""
    silver = open_silver(log)
    commits = []
    writes = 0
    for commit in iterate_commits(silver):
        commits.append(commit)
        if not keeps_live_rows(commit) and (count is not None or commit["version"] <= since):
            writes += 1
            # A state is compared with the one before it, so that one is read too.
            if writes > MAX_WRITES_PER_STATE * (count or 1):
                break
    states: list[State] = []
    for commit in reversed(commits):
        if states and keeps_live_rows(commit):
            states[-1].commits.append(commit)
        else:
            _add_write(states, commit, parse_commit_progress(commit) or read_progress_at(silver, commit["version"]))
    return states


def read_progress_at(silver: TableReader, version: int) -> Progress | None:
    """Read a version's progress from its control rows, or return None if they are gone."""
    with contextlib.suppress(Damaged, NotFound):
        return parse_control_rows(silver.ref, collect_control_rows(silver.at_version(version)), version)
    return None


def _add_write(states: list[State], commit: Any, progress: Progress | None) -> None:
    previous = states[-1] if states else None
    operation = _name_operation(previous, commit, progress)
    if operation is not None:
        states.append(State(operation, commit, [commit], progress))
        return
    assert previous is not None
    previous.commits.append(commit)
    # A restore that rewrites the rows looks like a merge, except that its commit has no progress.
    if previous.operation in ("restore", "merge") and parse_commit_progress(previous.commit) is None:
        previous.operation = "restore"
        previous.commit = commit
    previous.progress = progress


def _name_operation(previous: State | None, commit: Any, after: Progress | None) -> str | None:
    """Name what a commit did, or return None if it only completed the previous state."""
    if commit["version"] == 0:
        return "create"
    if keeps_live_rows(commit):
        return "unknown"
    if is_restore(commit):
        return "restore"
    if metadata := get_metadata(commit):
        return str(metadata["lakelog"])
    if not any(marker in (get_commit_tag(commit) or "") for marker in ('"commit"', '"lakelog')):
        return f"external {commit['operation']}"
    if previous is None or after is None:
        return "merge"
    before = previous.progress
    if before is None:
        return None if previous.operation == "restore" else "merge"
    if (after.uuid, after.generation) != (before.uuid, before.generation):
        return "restore" if after.uuid == before.uuid and after.generation < before.generation else "rebuild"
    if after.next != before.next:
        return "merge"
    if after.snapshot_id == before.snapshot_id:
        return None
    return "revert" if parse_commit_progress(commit) else "restore"


def find_state(states: Sequence[State], version: int) -> State | None:
    """Return the state that has a version."""
    return next((state for state in states if version in state.versions), None)


def add_publishes(log: TopicLog, states: Sequence[State]) -> None:
    """Fill in the ``publishes`` of consecutive states."""
    owners = {
        (commit["version"], published_table.identify_commit(commit)): state
        for state in states
        for commit in state.commits
    }
    for commit in iterate_published_commits(log):
        cursor = parse_cursor(commit)
        if cursor is None:
            continue
        if cursor["uuid"] != log.uuid or cursor["version"] < states[0].versions.start:
            return
        if (state := owners.get((cursor["version"], cursor["source"]))) is not None:
            state.publishes.insert(0, commit)
