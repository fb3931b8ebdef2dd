"""The results of planning a database's topics and of comparing a topic with its table. No I/O."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from lakelog.errors import GateFailed, LakelogError
from lakelog.model.hints import compare_hint
from lakelog.model.results import Result
from lakelog.model.results.result import label_lines
from lakelog.model.text import format_count


@dataclass(frozen=True)
class DatabaseReport(Result):
    """What a run or ``apply`` found in one of the ``[databases]``.

    Attributes:
        topics: The topic of each table that is replicated.
        created: The topics that the run created.
        skipped: The tables that cannot be replicated, each with the reason and the fix.
        error: Why the database could not be read, if so.
    """

    database: str
    topics: dict[str, str] = field(default_factory=dict)
    created: list[str] = field(default_factory=list)
    skipped: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    error: dict[str, Any] | None = None

    def list_warnings(self) -> list[str]:
        """Return one line for each skipped table and each warning."""
        skipped = [f"{table} is not replicated. {reason}" for table, reason in self.skipped.items()]
        return [f"{self.database}: {line}" for line in (*skipped, *self.warnings)]


@dataclass(frozen=True)
class Compared(Result):
    """How a topic differs from its source table.

    Attributes:
        rows: The number of rows in the table.
        missing: The number of keys that only the table has.
        extra: The number of keys that only the topic has.
        different: The number of keys whose values differ.
        in_flight: The number of other keys that differed at first, but changed during the comparison.
        examples: Up to five keys of each kind, with the ``columns`` that differ.
        skipped_columns: The columns that were not compared, because only one side has them or spells them that way.
        repaired: The number of keys that were repaired, or None without ``--repair``.
        erased: The number of erased keys that the table still has. They do not count as missing.
    """

    _SHOWN = ("topic", "rows", "missing", "extra", "different", "in_flight", "repaired")

    topic: str
    source: str
    rows: int
    missing: int = 0
    extra: int = 0
    different: int = 0
    in_flight: int = 0
    examples: list[dict[str, Any]] = field(default_factory=list)
    skipped_columns: list[str] = field(default_factory=list)
    repaired: int | None = None
    warnings: list[str] = field(default_factory=list)
    erased: int = 0

    @property
    def failure(self) -> LakelogError | None:
        """The error for the differences that remain, if any."""
        count = self.missing + self.extra + self.different - (self.repaired or 0)
        advice = f"Run {compare_hint(self.topic, 'repair')}." if self.repaired is None else "See the warnings."
        message = f"{self.topic} differs from {self.source} in {format_count(count, 'key')}. {advice}"
        return GateFailed(message, name="SOURCE_DIFFERS") if count else None

    def _list_warnings(self) -> list[str]:
        return label_lines(self.topic, self.warnings)
