"""Decide which clauses of the old job's MERGE a topic applies as well.

The history has neither the assignments nor the query that prepared the batch. So a clause gets a problem only if none
of the topic's choices could stand for it. Whether a choice really has the same effect is for ``compare`` to show.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field

from lakelog.ingest.columns import fold_name
from lakelog.model.hints import name_option, spell_option
from lakelog.model.mapping import find_references
from lakelog.model.results.previews import MergeClause
from lakelog.sources.merge_history.conditions import AND, Condition, Test, list_references, list_terms
from lakelog.sources.merge_history.statements import BY_SOURCE, MATCHED, NOT_MATCHED, SOURCE, TARGET, Clause, Statement

INEQUALITIES = ("<", "<=", ">", ">=")
DIFFERENCES = ("!=", "IS DISTINCT FROM")
# The columns with which a job picks a key's newest row, or reads a change data feed. A topic does both by itself.
OWN_WORK = re.compile(r"_*(rn|rnk|rank|row_?num(ber)?|change_type)")
NO_EQUIVALENT = "lakelog applies a key's newest record whatever its row contains"


@dataclass(frozen=True)
class TopicRules:
    """The choices of a topic and its sources that can stand for a clause.

    Attributes:
        order: The ordering columns.
        has_transform: A function may filter the rows.
        has_own_deletes: The input can delete a key without ``delete_when``, as a tombstone or a change event does.
        has_tombstone_column: Returns whether it does so in ``_tombstone``. That takes a sample, so it is asked last.
        deletes_absent_keys: A key that leaves the source is deleted.
        only_inserts: Every value column is insert-only.
        flag: The column that flags deleted rows, if the topic has soft deletes.
    """

    keys: Sequence[str]
    order: Sequence[str] = ()
    where: str | None = None
    delete_when: str | None = None
    has_transform: bool = False
    has_own_deletes: bool = False
    has_tombstone_column: Callable[[], bool] = field(default=lambda: False)
    deletes_absent_keys: bool = False
    only_inserts: bool = False
    flag: str | None = None


def judge_statements(
    statements: Sequence[Statement], rules: TopicRules, *, has_other_writes: bool = False
) -> list[MergeClause]:
    """Describe each clause together with what the topic does in its place.

    Args:
        has_other_writes: The job may also change the table without a MERGE, so a missing clause means nothing.
    """
    judged = [clause for statement in statements for clause in _Judge(statement, rules).judge_all()]
    actions = {clause.action for statement in statements for clause in statement.clauses}
    if has_other_writes or not statements:
        return judged
    version = statements[-1].version
    if "INSERT" in actions and "UPDATE" not in actions:
        text = "no WHEN MATCHED THEN UPDATE"
        option = spell_option("insert_only", "*")
        problem = f"lakelog updates existing rows. To only insert, use {option}."
        judged.append(
            MergeClause(version, text, option) if rules.only_inserts else MergeClause(version, text, None, problem)
        )
    if "UPDATE" in actions and "INSERT" not in actions:
        problem = "lakelog inserts every new key. To keep new keys out, drop their rows in a transform."
        text = "no WHEN NOT MATCHED THEN INSERT"
        judged.append(
            MergeClause(version, text, "left to the transform")
            if rules.has_transform
            else MergeClause(version, text, None, problem)
        )
    return judged


class _Unapplied(Exception):
    """The topic has nothing that stands for a condition. The argument says what it does, and how to change that."""


def _fold(names: Iterable[str]) -> set[str]:
    return set(map(fold_name, names))


def _list_names(*conditions: Condition | None) -> set[str]:
    return _fold(item.name for item in list_references(*conditions))


def _list_read_columns(sql: str | None) -> set[str]:
    return _fold(name for path in find_references(sql) for name in path)


class _Judge:
    """Judges the clauses of one statement. Its methods return what stands for a condition, or raise `_Unapplied`."""

    def __init__(self, statement: Statement, rules: TopicRules) -> None:
        self._statement = statement
        self._rules = rules

    def judge_all(self) -> list[MergeClause]:
        """Judge the ON clause and each WHEN clause."""
        statement = self._statement
        judged = []
        for clause in [*([None] if statement.on else []), *statement.clauses]:
            text = statement.format_join() if clause is None else statement.format_clause(clause)
            try:
                choices = self._judge_join() if clause is None else self._judge_clause(clause)
            except _Unapplied as error:
                judged.append(MergeClause(statement.version, text, None, str(error)))
            else:
                judged.append(MergeClause(statement.version, text, "; ".join(dict.fromkeys(filter(None, choices)))))
        return judged

    def _judge_join(self) -> list[str]:
        choices = [f"the key {', '.join(self._rules.keys)}"]
        # With an INSERT, a further term that mattered would have repeated a key. It only narrows the search.
        if not self._select_clauses("INSERT"):
            terms = list_terms(self._statement.on)
            choices += [self._judge_term(term) for term in terms if not any(map(self._is_pairing, term.list_tests()))]
        return choices

    def _judge_clause(self, clause: Clause) -> list[str]:
        if clause.case == BY_SOURCE:
            return [self._judge_absent_keys(clause)]
        terms = list_terms(clause.condition)
        if clause.action == "DELETE":
            return self._judge_delete(terms)
        usual = "inserts a new key" if clause.case == NOT_MATCHED else "updates the row"
        return [usual, *map(self._judge_term, terms)]

    def _judge_absent_keys(self, clause: Clause) -> str:
        flag = self._rules.flag
        if clause.action != "DELETE" and flag is None:
            raise _Unapplied(
                "lakelog updates no row because the source lacks its key, unless it has soft deletes. If the clause"
                f" flags such rows, name that column in {name_option('soft_delete')} at the start of the trial."
            )
        if not self._rules.deletes_absent_keys:
            raise _Unapplied(
                f"lakelog keeps a key that the source lacks. To delete it, use {name_option('sync')} for files, or"
                " removed_rows=delete for a Delta table."
            )
        if clause.condition is not None and not self._tests_flag(clause.condition):
            raise _Unapplied("lakelog deletes every key that the source lacks, whatever its row contains.")
        return f"flags a key that the source lacks in {flag}" if flag else "deletes a key that the source lacks"

    def _tests_flag(self, condition: Condition) -> bool:
        """Return whether a condition only asks whether the table's row is flagged."""
        flag = self._rules.flag
        return flag is not None and _list_names(condition) == {fold_name(flag)} and not self._reads(SOURCE, condition)

    def _judge_delete(self, terms: Sequence[Condition]) -> list[str]:
        rules = self._rules
        pairings = [term for term in terms if any(map(self._is_pairing, term.list_tests()))]
        markers = [term for term in terms if term not in pairings]
        choices = list(map(self._judge_term, pairings))
        if self._reads(TARGET, *markers):
            raise _Unapplied(f"{NO_EQUIVALENT}.")
        if not rules.delete_when:
            if not (rules.has_own_deletes or rules.has_tombstone_column()):
                raise _Unapplied(f"lakelog deletes no key. Mark the deletes with {name_option('delete_when')}.")
            return ["the source's own deletes", *choices]
        marked = _list_read_columns(rules.delete_when)
        if any(_list_names(term) <= marked for term in markers):
            # The option has the job's own marker, so it has to have the other terms too.
            choices += [self._judge_term(term) for term in markers if not _list_names(term) <= marked]
            if missed := self._list_missed_values(markers, marked):
                raise _Unapplied(f"{spell_option('delete_when', rules.delete_when)} lacks {', '.join(missed)}.")
        return [spell_option("delete_when", rules.delete_when), *choices]

    def _list_missed_values(self, markers: Sequence[Condition], marked: Collection[str]) -> list[str]:
        """List the words that mark a delete for the job, if ``delete_when`` only lists others."""
        condition = self._rules.delete_when or ""
        listed = re.findall(r"""['"]([^'"]*)['"]""", condition.lower())
        if not listed or re.search(r"(?i)!|<|>|\b(not|r?i?like)\b", condition):
            return []
        tests = [test for term in markers for test in term.list_tests() if test.operator in ("=", "<=>", "IN")]
        values = [value for test in tests if _list_names(test).issubset(marked) for value in test.list_values()]
        return [repr(value) for value in values if value.lower() not in listed and value.lower() not in ("true", "1")]

    def _judge_term(self, term: Condition) -> str:
        """Judge one of the conditions that all have to hold."""
        pairings = list(filter(self._is_pairing, term.list_tests()))
        if not pairings:
            return self._judge_filter(term)
        if isinstance(term, Test):
            return self._judge_pairing(term)
        if term.word != AND and any(isinstance(part, Test) and self._is_change(part) for part in term.parts):
            return "an unchanged row stays as it is"
        paired = _list_names(*pairings)
        # As in ``s.rev > t.rev OR t.rev IS NULL``.
        parts = [part for part in term.parts if not (_tests_for_null(part) and _list_names(part) <= paired)]
        return "; ".join(dict.fromkeys(filter(None, map(self._judge_term, parts))))

    def _judge_pairing(self, test: Test) -> str:
        """Judge a comparison of the source's row with the table's."""
        names = _list_names(test)
        order = self._rules.order
        if self._is_change(test):
            return "an unchanged row stays as it is"
        if names & _fold(order):
            return spell_option("order_by", ",".join(order))
        if names <= _fold(self._rules.keys):
            return ""
        if test.operator not in INEQUALITIES:
            raise _Unapplied(f"{NO_EQUIVALENT}.")
        compared = ",".join(dict.fromkeys(self._list_compared(test)))
        present = f"the highest {', '.join(order)}" if order else "the record that arrives last"
        raise _Unapplied(f"{present} wins. To compare as the job does, use {spell_option('order_by', compared)}.")

    def _list_compared(self, test: Test) -> list[str]:
        stored = [item.name for item in test.references if self._statement.sides.get(item) != SOURCE]
        return stored or [item.name for item in test.references]

    def _judge_filter(self, term: Condition) -> str:
        """Judge a condition on the source's row alone, or on the table's."""
        rules = self._rules
        names = _list_names(term)
        if (names <= _fold(rules.keys) and _tests_for_null(term)) or self._tests_flag(term):
            return ""
        if self._reads(TARGET, term):
            raise _Unapplied(f"{NO_EQUIVALENT}.")
        if all(map(OWN_WORK.fullmatch, names)):
            return ""
        # The rest of a delete's marker, as in ``s.op != 'D'``. The delete clause has its own verdict.
        deletes = [clause.condition for clause in self._select_clauses("DELETE") if clause.case == MATCHED]
        is_marker = names <= _list_read_columns(rules.delete_when) | _list_names(*deletes)
        is_delete_term = any(term in list_terms(condition) for condition in deletes)
        if is_marker and not is_delete_term:
            return ""
        if not self._reads(SOURCE, term) and self._select_clauses("INSERT"):
            # Even on the source's row, no filter could stand for it, because the INSERT does not have it.
            raise _Unapplied(f"{NO_EQUIVALENT}.")
        if rules.where and names <= _list_read_columns(rules.where):
            return spell_option("where", rules.where)
        if not self._reads(SOURCE, term):
            raise _Unapplied(
                f"{NO_EQUIVALENT}. If the condition is on the source's row, {name_option('where')} or a transform can"
                " drop that row."
            )
        if rules.has_transform:
            return "left to the transform"
        raise _Unapplied(f"lakelog applies every record. To skip some, use {name_option('where')}.")

    def _select_clauses(self, action: str) -> list[Clause]:
        return [clause for clause in self._statement.clauses if clause.action == action]

    def _reads(self, side: str, *conditions: Condition) -> bool:
        return side in map(self._statement.sides.get, list_references(*conditions))

    def _is_pairing(self, test: Test) -> bool:
        """Return whether a test compares the source's row with the table's."""
        if self._reads(SOURCE, test) and self._reads(TARGET, test):
            return True
        references = set(test.references)
        if len(references) > len(_list_names(test)):
            return True
        # With an unknown side, a comparison of two columns is far more likely to span both rows than one.
        is_unknown = not references <= self._statement.sides.keys()
        return is_unknown and len(references) > 1 and bool(test.right) and not test.list_values()

    def _is_change(self, test: Test) -> bool:
        return test.operator in DIFFERENCES and self._is_pairing(test)


def _tests_for_null(condition: Condition) -> bool:
    return all(test.operator.endswith("NULL") for test in condition.list_tests())
