"""Decide whether a RESTORE of the source table has to be read, and which loads it leaves in effect.

The rows that a RESTORE removes and adds cannot undo a bad batch of events: a key's earlier event never left the table,
or loses to the bad one under the ordering rule. Reverting the loads can.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from lakelog.errors import LakelogError, join_sentences
from lakelog.model.hints import spell_command, spell_option
from lakelog.sources.table.commits import Commit, Kind
from lakelog.sources.table.planning.plan import LoadedVersion
from lakelog.sources.table.position import find_consumed_version
from lakelog.sources.table.removals import spell_revert
from lakelog.sources.table.settings import IGNORE, TableSettings


@dataclass(frozen=True)
class Restore:
    """A RESTORE of the source table.

    Attributes:
        target: The version that it restored, or None if that cannot be found.
        is_nested: It took back another RESTORE, so it may bring back rows that the topic has reverted or skipped.
        only_takes_back: It brought back no row that the topic lacks after a revert. Neither the RESTORE nor the
            versions that it took back need to be loaded.
        cause: The error that ended the search for the target, if there was one.
    """

    version: int
    target: int | None
    is_nested: bool = False
    only_takes_back: bool = False
    cause: LakelogError | None = None

    def undoes(self, version: int) -> bool:
        """Return whether the RESTORE took back a version."""
        return self.target is not None and self.target < version < self.version


def plan_restore(
    source: TableSettings,
    version: int,
    target: int,
    undone: Collection[Commit],
    *,
    resolve_kind: Callable[[Commit], Kind],
    find_first_read: Callable[[], int],
) -> Restore:
    """Describe a RESTORE, given those of the ``undone`` commits that the history still has."""
    rewrites = [commit for commit in undone if commit.kind not in (Kind.MAINTENANCE, Kind.APPEND)]
    only_takes_back = (
        source.removed_rows == IGNORE
        and len(undone) == version - target - 1
        and all(resolve_kind(commit) is Kind.REMOVAL for commit in rewrites)
    )
    if only_takes_back and rewrites:
        # Events that were trimmed before the first read return as new ones.
        only_takes_back = min(commit.version for commit in rewrites) > find_first_read()
    is_nested = any(commit.is_restore for commit in undone)
    return Restore(version, target, is_nested=is_nested, only_takes_back=only_takes_back)


def may_leave_changes(
    source: TableSettings, restore: Restore, *, is_versioned: bool, has_repeated_keys: Callable[[int], bool]
) -> bool:
    """Return False if the records of a RESTORE undo everything: each key has one row, and the last record wins."""
    return source.removed_rows == IGNORE or is_versioned or has_repeated_keys(restore.version - 1)


def describe_unknown_target(topic: str, source: TableSettings, restore: Restore) -> str:
    """Return the warning for a RESTORE whose target cannot be found."""
    return join_sentences(
        f"{source} was restored to an earlier time in version {restore.version}, but the changes that were loaded"
        f" after that time may still be in effect. Find them with `{spell_command('loads', topic)}`, and revert them.",
        "" if restore.cause is None else f"The restored version could not be found: {restore.cause.problem}",
    )


def describe_remaining_loads(
    topic: str,
    source: TableSettings,
    restore: Restore,
    *,
    loaded: Sequence[LoadedVersion],
    first_read: int,
    is_adopted: bool,
) -> list[str]:
    """Return the warnings about the loads that a RESTORE, which is about to be read, would leave in effect."""
    undone = [item for item in loaded if restore.undoes(item.version) and not item.is_reverted]
    problem = (
        f"{source} was restored to version {restore.target}, but the topic still has the changes of later versions."
    )
    warnings = []
    if is_adopted:
        if restore.undoes(find_consumed_version(source, None) or first_read):
            warnings.append(
                f"{problem} The old job applied some before its table was adopted, so those cannot be reverted. Append"
                " events that correct their rows."
            )
    elif restore.undoes(first_read):
        return [
            f"{problem} They came with the first read of the whole table, so they cannot be reverted alone. To load the"
            f" table again, backfill the topic with {spell_option('lost_rows', 'drop')}."
        ]
    if not undone:
        return warnings
    revert = spell_revert(topic, *(item.name for item in undone))
    return [*warnings, f"{problem} To take them back, run `{revert}`."]
