"""What a backfill changes for readers."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field

from lakelog.model.results.publishing import Published
from lakelog.model.results.result import Result


@dataclass(frozen=True)
class RowDifferences(Result):
    """How the rows of a backfilled topic differ from those that readers have.

    Attributes:
        rows: The number of rows after the switch.
        added: How many of them are new.
        removed: The number of rows that readers lose.
        changed: The number of rows with another value in a column that both sides have.
        columns: The number of changed rows by column.
        added_columns: The columns that readers gain.
        removed_columns: The columns that readers lose.
        examples: A few added, removed and changed rows, as text.
    """

    rows: int = 0
    added: int = 0
    removed: int = 0
    changed: int = 0
    columns: dict[str, int] = field(default_factory=dict)
    added_columns: list[str] = field(default_factory=list)
    removed_columns: list[str] = field(default_factory=list)
    examples: list[str] = field(default_factory=list)

    @property
    def is_empty(self) -> bool:
        """Whether readers would see no change."""
        return not (self.added or self.removed or self.changed or self.added_columns or self.removed_columns)


@dataclass(frozen=True)
class Backfilled(Result):
    """The result of a backfill or its undo. With ``dry_run``, what the switch would do.

    Attributes:
        is_undo: The topic from before the last backfill returns.
        differences: How the published rows change. None if the call only completed an interrupted switch.
        kept: The number of records that no source can deliver again, and that were copied from the replaced topic.
        dropped: The number of such rows and deletes that were left out on request.
        missing_files: The loaded files that the sources no longer have.
        repeated: The same backfill has just been done, so nothing was switched and its undo remains.
        published: The commit to the published table, if the topic has one.
        undo_until: When the earlier topic expires. None if there is none, or if snapshots are kept forever.
        set_back: After an undo, the lines that the topic's section of lakelog.toml must have again.
    """

    topic: str
    dry_run: bool = False
    is_undo: bool = False
    differences: RowDifferences | None = None
    kept: int = 0
    dropped: int = 0
    missing_files: list[str] = field(default_factory=list)
    repeated: bool = False
    published: Published | None = None
    undo_until: datetime.datetime | None = None
    set_back: list[str] = field(default_factory=list)
