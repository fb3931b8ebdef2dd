"""The results of planning a database's topics and of comparing a topic with its table. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from lakelog.errors import GateFailed, LakelogError
from lakelog.model.display import render_html_table
from lakelog.model.hints import compare_hint
from lakelog.model.results.result import Result, label_lines
from lakelog.model.text import format_count

# Why a key differs between a topic and a table that another job maintains.
MISTAKE = "mistake"
UNEXPLAINED = "unexplained"
TIE = "tie"
PENDING = "pending"
NOT_LOADED = "not_loaded"
ERASED = "erased"
# The causes that a report gives examples of, with their headings.
CAUSES = {
    MISTAKE: "wrong in the other table",
    UNEXPLAINED: "not explained by the log",
    TIE: "ties that the other job decided differently",
    PENDING: "not applied to the other table yet",
    NOT_LOADED: "possibly not loaded into the topic yet",
}
# A table shows no difference between a batch that its job has not read, and one that it has read to no effect.
UNCERTAIN = "uncertain: if the other job has finished its input, the changes that it has not applied are its mistakes"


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


@dataclass(frozen=True)
class ComparedWithTable(Compared):
    """How a topic differs from a Delta table that another job maintains from the same input.

    It has the fields of `Compared`. ``missing``, ``extra`` and ``different`` count the mistakes and unexplained keys,
    and ``in_flight`` counts those that one side has yet to apply. Each example also has a ``cause``, an
    ``explanation``, and the ``load`` and ``file`` of the topic's record.

    Attributes:
        mistakes: The number of keys for which the table shows a record that lost, or has several rows.
        unexplained: The number of keys for which it shows something that the log does not have, such as a manual edit.
        pending: The number of keys whose newest change the other job has not reached.
        not_loaded: If the topic's sources were not loaded, the number of keys for which the table may be ahead.
        columns: For each column, the number of ``different`` keys in which it differs.
        ties: The number of keys for which the table shows another record of the same rank, or one that the winner
            only repeats with a higher ordering value. Neither side is wrong.
        compared_columns: The columns besides the key that were compared.
        skip_reasons: Why each of the ``skipped_columns`` was not compared.
        inserts: The number of keys that both sides have inserted since the trial started.
        updates: The number of keys whose compared values both sides have changed since then.
        deletes: The number of keys that both sides have deleted since then.
    """

    _SHOWN = ("topic", "source", "rows", "mistakes", "unexplained", "pending", "columns")

    mistakes: int = 0
    unexplained: int = 0
    pending: int = 0
    not_loaded: int = 0
    columns: dict[str, int] = field(default_factory=dict)
    ties: int = 0
    compared_columns: list[str] = field(default_factory=list)
    skip_reasons: dict[str, str] = field(default_factory=dict)
    inserts: int = 0
    updates: int = 0
    deletes: int = 0

    @property
    def failure(self) -> LakelogError | None:
        """The error for the differences that will remain when both sides have caught up, if any."""
        count = self.mistakes + self.unexplained
        message = f"{self.topic} differs from {self.source} in {format_count(count, 'key')}."
        return GateFailed(message, name="SOURCE_DIFFERS") if count else None

    def describe(self) -> list[str]:
        """Return the lines of the report."""
        heading, *details = self._summarize()
        lines = [heading, *(f"  {line}" for line in details)]
        for cause, title in self._list_causes().items():
            lines.append(f"  {title}")
            lines += [f"    {item['key']}: {item['explanation']}" for item in self.examples if item["cause"] == cause]
        return lines

    def _summarize(self) -> list[str]:
        table = f"{self.source} ({format_count(self.rows, 'row')})"
        harmless = [name for name, keys in (("ties", self.ties), ("changes in flight", self.in_flight)) if keys]
        exceptions = f", apart from {' and '.join(harmless)}" if harmless else ""
        changes = {"insert": self.inserts, "update": self.updates, "delete": self.deletes}
        limits = [] if self.compared_columns else ["only keys were compared"]
        if count := self.mistakes + self.unexplained:
            doubt = f", and {limits[0]}" if limits else ""
            lines = [
                f"{self.topic}: differs from {table} in {format_count(count, 'key')}{doubt}",
                f"by key: {self.missing:,} only in the other table, {self.extra:,} only in the topic,"
                f" {self.different:,} with different values",
            ]
        else:
            if not any(changes.values()):
                limits.append("no change has been applied by both jobs yet")
            doubt = f", but {', and '.join(limits)}" if limits else ""
            lines = [f"{self.topic}: equal to {table}{exceptions}{doubt}"]
            if self.not_loaded:
                keys = format_count(self.not_loaded, "key")
                lines = [f"{self.topic}: may differ from {table} in {keys}, because its input was not loaded"]
        if self.columns:
            lines.append(f"by column: {', '.join(f'{name} {keys:,}' for name, keys in self.columns.items())}")
        lines.append(f"applied by both jobs: {', '.join(format_count(keys, noun) for noun, keys in changes.items())}")
        if self.skipped_columns:
            reasons = {name: f" ({reason})" for name, reason in self.skip_reasons.items()}
            lines.append(f"not compared: {', '.join(name + reasons.get(name, '') for name in self.skipped_columns)}")
        if self.pending:
            lines.append(UNCERTAIN)
        return lines

    def _list_causes(self) -> dict[str, str]:
        """Return the heading, with its count, of each cause that occurs."""
        counts = {
            MISTAKE: self.mistakes,
            UNEXPLAINED: self.unexplained,
            TIE: self.ties,
            PENDING: self.pending,
            NOT_LOADED: self.not_loaded,
        }
        return {cause: f"{CAUSES[cause]}: {format_count(count, 'key')}" for cause, count in counts.items() if count}

    def _repr_html_(self) -> str:
        heading, *details = self._summarize()
        page = render_html_table([heading], [[line] for line in (*details, *self.warnings)])
        for cause, title in self._list_causes().items():
            rows = [[item["key"], item["explanation"]] for item in self.examples if item["cause"] == cause]
            page += render_html_table(["key", title], rows)
        return page

    @classmethod
    def _render_list(cls, results: Sequence[Any]) -> str:
        return "".join(result._repr_html_() for result in results)
