"""Decide for each clause of the old job's MERGE whether a topic applies it.

The history has neither the assignments nor the query that prepared the batch. So a clause is applied, or not applied,
only if its condition proves that. Every other clause is not checked, and only the rows of a trial can tell.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeGuard

from lakelog.comparison.merge_history import logic
from lakelog.comparison.merge_history.conditions import (
    AND,
    Condition,
    Junction,
    Test,
    list_names,
    list_references,
    list_terms,
    list_tests,
    negate,
    parse_option,
)
from lakelog.comparison.merge_history.flags import guess_flag
from lakelog.comparison.merge_history.statements import BY_SOURCE, MATCHED, SOURCE, TARGET, Clause, Statement
from lakelog.ingest.columns import fold_name
from lakelog.model.hints import name_option, spell_option, spell_options
from lakelog.model.results.previews import APPLIED, NOT_APPLIED, NOT_CHECKED
from lakelog.publishing.conversion import to_topic_name

DIFFERENCES = ("!=", "IS DISTINCT FROM")


@dataclass(frozen=True)
class TopicRules:
    """The choices of a topic and its sources that can stand for a clause.

    Attributes:
        order: The ordering columns.
        has_positions: The topic orders by something that is no column, such as a database's log position.
        ignored: The columns that no comparison covers, such as those from the clock.
        has_transform: A function may filter the rows.
        has_own_deletes: The input can delete a key without ``delete_when``, as a tombstone or a change event does.
        has_tombstone_column: Returns whether it does so in ``_tombstone``. That takes a sample, so it is asked last.
        deletes_absent_keys: A key that leaves the source is deleted.
        only_inserts: Every value column is insert-only.
        flag: The column that flags deleted rows, if the topic has soft deletes.
        has_sources: Its input is known, so it can have a trial.
    """

    keys: Sequence[str]
    order: Sequence[str] = ()
    has_positions: bool = False
    ignored: Collection[str] = ()
    where: str | None = None
    delete_when: str | None = None
    has_transform: bool = False
    has_own_deletes: bool = False
    has_tombstone_column: Callable[[], bool] = field(default=lambda: False)
    deletes_absent_keys: bool = False
    only_inserts: bool = False
    flag: str | None = None
    has_sources: bool = True


class Finding(NamedTuple):
    """The state of a clause, or of one of its terms.

    Attributes:
        text: What the topic does in its place, and if it is not applied, how to change that.
        may_decide_ties: If it is not checked, it may be why the job prefers one of two records with the same rank.
        skips_unchanged: It leaves a row alone whose record changes nothing.
        other_order: The order by which it ranks records, if that is not the topic's.
        flag: The column in which it probably flags the rows that the topic would remove.
    """

    state: str
    text: str = ""
    may_decide_ties: bool = True
    skips_unchanged: bool = False
    other_order: logic.Order | None = None
    flag: str | None = None


UNCHECKED = Finding(NOT_CHECKED)
READS_ROW = Finding(NOT_APPLIED, "lakelog applies a key's newest record whatever its row contains.")


def advise_flag(problem: str, name: str | None) -> Finding:
    """Return the finding for a job that keeps the rows that the topic deletes. ``name`` is its probable flag."""
    advice = f"name that column in {name_option('soft_delete')}, and start again with {_spell_restart()}"
    if name is not None:
        advice = f"start again with {_spell_restart(soft_delete=name)}"
    return Finding(NOT_APPLIED, f"{problem} If the job flags such rows, {advice}.", flag=name)


def _spell_restart(**options: str) -> str:
    return spell_options(**options, trial=True, replace=True)


def _fold(names: Iterable[str]) -> list[str]:
    return [fold_name(to_topic_name(name)) for name in names]


class Judge:
    """Judges the clauses of one statement. ``columns`` has the SQL type of each of the table's columns."""

    def __init__(self, statement: Statement, rules: TopicRules, columns: Mapping[str, str]) -> None:
        self._statement = statement
        self._sides = statement.sides
        self._rules = rules
        self._columns = columns
        # These are empty if the topic lacks the option.
        self._where = [parse_option(rules.where)] if rules.where else []
        self._deletes = [parse_option(rules.delete_when)] if rules.delete_when else []

    def judge_join(self) -> list[Finding]:
        """Judge the ON clause. It is applied if it only matches the key columns."""
        keys = self._rules.keys
        terms = list_terms(self._statement.on)
        comparisons = [logic.read_comparison(term, self._sides) for term in terms if _is_equality(term)]
        matched = [pair.target for comparison in comparisons if comparison for pair in comparison.pairs]
        is_plain = len(comparisons) == len(terms) and all(comparisons)
        if is_plain and set(_fold(matched)) == set(_fold(keys)):
            return [Finding(APPLIED, f"the key {', '.join(keys)}")]
        # A statement that inserts nothing may be another step of the job, such as an update by a foreign key.
        writes_rows = self._statement.is_replacing or any(item.action == "INSERT" for item in self._statement.clauses)
        lacks_key = not set(_fold(keys)) <= set(_fold(list_names(self._statement.on)))
        is_part_of_key = is_plain and set(_fold(matched)) < set(_fold(keys))
        if matched and (is_part_of_key or (writes_rows and lacks_key)):
            spell = _spell_restart if self._rules.has_sources else spell_options
            restart = spell(key_columns=",".join(matched))
            problem = f"lakelog keeps a row for each {', '.join(keys)}, and the job matches on {', '.join(matched)}."
            return [Finding(NOT_APPLIED, f"{problem} To match rows as the job does, start again with {restart}.")]
        return [UNCHECKED]

    def judge_clause(self, clause: Clause) -> list[Finding]:
        """Judge the action of a WHEN clause, and the terms of its condition."""
        if clause.case == BY_SOURCE:
            return [self._judge_absent_keys(clause)]
        terms = list_terms(clause.condition)
        pairings = [term for term in terms if self._reads_both(term)]
        guards = [term for term in terms if term not in pairings and self._reads(TARGET, term)]
        filters = [term for term in terms if term not in (*pairings, *guards)]
        selected = [*self._where, *filters, *self._list_passed_over(clause)]
        is_marked = any(logic.implies(selected, marker) for marker in self._deletes)
        is_delete = clause.action == "DELETE" or (is_marked and clause.case == MATCHED)
        if self._statement.is_replacing and not filters:
            is_delete = False
            findings = [Finding(APPLIED, "updates the row, which the job deletes and appends again")]
        elif clause.action == "DELETE":
            findings = [self._judge_delete(selected, is_marked=is_marked)]
        elif is_delete:
            findings = [self._judge_flagging(clause)]
        else:
            usual = Finding(APPLIED, "updates the row" if clause.case == MATCHED else "inserts a new key")
            findings = [usual, *map(self._judge_filter, filters)]
        for guard in guards:
            # A delete of a flagged row changes nothing. Other clauses may treat such a row in their own way.
            findings.append(READS_ROW if not self._tests_flag(guard) else Finding(APPLIED) if is_delete else UNCHECKED)
        return [*findings, *self._judge_pairings(pairings)]

    def _list_passed_over(self, clause: Clause) -> list[Condition]:
        """List what holds for a record because no earlier clause has taken it, as far as its own row decides that."""
        earlier = itertools.takewhile(lambda other: other is not clause, self._statement.clauses)
        conditions = [other.condition for other in earlier if other.case == clause.case and other.condition]
        return [negate(item) for item in conditions if not (self._reads_both(item) or self._reads(TARGET, item))]

    def _judge_absent_keys(self, clause: Clause) -> Finding:
        flag = self._rules.flag
        if clause.action != "DELETE" and flag is None:
            problem = "lakelog updates no row because the source lacks its key, unless it has soft deletes."
            return advise_flag(problem, guess_flag(self._columns, clause.condition))
        if not self._rules.deletes_absent_keys:
            return Finding(
                NOT_APPLIED,
                f"lakelog keeps a key that the source lacks. To delete it, use {name_option('sync')} for files, or"
                " removed_rows=delete for a Delta table.",
            )
        if clause.condition is not None and not self._tests_flag(clause.condition):
            return Finding(NOT_APPLIED, "lakelog deletes every key that the source lacks, whatever its row contains.")
        action = f"flags a key that the source lacks in {flag}" if flag else "deletes a key that the source lacks"
        return Finding(APPLIED, action)

    def _judge_delete(self, selected: Sequence[Condition], *, is_marked: bool) -> Finding:
        """Judge a DELETE of the records that meet all ``selected`` conditions. ``is_marked``: they are deletes here."""
        rules = self._rules
        if not self._deletes:
            if rules.has_own_deletes or rules.has_tombstone_column():
                return UNCHECKED
            return Finding(NOT_APPLIED, f"lakelog deletes no key. Mark the deletes with {name_option('delete_when')}.")
        option = spell_option("delete_when", rules.delete_when)
        if is_marked and logic.implies([*self._where, *self._deletes], Junction(AND, tuple(selected))):
            return Finding(APPLIED, option)
        own = selected[len(self._where) :]
        if own and not is_marked and logic.lists_values(*own, *self._deletes):
            return Finding(NOT_APPLIED, f"{option} does not mark all of those records.")
        return UNCHECKED

    def _judge_flagging(self, clause: Clause) -> Finding:
        """Judge an UPDATE that only gets the records that the topic takes for deletes."""
        if self._rules.flag is not None:
            return Finding(APPLIED, f"flags the row in {self._rules.flag}")
        return advise_flag("lakelog removes the row of a delete.", guess_flag(self._columns, clause.condition))

    def _judge_filter(self, term: Condition) -> Finding:
        """Judge a term of an UPDATE or INSERT that reads one row, which is not known to be the table's."""
        rules = self._rules
        names = list_names(term)
        upserts = list(map(negate, self._deletes))
        is_required = all(test.operator == "IS NOT NULL" for test in term.list_tests())
        if logic.implies(upserts, term) or (
            is_required and set(_fold(names)) <= set(_fold([*rules.keys, *rules.order]))
        ):
            return Finding(APPLIED)
        is_source = self._reads(SOURCE, term)
        if is_source and logic.implies([*self._where, *upserts], term):
            return Finding(APPLIED, spell_option("where", rules.where))
        # The job's query may have computed any column that the table lacks.
        if not names or names & list_names(*self._deletes) or not names <= set(map(fold_name, self._columns)):
            return UNCHECKED
        if not is_source and len(names) == 1 and any(item.action == "INSERT" for item in self._statement.clauses):
            # Even on the source's row, no filter could stand for it, because the INSERT does not have it.
            return READS_ROW
        if rules.where or rules.has_transform or not is_source:
            return UNCHECKED
        return Finding(NOT_APPLIED, f"lakelog applies every record. To skip some, use {name_option('where')}.")

    def _judge_pairings(self, terms: Sequence[Condition]) -> list[Finding]:
        """Judge the terms that compare the source's row with the table's."""
        change = next(filter(self._is_change, terms), None)
        others = [term for term in terms if term is not change]
        findings = [self._judge_order(others)] if others else []
        if change is not None:
            findings.append(Finding(APPLIED, "an unchanged row stays as it is", skips_unchanged=True))
        return findings

    def _judge_order(self, terms: Sequence[Condition]) -> Finding:
        rules = self._rules
        order = logic.find_order(terms, self._sides)
        if order is None or rules.has_positions:
            return UNCHECKED
        theirs = [to_topic_name(pair.target) for pair in order.pairs]
        if set(_fold(theirs)) & set(_fold(rules.ignored)) - set(_fold(rules.order)):
            return UNCHECKED
        present = f"the highest {', '.join(rules.order)}" if rules.order else "the record that arrives last"
        if order.is_reversed:
            problem = f"{present} wins, and the job keeps the lowest {', '.join(theirs)}."
            return Finding(NOT_APPLIED, problem, other_order=order)
        agree = [name in _fold(pair) for name, pair in zip(_fold(rules.order), order.pairs, strict=False)]
        if len(agree) < len(theirs) or not all(agree):
            restart = _spell_restart(order_by=",".join(theirs))
            problem = f"{present} wins. To compare as the job does, start again with {restart}."
            return Finding(NOT_APPLIED, problem, other_order=order)
        if len(rules.order) > len(theirs):
            return UNCHECKED
        option = spell_option("order_by", ",".join(rules.order))
        if order.is_reversed is None:
            return Finding(NOT_CHECKED, f"{option}, if the job keeps the higher value", may_decide_ties=False)
        return Finding(APPLIED, option)

    def _is_change(self, term: Condition) -> bool:
        """Return whether a term holds if any of some columns differs, or perhaps if one is NULL or the row flagged."""
        parts = term.parts if isinstance(term, Junction) else [term]
        changes = [
            part
            for part in parts
            if isinstance(part, Test) and part.operator in DIFFERENCES and logic.spans_rows(part, self._sides)
        ]
        others = [part for part in parts if part not in changes and not self._tests_flag(part)]
        return bool(changes) and all(test.operator.endswith("NULL") for test in list_tests(*others))

    def _tests_flag(self, condition: Condition) -> bool:
        """Return whether a condition only asks whether the table's row is flagged."""
        flag = self._rules.flag
        return flag is not None and list_names(condition) == {fold_name(flag)} and not self._reads(SOURCE, condition)

    def _reads(self, side: str, condition: Condition) -> bool:
        return side in map(self._sides.get, list_references(condition))

    def _reads_both(self, condition: Condition) -> bool:
        """Return whether a condition reads both rows. A row has each name only once."""
        has_twins = len(list_references(condition)) > len(list_names(condition))
        return has_twins or (self._reads(SOURCE, condition) and self._reads(TARGET, condition))


def _is_equality(term: Condition) -> TypeGuard[Test]:
    return isinstance(term, Test) and term.operator in ("=", "<=>")
