"""The latest table and the published tables, as maintenance sorts, combines and purges them."""

from __future__ import annotations

from abc import ABC, abstractmethod

from lakelog.maintenance import baselines, clustering, small_files
from lakelog.maintenance.clustering import Rewrite
from lakelog.maintenance.facts import RECENT_COMMITS, TableFacts
from lakelog.metadata.progress import Progress
from lakelog.metadata.published_table import identify_lineage
from lakelog.model.config import PUBLISHED_LAYOUT
from lakelog.model.names import TableRef
from lakelog.model.targets import HISTORY
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import owner_layout
from lakelog.publishing.definition import Definition
from lakelog.publishing.owner_layout import ZOrder
from lakelog.publishing.state import Cursor
from lakelog.storage import history
from lakelog.storage.catalog import DELETION_VECTORS
from lakelog.storage.reader import open_table


class KeyedTable(ABC):
    """A table whose rows merges or publishes replace. ``name`` is its name in reports."""

    # Whether every record adds a row, so that repeated changes of a key count each time.
    grows_with_records = False
    # The number of files in which a tiny table is as compact as it can be.
    fewest_files = 1

    def __init__(self, log: TopicLog, table: TableRef, name: str) -> None:
        self.log = log
        self.table = table
        self.name = name
        self.facts = TableFacts(log.spark, table)

    @property
    def may_hide_rows(self) -> bool:
        """Whether the table can have deletion vectors. Those that it has stay when they are turned off."""
        return "deletionVectors" in (self.facts.detail["tableFeatures"] or [])

    @property
    def keeps_layout(self) -> bool:
        """Whether the owner's layout is restored even in a tiny table."""
        return False

    @property
    def layout(self) -> str:
        """Name the choices on which the sizes and the order of the files depend."""
        has_vectors = self.facts.detail["properties"].get(DELETION_VECTORS, "").lower() == "true"
        return "vectors" if has_vectors else "rewrites"

    def find_z_order(self, known: ZOrder | None) -> ZOrder | None:
        """Return the owner's Z-order. ``known`` is the one that was found earlier."""
        return None

    def predates(self, progress: Progress) -> bool:
        """Return whether the table may hide rows from before the latest table's current line of merges."""
        return False

    @abstractmethod
    def sort(self, z_order: ZOrder | None, *, force: bool = False) -> Rewrite:
        """Restore the table's layout if it needs that. With ``force``, rewrite all files if the layout allows it."""

    @abstractmethod
    def combine(self) -> tuple[int, int]:
        """Combine small files if there are many, and return the numbers of files (removed, added)."""


class LatestTable(KeyedTable):
    """The latest table, which is always sorted by key."""

    # The control rows have their own.
    fewest_files = 2

    def __init__(self, log: TopicLog) -> None:
        super().__init__(log, log.silver, "silver")

    def sort(self, z_order: ZOrder | None, *, force: bool = False) -> Rewrite:
        """Sort the files by key. If an external overwrite removed the partitioning, only compact them."""
        if list(self.facts.detail["partitionColumns"]) != ["bucket"]:
            return Rewrite(*history.optimize(self.log.spark, self.table))
        return clustering.cluster_latest_table(self.log, force=force)

    def combine(self) -> tuple[int, int]:
        """Combine small files within each bucket."""
        return small_files.combine_ordered(self.facts)


class PublishedTable(KeyedTable):
    """A published table or a history table, whose owner may have chosen the layout."""

    def __init__(self, aimed: TopicLog, table: TableRef) -> None:
        super().__init__(aimed, table, aimed.target.directory)
        self.grows_with_records = aimed.target == HISTORY

    @property
    def keeps_layout(self) -> bool:
        """Follow ``publish.layout``."""
        return owner_layout.is_kept(self.log)

    @property
    def layout(self) -> str:
        """Add ``publish.layout`` to the name."""
        return f"{super().layout} {self.log.config.text(PUBLISHED_LAYOUT)}"

    def find_z_order(self, known: ZOrder | None) -> ZOrder | None:
        """Look in the table's history first, because the owner may have chosen other columns since."""
        found = owner_layout.find_z_order(self.facts.commits)
        if found is None and len(self.facts.commits) == RECENT_COMMITS:
            found = owner_layout.find_z_order(open_table(self.log.spark, self.table).history(owner_layout.MAX_COMMITS))
        return known if found is None else found

    def predates(self, progress: Progress) -> bool:
        """Look for a publish from before a backfill, a copy or a repair. Those keep this table and its files."""
        if not self.may_hide_rows:
            return False
        lineage = identify_lineage(progress)
        cursors = map(Cursor.parse, open_table(self.log.spark, self.table).history(baselines.MAX_COMMITS))
        return any(cursor is not None and cursor.lineage != lineage for cursor in cursors)

    def sort(self, z_order: ZOrder | None, *, force: bool = False) -> Rewrite:
        """Sort the table by key, or in its owner's way."""
        definition = Definition.read(self.log.spark, self.table)
        return clustering.cluster_published_table(self.log, definition, z_order, force=force)

    def combine(self) -> tuple[int, int]:
        """Combine small files within each partition."""
        return small_files.combine_published(self.log, self.facts)
