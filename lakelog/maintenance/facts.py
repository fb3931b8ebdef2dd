"""What the steps of one maintenance know about a table. Each fact is read once, and from the Delta log alone."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

from lakelog.model.names import TableRef
from lakelog.storage import tables
from lakelog.storage.reader import open_table

if TYPE_CHECKING:
    from pyspark.sql import Row, SparkSession

RECENT_COMMITS = 100


@dataclass(frozen=True)
class TableFacts:
    """A table as it was before maintenance."""

    spark: SparkSession
    table: TableRef

    @cached_property
    def detail(self) -> Row:
        """The result of DESCRIBE DETAIL."""
        return tables.read_detail(self.spark, self.table)

    @property
    def size(self) -> int:
        """The bytes of the live files."""
        return int(self.detail["sizeInBytes"])

    @property
    def files(self) -> int:
        """The number of live files."""
        return int(self.detail["numFiles"])

    @property
    def is_clustered(self) -> bool:
        """Whether the table has liquid clustering."""
        return "clustering" in (self.detail["tableFeatures"] or [])

    @cached_property
    def commits(self) -> list[Any]:
        """Up to `RECENT_COMMITS` commits, newest first."""
        return open_table(self.spark, self.table).history(RECENT_COMMITS)
