"""The results of publishing and adopting a table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.model.display import render_html_table
from lakelog.model.results.previews import MergeClause, TransformPreview
from lakelog.model.results.result import Result
from lakelog.model.text import format_count

if TYPE_CHECKING:
    from lakelog.model.results.databases import ComparedWithTable


@dataclass(frozen=True)
class Published(Result):
    """The result of a publish.

    Attributes:
        table: The path or name of the published table.
        version: Its new version, or None if there was nothing to publish.
        source_version: The version of the latest table whose live rows it has.
        inserted: Rows inserted. A rewrite inserts all rows.
        updated: Rows whose values changed.
        deleted: Rows deleted, except by a rewrite.
        method: ``incremental`` applied only the changed keys. ``compare`` joined both tables, as after a rebuild.
            ``rewrite`` wrote all rows, as into an empty table. None if there was nothing to publish.
        history: The same for the history table, if the topic publishes both tables. If it publishes only its history,
            the other attributes describe that table.
    """

    topic: str
    table: str
    version: int | None
    source_version: int
    inserted: int = 0
    updated: int = 0
    deleted: int = 0
    method: str | None = None
    history: Published | None = None

    @classmethod
    def combine(cls, results: Sequence[Published]) -> Published | None:
        """Combine the results for a topic's one or two tables. Return None if there is none."""
        return replace(results[0], history=results[1]) if len(results) > 1 else next(iter(results), None)

    @classmethod
    def from_dict(cls, report: Mapping[str, Any]) -> Published:
        """Convert the result of ``to_dict()`` back."""
        history = report.get("history")
        return cls(**{**report, "history": history and cls.from_dict(history)})

    def split(self) -> list[Published]:
        """List the result of each table."""
        return [self] if self.history is None else [replace(self, history=None), self.history]

    def summarize(self) -> str:
        """Describe the result in one line."""
        if self.history is not None:
            return "; ".join(part.summarize() for part in self.split())
        if self.version is None:
            return f"nothing to publish; {self.table} is up to date"
        changes = f"{self.inserted:,} inserted, {self.updated:,} updated, {self.deleted:,} deleted"
        written = format_count(self.inserted, "row") if self.method == "rewrite" else changes
        return f"published to {self.table}, version {self.version}: {written}"


@dataclass(frozen=True)
class Adopted(Result):
    """A topic that was created from an existing table, or would be in a dry run.

    Attributes:
        table: The table, which is now the topic's published table, except in a trial.
        version: Its version. An adoption adds one commit, which changes rows only in the switch after a trial.
        rows: Its row count.
        key: The topic's key type.
        value: The topic's value type.
        rule: The topic's ordering rule.
        computed: The generated and identity columns. The table still computes them; the topic lacks them.
        resumed: An earlier call had already created the topic.
        notes: What the table's owner may not expect, such as that runs vacuum its history, and the way back.
        configuration: With a source, a mapping in the shape of lakelog.toml, for `Lake.run` and `Lake.compare`.
        trial: The table that a trial publishes to.
        compared: How the table differed from the trial before the switch.
        corrected: The number of keys for which the switch corrected a mistake of the old job.
        kept: The number of differing keys that it kept as the table had them.
        applied: The number of keys for which it applied changes that the old job had not read yet.
        clauses: With a source, the clauses of the old job's MERGE, as far as the table's history has them.
        preview: In a dry run, what the source's transform makes of a sample.
    """

    topic: str
    table: str
    version: int
    rows: int
    key: str
    value: str
    rule: str
    computed: list[str] = field(default_factory=list)
    resumed: bool = False
    dry_run: bool = False
    notes: list[str] = field(default_factory=list)
    configuration: dict[str, Any] | None = None
    trial: str | None = None
    compared: ComparedWithTable | None = None
    corrected: int = 0
    kept: int = 0
    applied: int = 0
    clauses: list[MergeClause] = field(default_factory=list)
    preview: TransformPreview | None = None

    def _repr_html_(self) -> str:
        fields = Result._repr_html_(
            replace(self, notes=[], compared=None, configuration=None, clauses=[], preview=None)
        )
        fields += MergeClause._render_list(self.clauses) if self.clauses else ""
        fields += self.preview._repr_html_() if self.preview else ""
        notes = render_html_table(["notes"], [[note] for note in self.notes]) if self.notes else ""
        return fields + notes + (self.compared._repr_html_() if self.compared else "")


@dataclass(frozen=True)
class PublishedStatus(Result):
    """How far a published table is behind the latest table.

    Attributes:
        table: Its path or name.
        state: ``current``, ``behind``, ``changed`` by another writer, still ``unpublished``, or ``unknown`` if it
            cannot be read, as in a catalog without Spark.
        version: Its current version.
        source_version: The version of the latest table that was last published.
        unpublished_records: The log offsets merged since. A restore can leave the table behind with none.
        unpublished_age_ms: The age of the oldest unpublished change of the latest table.
        foreign_commits: The commits in which other writers changed its rows, newest first.
    """

    table: str
    state: str
    version: int | None = None
    source_version: int | None = None
    unpublished_records: int | None = None
    unpublished_age_ms: int | None = None
    foreign_commits: list[str] = field(default_factory=list)
