"""What the planner may ask about a version, and the plan that it returns."""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from lakelog.model.hazards import Affected, Hazard
from lakelog.sources.table.commits import Commit, Kind


class Rows(enum.Enum):
    """The rows that a plan loads."""

    NONE = "no rows"
    TABLE = "all rows of the version"
    APPENDED = "the rows of the files that some appends added"
    WRITTEN = "the rows of the files that an overwrite wrote"
    ADDED = "the rows that the span added, even if it also removed them"
    NEW = "the rows that the span added and did not remove"


class Method(enum.Enum):
    """How the removed and added rows of a span are found."""

    FEED = "from the change data feed"
    COMPARISON = "by comparing the files that differ"
    RELOAD = "all rows of the earlier version count as removed, and all rows of the later one as added"


class Feed(enum.Enum):
    """What a version has in the change data feed."""

    MISSING = "the feed was off, or cannot be read"
    EMPTY = "no change"
    FILLED = "some changes"


class Span(NamedTuple):
    """The changes between two versions.

    Attributes:
        drops_erased: The added rows may repeat old ones, so erased keys are left out of them.
        corrected: The reverted versions whose rows do not count as removed. Those that the span adds are then new.
    """

    method: Method
    before: int
    after: int
    drops_erased: bool = False
    corrected: tuple[int, ...] = ()


class Plan(NamedTuple):
    """What to append for some versions.

    Attributes:
        versions: The versions that name the records. A reload covers several versions, and names the last.
        span: The changes that `Rows.ADDED`, `Rows.NEW` and the tombstones come from.
        has_tombstones: Each key that has left the table in the span is deleted.
        drops_erased: `Span.drops_erased`, for rows that come from no span.
    """

    rows: Rows
    versions: Sequence[int]
    span: Span | None = None
    has_tombstones: bool = False
    drops_erased: bool = False
    hazards: Sequence[Hazard] = ()
    warnings: Sequence[str] = ()


class LoadedVersion(NamedTuple):
    """A version that has records in the log, and the name under which it is reverted."""

    version: int
    name: str
    is_reverted: bool


class Facts(Protocol):
    """What only a read can tell about a pending version. Most answers cost a Spark job, so each is asked for late.

    A method raises `NotFound` if the files that it needs have been vacuumed, unless it says otherwise.
    """

    def is_empty(self) -> bool:
        """Return whether the version has no rows."""

    def read_feed(self) -> Feed:
        """Find what the version has in the change data feed."""

    def is_harmless(self) -> bool:
        """Return whether the commit's actions show that every row and column reads as before."""

    def compare_rows(self) -> Kind:
        """Find what the commit did by comparing its version with the one before."""

    def list_loaded(self) -> Sequence[LoadedVersion]:
        """List the source's versions that the log has."""

    def read_history(self) -> Mapping[int, Commit]:
        """Return the table's newest commits, including those that are loaded."""

    def has_repeated_keys(self, version: int) -> bool:
        """Return whether a version has several rows for a key. An expired version counts as having none."""

    def removes_rows(self, span: Span) -> bool:
        """Return whether a span removed any row, even one that it added again."""

    def has_new_rows(self, span: Span) -> bool:
        """Return whether a span added a row that it did not remove."""

    def has_dropped_rows(self, span: Span) -> bool:
        """Return whether a span removed a row that it did not add again."""

    def has_repeated_rows(self, span: Span) -> bool:
        """Return whether a span removed a row and added it again."""

    def drops_rows_of(self, span: Span, version: int) -> bool:
        """Return whether a span removed a row that was loaded for an earlier version, and did not add it again."""

    def has_dropped_keys(self, span: Span) -> bool:
        """Return whether a span removed a row and added none with its key. The table may have others."""

    def find_deleted_keys(self, span: Span) -> Affected:
        """Find the keys whose last row a span removed."""

    def count_deleted_keys(self, span: Span) -> int:
        """Count the tombstones of a span. That reads all of its files, so the append cannot miss one."""

    def find_outdated_keys(self, span: Span) -> Affected:
        """Find the keys whose row in the topic a span removed, and for which the table still has other rows."""

    def find_lowered_keys(self, span: Span) -> Affected:
        """Find the keys whose row in the topic a span replaced by one with a lower ordering value, which loses."""
