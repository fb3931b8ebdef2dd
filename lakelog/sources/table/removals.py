"""Tell a table of events, whose old rows are trimmed, from a table of current rows, whose removed rows are deletes.

Without ``removed_rows``, a run decides by the table's signs whenever rows leave it:

| Signs | Without an UPDATE or a MERGE in the history | With one |
|---|---|---|
| None | Stops | ``delete`` |
| A delete condition or a change format | ``ignore`` | ``delete`` |
| Repeated keys | ``ignore`` | Stops |
| Both | ``ignore`` | ``ignore`` |

An overwrite is no sign, because a staging table of events is overwritten too. ``adopt`` also asks `old_job`.

A transform may change the key, so its source never deletes by the signs. It stops where they would settle ``delete``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple

from lakelog.errors import LakelogError, join_sentences
from lakelog.model.hazards import Affected, Hazard
from lakelog.model.hints import locate_source_option, spell_command, spell_option, spell_source_option
from lakelog.model.input_settings import LOWERED_ORDER, REMOVED_KEYS, REMOVED_WINNER
from lakelog.model.text import choose_hint, format_count
from lakelog.sources.table.commits import Commit, Kind
from lakelog.sources.table.settings import DELETE, IGNORE, TableSettings

# The signs that take a read to find. A source's position keeps them, because Delta's history expires.
UPDATED = "updated"
REPEATED = "repeated"


class Choice(NamedTuple):
    """A value of ``removed_rows``, and a sentence that says what it does and why it was chosen."""

    value: str
    reason: str


def weigh_signs(source: TableSettings, signs: Collection[str]) -> str | None:
    """Return the ``removed_rows`` that the signs settle, or None.

    A table with both signs of events holds events even if someone has once corrected it with an UPDATE.
    """
    if UPDATED not in signs:
        return IGNORE if source.marks_deletes or REPEATED in signs else None
    if REPEATED in signs:
        return IGNORE if source.marks_deletes else None
    return DELETE


def has_updates(commits: Iterable[Commit]) -> bool:
    """Return whether a commit has changed rows in place or by their keys, which no job does to a log of events."""
    return any(commit.may_remove_rows and commit.operation in ("UPDATE", "MERGE") for commit in commits)


def find_signs(
    source: TableSettings,
    known: Collection[str],
    pending: Collection[Commit],
    *,
    read_history: Callable[[], Iterable[Commit]],
    has_repeated_keys: Callable[[], bool],
) -> set[str]:
    """Add to the ``known`` signs those that decide what the ``pending`` commits mean. Read only what that takes."""
    signs = set(known)
    if UPDATED not in signs and (has_updates(pending) or has_updates(read_history())):
        signs.add(UPDATED)
    # An update loads the same rows in both kinds of table, so a series of updates needs no scan.
    only_updates = all(commit.kind is Kind.REWRITE and has_updates([commit]) for commit in pending)
    is_settled = REPEATED in signs or (source.marks_deletes and UPDATED not in signs)
    if not (is_settled or (pending and only_updates)) and has_repeated_keys():
        signs.add(REPEATED)
    return signs


def describe_removed_keys(source: TableSettings, version: int, keys: Affected, *, confirmation: str = "") -> Hazard:
    """Return the hazard of a version that removed the last rows of keys from a table of an unknown kind.

    ``confirmation`` is the command that stands for ``delete`` if the source already has that value, as a guess.
    """
    delete = f"run {confirmation}" if confirmation else f"set {spell_source_option('removed_rows', DELETE)}"
    return Hazard(
        f"Version {version} of {source} would delete {format_count(keys.count, 'key')} whose rows have left the table,"
        " but nothing shows whether those were deletes or only old events.",
        kind=REMOVED_KEYS,
        fix=f"If the keys should stay, set {locate_source_option('removed_rows', IGNORE)}. If a removed row is a"
        f" delete, {delete}.",
        examples=keys.examples,
        always_stops=True,
    )


def describe_unfollowed_deletes(source: TableSettings, version: int) -> Hazard:
    """Return the hazard of a version that deleted rows from a table of current rows, which a transform reads."""
    return Hazard(
        f"Version {version} of {source} deleted rows, and the table's history has an UPDATE or a MERGE, so it probably"
        " holds current rows. With a transform, their keys would stay live.",
        kind=REMOVED_KEYS,
        fix=f"If a removed row is a delete, and the function leaves the key unchanged, set"
        f" {locate_source_option('removed_rows', DELETE)}. If the keys should stay, set"
        f" {spell_source_option('removed_rows', IGNORE)}.",
        always_stops=True,
    )


def describe_outdated_keys(source: TableSettings, version: int, keys: Affected) -> Hazard:
    """Return the hazard of a version that removed the winning rows of keys, and left their other rows."""
    return Hazard(
        f"Version {version} of {source} removed the current row of {format_count(keys.count, 'key')}, but not all rows,"
        " so the topic would keep the removed values.",
        kind=REMOVED_WINNER,
        fix="To return to the remaining rows, revert the versions that added the removed ones, or backfill the topic"
        f" with {spell_option('lost_rows', 'drop')}.",
        examples=keys.examples,
    )


def describe_lowered_keys(source: TableSettings, version: int, keys: Affected) -> Hazard:
    """Return the hazard of a version that replaced rows by ones with lower ordering values."""
    return Hazard(
        f"Version {version} of {source} lowered the ordering value of {format_count(keys.count, 'key')}, so the topic"
        " would keep the earlier values.",
        kind=LOWERED_ORDER,
        fix="To follow the table, revert the versions that added the higher ones, or repeat init with"
        f" {spell_option('replace')}. If such rewrites are usual, add {spell_option('order_by', 'none')} to that init.",
        examples=keys.examples,
    )


def describe_missed_removals(source: TableSettings, version: int, cause: LakelogError) -> Hazard:
    """Return the hazard of the first read of a renamed source that could not look for deleted keys."""
    return Hazard(
        join_sentences(
            f"The topic has read {source} under another name up to version {version}. Keys that have left the table"
            " since then would stay live.",
            f"Version {version} could not be compared with the table: {cause.problem}",
        ),
        kind=REMOVED_KEYS,
        fix=f"If they are deletes, backfill the topic with {spell_option('lost_rows', 'drop')}.",
    )


def spell_choice(value: str) -> str:
    """Return a value of ``removed_rows`` as an option of ``init`` and ``adopt``."""
    return choose_hint(spell_option("removed_rows", value), spell_option("source_option", f"removed_rows={value}"))


def spell_revert(topic: str, *names: str) -> str:
    """Return the command or call that reverts versions and publishes the result."""
    return spell_command("revert", topic, *names)
