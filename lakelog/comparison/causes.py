"""Decide why a key differs between a topic and the table of another job. No Spark.

`facts` computes the `Facts` of each such key, and the first of the `RULES` that applies gives its cause. The two jobs
*disagree* on a key unless a rule explains the difference in another way: by a manual edit, by input that one side has
yet to read, or by the other job's handling of order. A disagreement stops a switch.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from typing import NamedTuple

from lakelog.model.results.databases import ERASED, MISTAKE, NOT_LOADED, PENDING, TIE, UNEXPLAINED

# The kinds of disagreement, by what the other job has done.
WROTE = "wrote"
LACKS = "lacks"
SKIPPED = "skipped"
CHOSE = "chose"
KEPT = "kept"


@dataclass(frozen=True)
class Facts:
    """What is known of a differing key. Its *winner* is the topic's latest record, and its *row* is the table's.

    Attributes:
        has_row: The table has a live row.
        has_copies: It has several.
        is_erased: The topic has erased the key, and the table still has it.
        shows_record: The row has the values of a record of the key, or is absent and the key has a delete. The kept,
            insert-only and change-only columns do not count, because an append fills them in from the key's row.
        is_explained: The table shows a record. Or the key is new, or the row is older than what the log still has.
        is_read: The job has passed the winner.
        is_older: The row has a lower ordering value than the winner.
        is_not_older: It has the same or a higher one. Neither of the two holds if a side has no such value.
        may_be_ahead: The topic's input was not loaded, and the row may have come from it.
        has_foreign_value: In a column that an append fills in, the row has a value that no record of the key has.
        has_rewritten_value: The job has updated an insert-only column, or a change-only one and nothing else.
        has_kept_stamp: It has updated the row, but not a column that is not compared, and that the topic sets anew.
        is_tie: The table shows a record of the winner's rank.
        has_other_filling: The row only differs in columns that an append fills in.
        is_resent: The job skips unchanged rows, and the winner is the row again, with a higher ordering value.
        has_skipped: The job has passed a change that came after the record that the table shows.
        is_preferred: The job has an order that the topic lacks, and in that order the row may beat the winner.
        has_open_clause: A clause of the job is not applied or not checked. This is the same for all keys.
        is_edited: A manual edit has changed the row.
        unedited: The facts without the edits, or None if the key would then not differ.
    """

    has_row: bool = False
    has_copies: bool = False
    is_erased: bool = False
    shows_record: bool = False
    is_explained: bool = False
    is_read: bool = False
    is_older: bool = False
    is_not_older: bool = False
    may_be_ahead: bool = False
    has_foreign_value: bool = False
    has_rewritten_value: bool = False
    has_kept_stamp: bool = False
    is_tie: bool = False
    has_other_filling: bool = False
    is_resent: bool = False
    has_skipped: bool = False
    is_preferred: bool = False
    has_open_clause: bool = False
    is_edited: bool = False
    unedited: Facts | None = None

    @classmethod
    def parse(cls, digits: str) -> Facts:
        """Read a 1 or 0 for each of the `KEY_FACTS`. For an edited key, a slash and the digits of `unedited` follow."""
        own, slash, unedited = digits.partition("/")
        values = {name: digit == "1" for name, digit in zip(KEY_FACTS, own, strict=True)}
        return cls(**values, is_edited=bool(slash), unedited=cls.parse(unedited) if unedited else None)


KEY_FACTS = tuple(field.name for field in fields(Facts) if field.name not in ("is_edited", "unedited"))


class Rule(NamedTuple):
    """A reason for a difference.

    Attributes:
        cause: What a report calls it.
        disagreement: Its kind, if the reason is that the jobs do different things with their input.
    """

    name: str
    cause: str
    disagreement: str | None
    applies: Callable[[Facts], bool]


def _is_manual_edit(key: Facts) -> bool:
    """Return whether the key would not disagree, or not look unread, without its edits."""
    if not key.is_edited:
        return False
    apparent = find_rule(replace(key, is_edited=False))
    if key.unedited is None:
        # An edit can take back a change, which then looks unread.
        return apparent.disagreement is not None or apparent.cause == PENDING
    real = find_rule(key.unedited).disagreement
    # An edit that raises the ordering value makes the job skip the next changes.
    return apparent.disagreement is not None and (real is None or (real == SKIPPED and key.is_not_older))


EDIT = Rule("a manual edit", UNEXPLAINED, None, _is_manual_edit)
RESEND = Rule("an unchanged row, sent again", TIE, None, lambda key: key.is_resent and key.is_read)
RULES = (
    Rule("an erased key", ERASED, None, lambda key: key.is_erased),
    Rule("a repeated key", MISTAKE, None, lambda key: key.has_copies),
    EDIT,
    # The table shows a record, but the job has filled a column in its own way.
    Rule("a stamp from the insert", UNEXPLAINED, KEPT, lambda key: key.has_kept_stamp),
    Rule("a value of no record", UNEXPLAINED, WROTE, lambda key: key.shows_record and key.has_foreign_value),
    Rule("an update that the topic leaves out", UNEXPLAINED, WROTE, lambda key: key.has_rewritten_value),
    # The table shows another record than the winner.
    RESEND,
    Rule("the job's own order", UNEXPLAINED, CHOSE, lambda key: key.is_explained and key.is_preferred),
    Rule(
        "a tie that a clause may decide",
        UNEXPLAINED,
        CHOSE,
        lambda key: key.has_open_clause and (key.is_tie or key.has_other_filling),
    ),
    Rule("a tie", TIE, None, lambda key: key.has_other_filling or (key.is_tie and key.is_read)),
    Rule("a skipped change", UNEXPLAINED, SKIPPED, lambda key: key.has_skipped and key.shows_record),
    Rule("a skipped insert", UNEXPLAINED, LACKS, lambda key: key.has_skipped),
    Rule("a late record, or a loser of its batch", MISTAKE, None, lambda key: key.is_explained and key.is_read),
    Rule("an unread change", PENDING, None, lambda key: key.is_explained),
    # The log does not explain the table.
    Rule("input that is not loaded", NOT_LOADED, None, lambda key: key.may_be_ahead),
    Rule("a row of no record", UNEXPLAINED, WROTE, lambda key: key.has_row),
    Rule("no row, and no delete", UNEXPLAINED, LACKS, lambda key: True),
)


def find_rule(key: Facts) -> Rule:
    """Return the first rule that applies to a key."""
    return next(rule for rule in RULES if rule.applies(key))


class Ruling(NamedTuple):
    """The rule for a key, and what becomes of its row.

    Attributes:
        is_pending: The winner is a change that the job has not applied yet, so a switch applies it in any case.
        is_undecided: The jobs disagree, and the table does not show whether the job has read the winner.
    """

    rule: Rule
    is_pending: bool
    is_undecided: bool

    def keeps_row(self, *, corrects: bool) -> bool:
        """Return whether a switch leaves the key as the table has it. ``corrects``: it corrects the job's mistakes."""
        causes = (UNEXPLAINED, TIE) if corrects else (UNEXPLAINED, TIE, MISTAKE)
        return self.rule.cause in causes and not self.is_pending


def decide(key: Facts) -> Ruling:
    """Apply the rules to a key."""
    rule = find_rule(key)
    is_unread = _looks_unread(key)
    if rule is EDIT:
        is_pending = is_unread and key.unedited is not None and _looks_unread(key.unedited)
    elif rule.disagreement is not None:
        # A wrong function also keeps the table from showing how far the job has read, so the row must be outdated.
        is_outdated = key.is_older or (rule.disagreement == WROTE and key.shows_record)
        is_pending = is_unread and is_outdated and not key.is_preferred
    else:
        is_pending = is_unread or rule is RESEND
    return Ruling(rule, is_pending, is_undecided=is_unread and not is_pending and rule.disagreement is not None)


def _looks_unread(key: Facts) -> bool:
    return not (key.is_read or key.has_other_filling) and (key.is_explained or not key.is_not_older)
