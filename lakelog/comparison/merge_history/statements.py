"""Find the MERGE statements that a job runs, in the parameters of a table's commits."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from lakelog.comparison.merge_history.conditions import (
    Condition,
    Reference,
    format_operand,
    list_references,
    list_terms,
    parse_condition,
)
from lakelog.ingest.columns import fold_name

MATCHED = "MATCHED"
NOT_MATCHED = "NOT MATCHED"
BY_SOURCE = "NOT MATCHED BY SOURCE"
# The parameter of a commit that has each kind of clause.
PARAMETERS = {
    MATCHED: "matchedPredicates",
    NOT_MATCHED: "notMatchedPredicates",
    BY_SOURCE: "notMatchedBySourcePredicates",
}
TARGET = "t"
SOURCE = "s"
USUAL_ALIASES = {TARGET: ("t", "tgt", "target", "old", "dest"), SOURCE: ("s", "src", "source", "new", "updates")}
# The most statements that a job is taken to run, if none of them has run twice.
MAX_SINGLE_STATEMENTS = 3


class Clause(NamedTuple):
    """A WHEN clause. Its ``action`` is UPDATE, INSERT or DELETE. The history does not have the assignments."""

    case: str
    condition: Condition | None
    action: str


@dataclass(frozen=True)
class Statement:
    """One MERGE.

    Attributes:
        version: The version that it committed.
        sides: `TARGET` or `SOURCE` for each column of the conditions, as far as the history tells.
        is_replacing: It only deletes matching rows, and the job then appends its batch. Together, that is an upsert.
    """

    version: int
    on: Condition | None
    clauses: Sequence[Clause]
    sides: Mapping[Reference, str]
    is_replacing: bool = False

    def spell(self, reference: Reference) -> str:
        """Write a column as ``t.name`` or ``s.name``, or without an alias if its side is unknown."""
        return f"{self.sides[reference]}.{reference.name}" if reference in self.sides else reference.name

    def format_join(self) -> str:
        """Write the ON clause."""
        return "ON " + " AND ".join(format_operand(term, self.spell) for term in list_terms(self.on))

    def format_clause(self, clause: Clause) -> str:
        """Write a WHEN clause."""
        terms = "".join(f" AND {format_operand(term, self.spell)}" for term in list_terms(clause.condition))
        return f"WHEN {clause.case}{terms} THEN {clause.action}"

    @property
    def only_deletes(self) -> bool:
        """Whether all it does is to delete the rows that its batch matches."""
        return all((clause.case, clause.action) == (MATCHED, "DELETE") for clause in self.clauses)

    @property
    def shape(self) -> tuple[object, ...]:
        """What two runs of one statement share. Their constants can differ, as with a date or a list of partitions."""
        return tuple(
            (clause.case, clause.action, frozenset(item.name for item in list_references(clause.condition)))
            for clause in self.clauses
        )


def parse_statement(version: int, parameters: Mapping[str, Any], columns: Mapping[str, str]) -> Statement | None:
    """Parse the parameters of a MERGE commit. Return None if its writer has recorded no clauses.

    Args:
        columns: The name and SQL type of each of the table's columns, in their order.
    """

    def parse(text: object) -> Condition | None:
        return parse_condition(text, columns) if isinstance(text, str) and text not in ("", "true") else None

    clauses = [
        Clause(case, parse(item.get("predicate")), str(item["actionType"]).upper())
        for case, name in PARAMETERS.items()
        for item in _parse_list(parameters.get(name))
        if isinstance(item, dict) and "actionType" in item
    ]
    if not clauses:
        return None
    # In a commit of delta-rs, ``predicate`` is only the filter with which it has chosen files.
    joined = parameters.get("mergePredicate") or parameters.get("predicate")
    on = parse(next(iter(_parse_list(joined)), joined))
    return Statement(version, on, clauses, _find_sides(on, clauses, columns))


def _parse_list(text: Any) -> list[Any]:
    try:
        parsed = json.loads(text)
    except (TypeError, ValueError):
        return []
    return parsed if isinstance(parsed, list) else []


def _find_sides(on: Condition | None, clauses: Sequence[Clause], columns: Mapping[str, str]) -> dict[Reference, str]:
    references = list_references(on, *(clause.condition for clause in clauses))
    stored = set(map(fold_name, columns))
    sides = {item: SOURCE for item in references if fold_name(item.name) not in stored}
    for case, side in ((NOT_MATCHED, SOURCE), (BY_SOURCE, TARGET)):
        sides |= dict.fromkeys(list_references(*(item.condition for item in clauses if item.case == case)), side)
    if all(isinstance(item.owner, int) for item in references):
        return _infer_from_numbers(references, list_references(on), sides, columns) | sides
    aliases: dict[int | str, str] = {name: side for side, names in USUAL_ALIASES.items() for name in names}
    aliases |= {item.owner: side for item, side in sides.items()}
    known = {aliases[item.owner] for item in references if item.owner in aliases}
    if len(known) == 1:
        aliases = {item.owner: SOURCE if TARGET in known else TARGET for item in references} | aliases
    return {item: aliases[item.owner] for item in references if item.owner in aliases}


def _infer_from_numbers(
    references: Sequence[Reference],
    joined: Sequence[Reference],
    known: Mapping[Reference, str],
    columns: Mapping[str, str],
) -> dict[Reference, str]:
    """Tell the sides apart by Spark's numbers, which are consecutive for the columns of the table.

    Each column of the ON clause suggests the number of the table's first column. If the source has the same columns in
    the same order, two such numbers fit, and the sides stay unknown.
    """
    names = list(map(fold_name, columns))
    is_long = [sql_type.lower() == "bigint" for sql_type in columns.values()]

    def is_within(item: Reference, first: int) -> bool:
        return 0 <= int(item.owner) - first < len(names)

    def fits(item: Reference, first: int) -> bool:
        if not is_within(item, first):
            return known.get(item) != TARGET
        index = int(item.owner) - first
        return known.get(item) != SOURCE and (names[index], is_long[index]) == (fold_name(item.name), item.is_long)

    stored = [item for item in joined if fold_name(item.name) in names]
    suggested = {int(item.owner) - names.index(fold_name(item.name)) for item in stored}
    firsts = [first for first in suggested if all(fits(item, first) for item in references)]
    sides = {item: SOURCE for item in references if firsts and not any(is_within(item, first) for first in firsts)}
    return {item: TARGET for item in references if len(firsts) == 1} | sides


def select_current(statements: Sequence[Statement]) -> list[Statement]:
    """Select the last run of each statement that the job still runs, oldest first. The input starts at the newest.

    A job may run several MERGEs for each batch. One that has run only once between the job's runs is not a part of
    it, and one that stopped before the job's current statement started is from an earlier release of the job.
    """
    shapes = [statement.shape for statement in statements]
    counts = Counter(shapes)
    newest = [shapes.index(shape) for shape in counts]
    regular = next((shape for shape in shapes if counts[shape] > 1), None)
    if regular is None:
        return [statements[place] for place in reversed(newest[:MAX_SINGLE_STATEMENTS])]
    runs = [place for place, shape in enumerate(shapes) if shape == regular]
    current = [place for place in newest if place <= runs[0] or (counts[shapes[place]] > 1 and place < runs[-1])]
    return [statements[place] for place in reversed(current)]
