"""Prove what the conditions of a MERGE mean, by trying every case that they can tell apart.

A test that is not understood counts as a fact of its own, which is unrelated to all others. That can keep a proof from
succeeding, but never makes a wrong one succeed. What a condition makes of a NULL is left to the trial.
"""

from __future__ import annotations

import itertools
import math
import operator
import re
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from lakelog.comparison.merge_history.conditions import (
    AND,
    CAST,
    OPPOSITES,
    Condition,
    Junction,
    Reference,
    Test,
    list_names,
    list_tests,
)
from lakelog.comparison.merge_history.statements import SOURCE, TARGET
from lakelog.ingest.columns import fold_name

MAX_CASES = 10_000
MAX_ORDERING_COLUMNS = 4
MEMBERSHIPS = ("=", "<=>", "IN", "IS NULL")
TRUE = "1.0"
COMPARISONS = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "=": operator.eq,
    "<=>": operator.eq,
}
# A column, also with a constant in place of NULL, or a struct of columns.
COLUMNS = re.compile(r"\{\d+\}|(coalesce|nvl|ifnull)\(\{\d+\}, [^{]*\)|(named_)?struct\(((\w+, )?\{\d+\}(, )?)+\)")


def _evaluate(condition: Condition, holds: Callable[[Test], bool]) -> bool:
    if isinstance(condition, Junction):
        return (all if condition.word == AND else any)(_evaluate(part, holds) for part in condition.parts)
    return holds(condition)


class _Membership(NamedTuple):
    """The test that an expression has one of some values, or with ``is_negated`` none of them."""

    expression: str
    values: frozenset[str]
    is_negated: bool


def _to_membership(test: Test) -> _Membership:
    def spell(text: str) -> str:
        named = CAST.sub(r"\1", text).format(*(fold_name(item.name) for item in test.references))
        return re.sub(r"[\s']", "", named)

    if not test.operator:
        expression = test.left.removeprefix("NOT ")
        return _Membership(spell(expression), frozenset([TRUE]), is_negated=expression != test.left)
    is_negated = test.operator not in (*MEMBERSHIPS, "<", ">")
    sign = OPPOSITES[test.operator] if is_negated else test.operator
    values = list(map(_normalize, ["null"] if sign == "IS NULL" else test.list_values()))
    if sign not in MEMBERSHIPS or not values:
        expression = spell(test.left) + sign + ("".join(values) or spell(test.right))
        return _Membership(expression, frozenset([TRUE]), is_negated)
    if test.right.lower() == "false":
        return _Membership(spell(test.left), frozenset([TRUE]), not is_negated)
    return _Membership(spell(test.left), frozenset(values), is_negated)


def _normalize(value: str) -> str:
    """Spell a constant as Spark may have cast it."""
    if re.fullmatch(r"-?\d{1,15}(\.\d+)?", value):
        return str(float(value))
    return TRUE if value.lower() == "true" else value


def implies(premises: Sequence[Condition], conclusion: Condition) -> bool:
    """Return whether it is proven that a row which meets all premises meets the conclusion."""
    memberships = {test: _to_membership(test) for test in list_tests(*premises, conclusion)}
    # None stands for every value that no test names.
    domains: dict[str, set[str | None]] = {}
    for membership in memberships.values():
        domains.setdefault(membership.expression, {None}).update(membership.values)

    def is_confirmed(values: Sequence[str | None]) -> bool:
        row = dict(zip(domains, values, strict=True))

        def holds(test: Test) -> bool:
            membership = memberships[test]
            return (row[membership.expression] in membership.values) != membership.is_negated

        return _evaluate(conclusion, holds) or not all(_evaluate(premise, holds) for premise in premises)

    cases = math.prod(map(len, domains.values()))
    return cases <= MAX_CASES and all(map(is_confirmed, itertools.product(*domains.values())))


def lists_values(*conditions: Condition) -> bool:
    """Return whether conditions only list values of one column. What `implies` cannot prove of them is false."""
    expressions = {_to_membership(test).expression for test in list_tests(*conditions)}
    return len(expressions) == 1 and expressions == list_names(*conditions)


class Pair(NamedTuple):
    """The names of two columns that a condition compares."""

    source: str
    target: str


class Comparison(NamedTuple):
    """A comparison of columns of the source with columns of the table.

    Attributes:
        is_swapped: The table's columns are on the left of the operator.
        has_sides: The history tells which columns are the table's. Otherwise the names are equal, and the two rows are
            only told apart consistently.
    """

    pairs: Sequence[Pair]
    is_swapped: bool
    has_sides: bool


def split_operands(test: Test) -> tuple[list[Reference], list[Reference]]:
    """Return the columns on the left of a test's operator, and those on its right."""
    count = len(re.findall(r"(?<!\{)\{\d+\}", test.left))
    return list(test.references[:count]), list(test.references[count:])


def spans_rows(test: Test, sides: Mapping[Reference, str]) -> bool:
    """Return whether it is proven that one operand reads only the source's row, and the other only the table's."""
    left, right = split_operands(test)
    if {frozenset(map(sides.get, side)) for side in (left, right)} == {frozenset([SOURCE]), frozenset([TARGET])}:
        return True
    names = [{fold_name(item.name) for item in side} for side in (left, right)]
    return bool(left) and names[0] == names[1] and set(left).isdisjoint(right)


def read_comparison(test: Test, sides: Mapping[Reference, str]) -> Comparison | None:
    """Return the columns that a test compares as they are, or None if it does anything else."""
    left, right = split_operands(test)
    is_plain = all(COLUMNS.fullmatch(CAST.sub(r"\1", text)) for text in (test.left, test.right))
    if not (is_plain and test.operator in COMPARISONS and len(left) == len(right) and spans_rows(test, sides)):
        return None
    has_sides = left[0] in sides and right[0] in sides
    is_swapped = sides[left[0]] == TARGET if has_sides else right[0] < left[0]
    source, target = (right, left) if is_swapped else (left, right)
    return Comparison(
        [Pair(one.name, other.name) for one, other in zip(source, target, strict=True)], is_swapped, has_sides
    )


class Order(NamedTuple):
    """The columns by which a job ranks a record against a row, the most significant first.

    Attributes:
        is_reversed: The lower values win. None if the history does not tell which side is the table's.
    """

    pairs: Sequence[Pair]
    is_reversed: bool | None


def find_order(terms: Sequence[Condition], sides: Mapping[Reference, str]) -> Order | None:
    """Return the order in which the terms hold for each better record, and for no worse one, if there is any."""
    comparisons = {test: read_comparison(test, sides) for test in list_tests(*terms)}
    known = [comparison for comparison in comparisons.values() if comparison is not None]
    pairs = list(dict.fromkeys(pair for comparison in known for pair in comparison.pairs))
    names = {fold_name(name) for pair in pairs for name in pair}
    others = [test for test, comparison in comparisons.items() if comparison is None]
    # As in ``s.rev > t.rev OR t.rev IS NULL``.
    are_null_tests = all(test.operator.endswith("NULL") and list_names(test) <= names for test in others)
    if not (are_null_tests and 0 < len(pairs) <= MAX_ORDERING_COLUMNS):
        return None

    def is_met(signs: Mapping[Pair, int]) -> bool:
        """Evaluate the terms for a record that is higher (1), equal (0) or lower (-1) in each pair."""

        def holds(test: Test) -> bool:
            comparison = comparisons[test]
            if comparison is None:
                return test.operator == "IS NOT NULL"
            sign = next((signs[pair] for pair in comparison.pairs if signs[pair]), 0)
            return bool(COMPARISONS[test.operator](-sign if comparison.is_swapped else sign, 0))

        return all(_evaluate(term, holds) for term in terms)

    cases = [signs for signs in itertools.product((-1, 0, 1), repeat=len(pairs)) if any(signs)]
    for ranked, winning in itertools.product(itertools.permutations(pairs), (1, -1)):
        wins = (is_met(dict(zip(ranked, signs, strict=True))) for signs in cases)
        if all(has_won == (next(filter(None, signs)) == winning) for has_won, signs in zip(wins, cases, strict=True)):
            return Order(ranked, winning < 0 if all(comparison.has_sides for comparison in known) else None)
    return None
