"""Tell a table of events, whose old rows are trimmed, from a table of current rows, whose removed rows are deletes.

There are two signs of events: a delete condition or change format, and repeated keys.

| Signs | ``init`` chooses | Without the setting, a version that deletes keys |
|---|---|---|
| None | ``delete`` | Loads, with a warning the first time |
| One | ``ignore``, unless the history shows an update or an overwrite | Loads with a warning |
| Both | ``ignore`` | Stops with SOURCE_REWRITTEN |

Where ``init`` would choose ``delete``, ``adopt`` asks `old_job`. `guesses` decides which later removals get a warning.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import LakelogError, Refused, join_sentences
from lakelog.model.hazards import Affected, Hazard
from lakelog.model.hints import locate_source_option, spell_command, spell_option, spell_source_option
from lakelog.model.input_settings import LOWERED_ORDER, REMOVED_WINNER
from lakelog.model.text import choose_hint, choose_source_hint, format_count
from lakelog.model.topic_properties import ADOPTED_TABLE
from lakelog.sources.table.commits import Commit, Kind, read_commits
from lakelog.sources.table.guesses import needs_confirmation
from lakelog.sources.table.settings import DELETE, IGNORE, TableSettings
from lakelog.sources.table.versions import resolve_kind

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


# The number of commits of an unknown kind for which a setup compares the versions.
COMPARED_COMMITS = 3


class Choice(NamedTuple):
    """A value of ``removed_rows``, and a sentence that says what it does and why it was chosen."""

    value: str
    reason: str


def list_signs(source: TableSettings, *, has_repeated_keys: bool) -> list[str]:
    """List up to two reasons to take a table for events: a way to mark deletes, and repeated keys."""
    signs = []
    if source.mapping.delete_when:
        signs.append("a delete condition")
    elif source.mapping.preset:
        signs.append("a change format")
    if has_repeated_keys:
        signs.append("repeated keys")
    return signs


def choose_removed_rows(spark: SparkSession, source: TableSettings, *, has_repeated_keys: bool) -> Choice:
    """Choose ``removed_rows`` for a new source. Cost: at most `read_commits`, and `compare_rows` for a few commits."""
    signs = list_signs(source, has_repeated_keys=has_repeated_keys)
    return weigh_signs(source, signs, find_rewrite=lambda: _find_rewrite(spark, source))


def weigh_signs(source: TableSettings, signs: Sequence[str], *, find_rewrite: Callable[[], Commit | None]) -> Choice:
    """Choose ``removed_rows`` by the result of `list_signs`.

    A table with both signs holds events even if someone has once corrected it with an UPDATE.
    """
    objection = None if signs else "no delete condition and no repeated keys"
    if len(signs) == 1 and (rewrite := find_rewrite()):
        objection = f"rows that version {rewrite.version} ({rewrite.operation or 'unnamed'}) rewrote"
    if objection is None:
        return Choice(
            IGNORE,
            f"{source} has {' and '.join(signs)}, so it counts as a table of events: removing rows from it deletes no"
            f" key ({spell_source_option('removed_rows', IGNORE)}).",
        )
    return Choice(
        DELETE,
        f"{source} has {objection}, so it counts as a table of current rows: removing a row from it deletes its key"
        f" ({spell_source_option('removed_rows', DELETE)}).",
    )


def _find_rewrite(spark: SparkSession, source: TableSettings) -> Commit | None:
    """Find a commit that is known to have replaced rows. A mere doubt must not lead to deleted keys."""
    history = reversed(read_commits(spark, source.ref).values())
    commits = [commit for commit in history if commit.may_remove_rows and not commit.is_restore]
    known = [commit for commit in commits if commit.kind is Kind.REWRITE]
    unknown = [commit for commit in commits if commit.kind is Kind.UNKNOWN][:COMPARED_COMMITS]
    return next(
        (commit for commit in known or unknown if resolve_kind(spark, source.ref, commit) is Kind.REWRITE), None
    )


def check_deletes(
    topic: str, properties: Mapping[str, str], source: TableSettings, version: int, signs: Sequence[str]
) -> str:
    """Return the warning for a version that deletes keys, which the user may not intend. See `list_signs`.

    Raises:
        Refused: The table has both signs of events, and ``removed_rows`` is not set (SOURCE_REWRITTEN).
    """
    doubt = f", but the table looks like events, because it has {' and '.join(signs)}" if signs else ""
    advice = f"If those keys should stay, set {locate_choice(properties, IGNORE)}"
    alternative = f"If removed rows are deletes, set {spell_source_option('removed_rows', DELETE)}."
    if len(signs) > 1 and source.removed_rows is None:
        raise Refused(
            f"{topic}: version {version} of {source} would delete the keys whose last rows it removed{doubt}.",
            effect="This version was not written.",
            fix=f"{advice}. {alternative}",
            name="SOURCE_REWRITTEN",
            source=str(source),
            version=version,
        )
    revert = spell_revert(topic, source.name_version(version))
    warning = (
        f"Version {version} of {source} deleted the keys whose last rows it removed{doubt}. {advice}, and bring the"
        f" keys back with `{revert}`."
    )
    if source.removed_rows is None:
        return f"{warning} {alternative}"
    if needs_confirmation(source, properties):
        return f"{warning} If removed rows are deletes, repeat your last adopt with {spell_choice(DELETE)} to confirm."
    return warning if signs else f"{warning} Later removals delete their keys without a warning."


def describe_kept_keys(properties: Mapping[str, str], source: TableSettings, version: int) -> str:
    """Return the warning for the first removal under a guessed ``ignore``."""
    return (
        f"Version {version} of {source} removed rows. Their keys stay in the topic, because its setup chose"
        f" {spell_source_option('removed_rows', IGNORE)}. If a removed row is a delete, set"
        f" {locate_choice(properties, DELETE)}, which applies to later versions. This warning is not repeated."
    )


def describe_outdated_keys(source: TableSettings, version: int, keys: Affected) -> Hazard:
    """Return the hazard of a version that removed the winning rows of keys, and left their other rows."""
    return Hazard(
        f"Version {version} of {source} removed the current row of {format_count(keys.count, 'key')}, but not all rows,"
        " so the topic would keep the removed values.",
        kind=REMOVED_WINNER,
        fix="To return to the remaining rows, revert the versions that added the removed ones, or repeat init with"
        f" {spell_option('replace')}.",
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


def describe_missed_removals(source: TableSettings, version: int, cause: LakelogError | None = None) -> str:
    """Return the warning for the first read of a renamed source that could not look for deleted keys."""
    return join_sentences(
        f"The topic has read {source} under another name up to version {version}. Keys that have left the table since"
        f" then stay live. If they are deletes, repeat init with {spell_option('replace')}, or use a new topic.",
        "" if cause is None else f"Version {version} could not be compared with the table: {cause.problem}",
    )


def spell_choice(value: str) -> str:
    """Return a value of ``removed_rows`` as an option of ``init`` and ``adopt``."""
    return choose_hint(spell_option("removed_rows", value), spell_option("source_option", f"removed_rows={value}"))


def locate_choice(properties: Mapping[str, str], value: str) -> str:
    """Return a value of ``removed_rows``, followed by where the topic's user sets it."""
    located = locate_source_option("removed_rows", value)
    if ADOPTED_TABLE in properties:
        return choose_source_hint(f"{spell_source_option('removed_rows', value)} in lake.adopt()", located)
    return located


def describe_current_rows(source: TableSettings, version: int) -> str:
    """Return the warning for a version that rewrote rows under ``ignore``, in a table with one row for each key."""
    return (
        f"Version {version} of {source} rewrote rows, and no key repeats, so the table may hold current rows. Removing"
        f" a row from it does not delete its key. If it should, set {locate_source_option('removed_rows', DELETE)}."
    )


def spell_revert(topic: str, *names: str) -> str:
    """Return the command or call that reverts versions and publishes the result."""
    return spell_command("revert", topic, *names)
