"""Choose the version at which a backfill starts to read a table of events, if that is not the newest. No I/O.

A backfill counts on loading a staging table's batch again, but the table's writer may have replaced it by then. So it
records the table's version, and its load starts there.

A topic without ordering columns relies on the order of the table's appends, which a read of the whole table loses. So
its backfill starts before those appends.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from lakelog.model.hints import spell_command
from lakelog.model.text import format_count
from lakelog.sources.table.commits import Commit, Kind

# How Spark and delta-rs record a DELETE without a condition.
NO_CONDITION = ("", "[]", '["true"]', "true")


class Start(NamedTuple):
    """The version that a replacement reads first, and the `Commit.fingerprint` of its commit.

    With ``is_replayed``, it does so even if the table still has all rows of that version.
    """

    version: int
    commit: str
    is_replayed: bool = False


class Handover(NamedTuple):
    """What a replacement records of a staging table, if anything, and what the user should know before it."""

    start: Mapping[str, Any] | None = None
    warnings: Sequence[str] = ()


def _writes_whole_table(commit: Commit) -> bool:
    return commit.is_overwrite and not (commit.is_restore or commit.get_parameter("predicate"))


def clears_table(commit: Commit) -> bool:
    """Return whether a commit removed all rows: by an overwrite, a TRUNCATE, or a DELETE without a condition."""
    is_delete = commit.operation in ("DELETE", "TRUNCATE") and commit.get_parameter("predicate") in NO_CONDITION
    return commit.may_remove_rows and (is_delete or _writes_whole_table(commit))


def _list_deliveries(commits: Sequence[Commit]) -> list[Commit]:
    return [commit for commit in commits if commit.kind not in (Kind.MAINTENANCE, Kind.METADATA, Kind.REMOVAL)]


def _is_staging_table(commits: Sequence[Commit]) -> bool:
    """Return whether the last removal has cleared the table. Its first batch can only tell by being an overwrite."""
    if removals := [commit for commit in commits if commit.may_remove_rows]:
        return clears_table(removals[-1])
    deliveries = _list_deliveries(commits)
    return bool(deliveries) and _writes_whole_table(deliveries[-1])


def plan_handover(
    topic: str, table: str, commits: Sequence[Commit], *, consumed: int | None, repeats_reverted: bool
) -> Handover:
    """Decide where a backfill starts to read a table of events.

    Args:
        commits: The table's newest commits, oldest first.
        consumed: The last version that the topic has no need to load, if that is known.
        repeats_reverted: Some reverted input cannot be excluded. The warning advises correcting the table, so the
            backfill must read its current version.
    """
    if not _is_staging_table(commits):
        return Handover()
    warnings = []
    cleared = max((commit.version for commit in commits if clears_table(commit)), default=0)
    deliveries = [] if consumed is None else [item for item in _list_deliveries(commits) if item.version > consumed]
    if unread := [commit.version for commit in deliveries if commit.version < cleared]:
        warnings.append(
            f"{table} has had {format_count(len(unread), 'version')} that the topic has not loaded and that later"
            f" batches have replaced, from version {unread[0]} on. The backfill does not load them either. To keep"
            f" their rows, run `{spell_command('run', topic)}` before it."
        )
    if not repeats_reverted:
        return Handover(Start(commits[-1].version, commits[-1].fingerprint)._asdict(), warnings)
    return Handover(None, warnings)


def plan_replay(commits: Sequence[Commit]) -> Start | None:
    """Return the version after which rows were only appended, given the commits oldest first. None if none were."""
    first = commits[0]
    for commit in commits[1:]:
        if commit.may_remove_rows or commit.may_redefine_columns:
            first = commit
    if not _list_deliveries([commit for commit in commits if commit.version > first.version]):
        return None
    return Start(first.version, first.fingerprint, is_replayed=True)


def must_go_back(start: Start, commits: Mapping[int, Commit]) -> bool:
    """Return whether to read ``start`` first, given the commits from there on. The table must be the same one."""
    is_same = start.version in commits and commits[start.version].fingerprint == start.commit
    is_cleared = any(clears_table(commit) for version, commit in commits.items() if version > start.version)
    return is_same and (start.is_replayed or is_cleared)
