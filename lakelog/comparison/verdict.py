"""Give each key in which a topic and another job's table differ its cause, and count the keys by their rulings."""

from __future__ import annotations

import functools
import itertools
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.comparison.causes import CHOSE, EDIT, KEPT, LACKS, SKIPPED, WROTE, Facts, Ruling, decide
from lakelog.comparison.differences import Differences, find_differences
from lakelog.comparison.gained_columns import NONE_GAINED, find_gained_columns
from lakelog.comparison.manual_edits import undo_edits
from lakelog.comparison.merge_history.commits import Edits, read_job_history
from lakelog.comparison.merge_history.review import Review, review_history
from lakelog.comparison.pairing import join_by_key
from lakelog.comparison.scope import Scope
from lakelog.metadata.adoption import Takeover
from lakelog.model.names import TableRef
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing.definition import Definition
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column

SHOWN_EDITS = 3
# What the old job has done, for each kind of disagreement: a verb, what it counts, and the rest of the sentence.
PHRASES = {
    WROTE: ("wrote", "row", "that the trial's log does not explain"),
    LACKS: ("deleted or left out", "key", "that the trial has"),
    SKIPPED: ("skipped", "change", "that arrived in order"),
    CHOSE: ("chose another record for", "key", "while a clause of its MERGE is not applied or not checked"),
    KEPT: ("updated", "row", "without a column that the trial overwrites"),
}


class Group(NamedTuple):
    """The differing keys that have the same ``facts``, ``difference`` and ``change``. See `Differences`."""

    digits: str
    facts: Facts
    ruling: Ruling
    difference: str
    change: str | None
    keys: int


@dataclass(frozen=True)
class Verdict:
    """Why a topic and a table differ.

    Attributes:
        review: The clauses of the table's job.
        edits: The table's manual edits, if the topic is its trial and any key differs.
        is_trial: The topic has started from the table's rows. Otherwise no disagreement is reported as such.
        is_loaded: See `judge`.
    """

    differences: Differences
    groups: Sequence[Group]
    review: Review
    edits: Edits
    is_trial: bool
    is_loaded: bool

    def count(self, is_wanted: Callable[[Group], object]) -> int:
        """Count the keys of some groups."""
        return sum(group.keys for group in self.groups if is_wanted(group))

    def select(self, is_wanted: Callable[[Group], object]) -> Column:
        """Select the rows of the differences that have the facts of some groups."""
        return F.col("facts").isin(sorted({group.digits for group in self.groups if is_wanted(group)}))

    @property
    def disagreements(self) -> dict[str, int]:
        """The number of keys of each kind of disagreement that occurs."""
        counts = Counter[str | None]()
        for group in self.groups if self.is_trial else ():
            counts[group.ruling.rule.disagreement] += group.keys
        return {kind: counts[kind] for kind in PHRASES if counts[kind]}

    @property
    def keys(self) -> int:
        """The number of keys on which the jobs disagree."""
        return sum(self.disagreements.values())

    @property
    def undecided(self) -> int:
        """The number of those keys for which the table does not show whether the job has read the last change."""
        return self.count(lambda group: group.ruling.is_undecided)

    def describe_disagreements(self) -> str:
        """Say what the old job has done differently, as a sentence."""
        parts = []
        for kind, keys in self.disagreements.items():
            verb, noun, rest = PHRASES[kind]
            parts.append(f"{verb} {format_count(keys, noun)} {rest}")
        return f"The old job {', and '.join(parts)}."

    def predict_stop(self) -> list[str]:
        """Say that a switch would stop, if so."""
        if not self.keys and self.is_trial and self.review.has_unapplied:
            return ["The switch will stop because lakelog does not apply every clause of the old job's MERGE."]
        if not self.keys:
            return []
        condition = "" if self.is_loaded else ", unless input that the trial has not loaded yet explains this"
        return [f"The switch will stop because the jobs differ{condition}. {self.describe_disagreements()}"]

    def list_doubts(self) -> list[str]:
        """Name the manual edits, and the clauses that the topic lacks or that may have decided a tie."""
        sentences = []
        if edited := self.count(lambda group: group.ruling.rule is EDIT):
            found = self.edits.found
            more = f" and {len(found) - SHOWN_EDITS} earlier" if len(found) > SHOWN_EDITS else ""
            listed = ", ".join(map(str, found[:SHOWN_EDITS]))
            sentences.append(f"Manual edits explain {format_count(edited, 'key')}: see {listed}{more}.")
        if self.keys and self.edits.expired is not None:
            sentences.append(
                f"The table's versions up to {self.edits.expired} have expired, so a manual edit in those counts as a"
                " difference between the jobs."
            )
        unchecked = [clause.text for clause in self.review.open_clauses if not clause.problem]
        if unchecked and CHOSE in self.disagreements:
            sentences.append(f"A tie counts as a difference, because this is not checked: {'; '.join(unchecked)}.")
        return [*sentences, *self.review.list_warnings()]


def judge(
    log: TopicLog,
    properties: Mapping[str, str],
    table: TableRef,
    *,
    version: int,
    scope: Scope,
    is_trial: bool,
    is_loaded: bool,
) -> Verdict:
    """Compare a topic with a version of a table. Nothing is written.

    Args:
        properties: Those of the log.
        is_trial: The topic has started from the table's rows, and is to take it over.
        is_loaded: The topic's sources were loaded after ``version`` was committed, so the topic cannot be behind.

    Cost: that of `find_differences`, and in a trial one more join with the log. If the table has been edited and any
    key differs, all that once more, and `undo_edits`.
    """
    definition = Definition.read(log.spark, table, version)
    takeover = Takeover.parse(properties) if is_trial else None
    start = takeover.table_version if takeover else 0
    history = read_job_history(definition, version, after=start)
    review = review_history(history, scope.read_rules(log)) if scope.read_rules else Review()
    edits = history.find_edits(after=start) if is_trial else Edits((), expired=None)
    with tables.translate_errors(log.name):
        compare = functools.partial(
            find_differences,
            log,
            definition,
            history=history,
            review=review if is_trial else None,
            scope=scope,
            gained=find_gained_columns(log, properties, definition, scope) if is_trial else NONE_GAINED,
            is_loaded=is_loaded,
        )
        found = compare(definition.rows)
        rows = frames.checkpoint_lazily(found.rows, ordered=False)
        if edits.found and rows.count():
            unedited = undo_edits(definition, log.types, edits, rows.select("key"))
            edits = unedited.edits
            if not unedited.keys.isEmpty():
                without = join_by_key(unedited.keys, compare(unedited.rows).rows, "left")
                rows = join_by_key(rows, without.selectExpr("key", "'/' || coalesce(facts, '') AS unedited"), "left")
                rows = rows.withColumn("facts", F.concat_ws("", "facts", "unedited")).drop("unedited")
                rows = frames.checkpoint_lazily(rows, ordered=False)
        counts = rows.groupBy("facts", "difference", "change").count().collect()
    groups = []
    for digits, difference, change, keys in counts:
        facts = Facts.parse(digits)
        groups.append(Group(digits, facts, decide(facts), difference, change, keys))
    verdict = Verdict(found, groups, review, edits, is_trial=is_trial, is_loaded=is_loaded)
    causes = {group.digits: group.ruling.rule.cause for group in groups} or {"": ""}
    cause = F.create_map(*map(F.lit, itertools.chain(*causes.items())))[F.col("facts")]
    rows = rows.withColumns({"cause": cause, "is_pending": verdict.select(lambda group: group.ruling.is_pending)})
    return replace(verdict, differences=replace(found, rows=rows))
