"""What ``init`` and ``adopt`` show before a topic takes over: the old job's clauses, and the result of a transform."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from lakelog.model.display import render_html_table
from lakelog.model.results.result import Result
from lakelog.model.text import format_count

# The states of a clause.
APPLIED = "applied"
NOT_APPLIED = "not applied"
NOT_CHECKED = "not checked"


@dataclass(frozen=True)
class MergeClause(Result):
    """A clause of the old job's MERGE, from the table's history.

    Attributes:
        version: The last version of the table that this MERGE has written.
        text: The clause, without its assignments. ``t`` is the table and ``s`` the source, where the history tells.
        choice: What the topic does in its place. None if it has a problem.
        problem: What the topic does instead, if it will not apply the clause.
        state: ``applied`` or ``not applied`` if the history proves that, and otherwise ``not checked``.
    """

    version: int
    text: str
    choice: str | None
    problem: str | None = None
    state: str = APPLIED


def describe_clauses(clauses: Sequence[MergeClause]) -> list[str]:
    """Return lines that show each clause beside the topic's choice."""
    lines = []
    width = min(max((len(clause.text) for clause in clauses), default=0), 60)
    for version in dict.fromkeys(clause.version for clause in clauses):
        lines.append(f"The old job's MERGE in version {version}, and what lakelog does:")
        lines += [
            f"  {clause.text:<{width}}  -> {clause.choice or 'NOT APPLIED'}"
            for clause in clauses
            if clause.version == version
        ]
    return lines


@dataclass(frozen=True)
class ColumnDifferences(Result):
    """How the records of a source differ from the rows of a table.

    Attributes:
        keys: The number of keys that the records leave live.
        found: How many of those the table has.
        compared: How many of those have a record with their row's ordering value, or all without an ordering column.
        columns: For each differing column, the number of compared rows whose value is in none of those records.
    """

    keys: int
    found: int
    compared: int
    columns: dict[str, int] = field(default_factory=dict)

    def describe(self) -> str | None:
        """Say what differs, as a sentence without its subject, or return None if nothing does."""
        if self.keys and not self.found:
            return f"has {format_count(self.keys, 'key')}, none of which is in the table."
        if not self.columns:
            return None
        counts = ", ".join(f"{name} ({count:,})" for name, count in self.columns.items())
        return f"differs from the table in {counts}, of {format_count(self.compared, 'compared row')}."


@dataclass(frozen=True)
class TransformPreview(Result):
    """The result of a transform for a sample of its source.

    Attributes:
        transform: The function, as ``module:function``.
        rows_in: The number of rows that it was given.
        rows_out: The number of rows that it returned.
        columns: The SQL type of each column of the result.
        rows: The first rows of the result, with their values as text.
        lacking: In an adoption, the table's columns that the result lacks, after the source's ``select``.
        differences: In an adoption, how the result differs from the table.
    """

    transform: str
    rows_in: int
    rows_out: int
    columns: dict[str, str]
    rows: list[dict[str, str | None]]
    lacking: list[str] = field(default_factory=list)
    differences: ColumnDifferences | None = None

    def describe_counts(self) -> str:
        """Say how many rows went in and came out."""
        return f"{self.transform} got a sample of {format_count(self.rows_in, 'row')}, and returned {self.rows_out:,}."

    def describe_differences(self) -> list[str]:
        """Say how the result compares with the adopted table, if there is one."""
        found = self.differences
        if found is None:
            return []
        lines = [f"The table has {found.found:,} of the result's {format_count(found.keys, 'key')}."]
        if found.columns:
            lines.append(
                f"The result {found.describe()} A few differences can come from changes that are not in both the"
                " sample and the table."
            )
        elif found.compared:
            lines.append(f"No column differs in {format_count(found.compared, 'compared row')}.")
        elif found.found:
            lines.append("No row was compared, because the table has other ordering values for these keys.")
        if self.lacking:
            lines.append(f"The result lacks the table's {', '.join(self.lacking)}.")
        return lines

    def describe(self) -> list[str]:
        """Return the counts, the rows as a table under the columns' names and types, and the differences."""
        table = [list(self.columns), list(self.columns.values()), *self._list_cells()]
        cells = [[text if text.isprintable() else ascii(text)[1:-1] for text in row] for row in table]
        widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
        lines = ["  " + "  ".join(map(str.ljust, row, widths)).rstrip() for row in cells]
        return [self.describe_counts(), *lines, *self.describe_differences()]

    def _list_cells(self) -> list[list[str]]:
        return [["NULL" if text is None else text for text in row.values()] for row in self.rows]

    def _repr_html_(self) -> str:
        summary = render_html_table([self.describe_counts()], [[line] for line in self.describe_differences()])
        return summary + render_html_table(list(self.columns), self._list_cells())
