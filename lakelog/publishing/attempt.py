"""What one attempt to publish knows about both tables. Each fact is read once, when a step first needs it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.latest import plans
from lakelog.latest.erasure.erased import Erasure
from lakelog.latest.plans import Plan
from lakelog.model import limits
from lakelog.model.config import PUBLISHED_VECTORS
from lakelog.model.names import TableRef
from lakelog.model.targets import HISTORY
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, copies, ownership, periods, rows, vectors
from lakelog.publishing.conversion import Conversion, fold_name
from lakelog.publishing.definition import Definition
from lakelog.publishing.layout import Layout
from lakelog.publishing.state import Cursor, Pending, TableState
from lakelog.storage import tables
from lakelog.storage.reader import open_table
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


@dataclass(frozen=True)
class Previewed:
    """A comparison of a published table with a topic that has the same key as the one that published it.

    Attributes:
        version: The version of the published table.
        published: Its last publish.
        compared: The state of the latest table.
        erasures: Those whose keys were left out.
        hashes: The hashes of all keys whose rows differ, or None if all rows have to be compared again.
    """

    version: int
    published: Cursor
    compared: Cursor
    erasures: Sequence[Erasure]
    hashes: Sequence[int] | None

    def holds_for(self, state: TableState, cursor: Cursor, erasures: Sequence[Erasure]) -> bool:
        """Return whether a publish has the same rows on both sides, and the table only those of its last publish."""
        if (state.version, state.cursor) != (self.version, self.published) or state.foreign or state.diverged:
            return False
        # The switch renames the topic, and on an object store it gives the commits other times.
        is_same_state = replace(cursor, topic="", source="") == replace(self.compared, topic="", source="")
        return is_same_state and list(erasures) == list(self.erasures)


@dataclass(frozen=True)
class Attempt:
    """One attempt to commit what is pending, planned at one state of the published table.

    With ``previewed``, the table has one row for each of the topic's keys at most.
    """

    log: TopicLog
    table: TableRef
    state: TableState
    pending: Pending
    erasures: Sequence[Erasure]
    previewed: Previewed | None = None

    @cached_property
    def definition(self) -> Definition:
        """The table's columns, properties and constraints."""
        return Definition.read(self.log.spark, self.table, self.state.version)

    @property
    def stored(self) -> DataFrame:
        """The rows that the table has."""
        return self.definition.rows

    @cached_property
    def stored_layout(self) -> Layout:
        """The table's layout before the attempt."""
        return Layout.read(self.definition, self.state.version)

    @cached_property
    def layout(self) -> Layout:
        """The layout with the properties that the attempt sets."""
        stored = self.stored_layout
        return replace(stored, properties={**stored.properties, **vectors.plan_properties(self.log, stored)})

    @cached_property
    def conversion(self) -> Conversion:
        """How the topic's columns map to the table's."""
        conversion = Conversion(columns.select_types(self.log), self.definition.schema, self.layout.partitioned_by)
        flag = columns.find_flag(self.log)
        cursor = self.state.cursor
        # A new flag is NULL in all rows, and has to be written to each.
        if flag is None or conversion.find(conversion.values[-1]) is None or (cursor and cursor.flag != str(flag)):
            return conversion
        return replace(conversion, flag=flag)

    @cached_property
    def last_time_column(self) -> str | None:
        """The time column of the previous publish, if that is known."""
        return ownership.find_time_column(self.log, self.table, self.state)

    @property
    def is_untimed(self) -> bool:
        """Whether the time column is new, so that every row has to get a time."""
        name = self.pending.cursor.time_column
        is_stored = fold_name(name) in map(fold_name, self.definition.schema.names)
        return bool(name) and (name != self.last_time_column or not is_stored)

    @cached_property
    def is_empty(self) -> bool:
        """Whether the table has no rows."""
        with tables.translate_errors(self.table), small_statement(self.log.spark):
            return self.state.is_new or self.stored.isEmpty()

    @cached_property
    def live(self) -> DataFrame:
        """The rows that the table should have."""
        if self.log.target == HISTORY:
            return periods.read_periods(self.log, self.pending, self.erasures)
        rows.require_unique_keys(self.log, self.pending.cursor.version)
        return rows.read_live(self.log, self.pending.cursor.version, self.erasures)

    @property
    def cursor(self) -> Cursor:
        """The position to commit."""
        return replace(self.pending.cursor, origin=copies.describe_origin(self.log, self.table))

    @property
    def metadata(self) -> str:
        """The commit metadata that carries the cursor."""
        cursor = replace(
            self.cursor, partitioned_by=self.layout.partitioned_by, advised=vectors.was_suggested(self.state)
        )
        return cursor.to_commit_metadata(self.state.version)

    @cached_property
    def records(self) -> int:
        """An upper bound on the number of changes."""
        return sum(self.pending.cursor.offsets) - sum(self.pending.since or ())

    @cached_property
    def table_bytes(self) -> int:
        """The size of the published table, or before its first publish that of the table that it is made from."""
        source = self.log.table if self.log.target == HISTORY else self.log.silver
        return open_table(self.log.spark, source).size() if self.state.is_new else self.layout.size

    @cached_property
    def is_small(self) -> bool:
        """Whether few records change a small table. A comparison of all rows never counts as small."""
        is_bounded = self.pending.since is not None or self.state.is_new
        return is_bounded and plans.choose(
            self.log,
            Plan.PUBLISH_SMALL,
            if_cheaper=lambda: (
                self.records <= limits.SMALL_MERGE_RECORDS and self.table_bytes <= limits.SMALL_TABLE_BYTES
            ),
        )

    @property
    def writes_vectors(self) -> bool:
        """Whether the MERGE writes deletion vectors.

        Unless the user has asked for them, a small table is rewritten. That takes fewer jobs, and leaves no deleted
        value for a purge.
        """
        if not self.layout.has_vectors:
            return False
        return self.log.config.is_set(PUBLISHED_VECTORS) or self.table_bytes > limits.SMALL_TABLE_BYTES

    @property
    def merge_conf(self) -> dict[str, str]:
        """The session settings that make a MERGE follow `writes_vectors`."""
        return self.layout.build_vector_conf(wants_vectors=self.writes_vectors)

    @property
    def table_rows(self) -> int:
        """An estimate of the table's rows from the merge counts. For live rows, it is a low one."""
        totals = self.pending.merged.totals()
        if self.log.target == HISTORY:
            return max(1, totals["records"] - totals["duplicates"] - totals["deleted"])
        return max(1, totals["inserted"] - totals["deleted"])
