"""Classify a commit by what it did to the table's rows.

Delta's protocol leaves ``commitInfo`` to each writer. Trino's insert is a WRITE without a mode, and Delta Kernel's
CREATE TABLE can have rows. So a name and its metrics count only if they prove the commit's kind, and otherwise its
actions decide. What they leave open is `Kind.UNKNOWN`, which `versions.compare_rows` settles.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.metadata.commit_metadata import is_restore, preserves_data
from lakelog.model.names import TableRef
from lakelog.sources.table.actions import Actions, read_actions
from lakelog.sources.table.settings import IGNORE, TableSettings
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Operations that only add rows when they run in append mode.
APPEND_OPERATIONS = ("WRITE", "STREAMING UPDATE")
COLUMN_OPERATIONS = ("RENAME COLUMN", "DROP COLUMN")
# Commits that change no row are recorded as read once they are this old, before Delta expires them.
PASS_OVER_SECONDS = 86_400
# The number of commits that a setup examines.
EXAMINED_COMMITS = 1000
# The number of commits whose actions are in memory at a time.
COMMITS_PER_READ = 200


class Kind(enum.Enum):
    """What a commit did."""

    MAINTENANCE = "changed no row"
    METADATA = "changed no file, but may have dropped or renamed a column"
    APPEND = "only added rows"
    REMOVAL = "only removed rows"
    REWRITE = "replaced rows"
    UNKNOWN = "may have done any of that"


@dataclass(frozen=True)
class Commit:
    """A row of a table's history, and its kind."""

    row: Any
    kind: Kind = Kind.UNKNOWN

    @property
    def version(self) -> int:
        """The version that it created."""
        return int(self.row["version"])

    @property
    def ms(self) -> int:
        """When it was committed, in epoch milliseconds."""
        return int(round(self.row["timestamp"].timestamp() * 1000))

    @property
    def operation(self) -> str:
        """Its writer's name for it, in upper case. Empty if it has none."""
        return str(self.row["operation"] or "").upper()

    @property
    def fingerprint(self) -> str:
        """What tells it from the commit that another table has under the same version."""
        return f"{self.ms} {self.operation}"

    @property
    def mode(self) -> str:
        """Its write mode, in lower case. Empty if it states none."""
        return (self.get_parameter("mode") or self.get_parameter("outputMode")).lower()

    def get_parameter(self, name: str) -> str:
        """Return one of its operation's parameters, or an empty string."""
        value = (self.row["operationParameters"] or {}).get(name)
        return "" if value is None else str(value)

    def get_metric(self, *names: str) -> int | None:
        """Return the first of these metrics that it has. delta-rs spells ``numFiles`` as ``num_files``."""
        stated = self.row["operationMetrics"] or {}
        metrics = {name.replace("_", "").lower(): str(value) for name, value in stated.items()}
        values = [metrics.get(name.lower(), "") for name in names]
        return next((int(value) for value in values if value.isdecimal()), None)

    @property
    def may_remove_rows(self) -> bool:
        """Whether a row of the version before it may be gone or changed."""
        return self.version > 0 and self.kind in (Kind.REMOVAL, Kind.REWRITE, Kind.UNKNOWN)

    @property
    def deletes_rows(self) -> bool:
        """Whether it is known to have removed rows without replacing them."""
        return self.kind is Kind.REMOVAL or bool(self.get_metric("numTargetRowsDeleted"))

    @property
    def is_restore(self) -> bool:
        """Whether it is a RESTORE."""
        return is_restore(self.row)

    @property
    def is_overwrite(self) -> bool:
        """Whether it wrote a table or a part of it again. It may then repeat old rows as new, like a dump."""
        return self.mode in ("overwrite", "complete") or "REPLACE" in self.operation or self.is_restore

    @property
    def may_redefine_columns(self) -> bool:
        """Whether the files from before it may not be readable under the schema after it."""
        if self.is_overwrite:
            return not self.get_parameter("predicate")
        return self.operation.startswith((*COLUMN_OPERATIONS, "REMOVE COLUMN MAPPING"))


def read_commits(spark: SparkSession, table: TableRef, limit: int = EXAMINED_COMMITS) -> dict[int, Commit]:
    """Read and classify a table's newest commits. See `classify_commits`."""
    return classify_commits(spark, table, tables.read_history(spark, table, limit))


def classify_commits(
    spark: SparkSession | None, table: TableRef, rows: Iterable[Any], location: str | None = None
) -> dict[int, Commit]:
    """Return the commits in some rows of the history by version, oldest first.

    Cost: `read_actions` for the commits whose names prove nothing.
    """
    ordered = sorted(map(Commit, rows), key=lambda commit: commit.version)
    commits = {commit.version: replace(commit, kind=_classify_by_name(commit)) for commit in ordered}
    unknown = [version for version, commit in commits.items() if commit.kind is Kind.UNKNOWN]
    for start in range(0, len(unknown), COMMITS_PER_READ):
        found = read_actions(spark, table, unknown[start : start + COMMITS_PER_READ], location) or {}
        for version, actions in found.items():
            commits[version] = replace(commits[version], kind=_classify_by_actions(commits[version], actions))
    return commits


def _classify_by_name(commit: Commit) -> Kind:
    operation = commit.operation
    if commit.version == 0:
        return Kind.APPEND if commit.get_metric("numOutputRows", "numAddedRows") else Kind.UNKNOWN
    if preserves_data(commit.row):
        return Kind.MAINTENANCE
    if operation.startswith(COLUMN_OPERATIONS):
        return Kind.METADATA
    if operation in ("DELETE", "TRUNCATE"):
        return Kind.MAINTENANCE if _are_zero(commit, "numDeletedRows", "numRemovedFiles") else Kind.REMOVAL
    if commit.is_restore or commit.get_metric("numUpdatedRows", "numTargetRowsUpdated"):
        return Kind.REWRITE
    if operation == "MERGE":
        return _classify_merge(commit)
    if operation == "COPY INTO" or (operation in APPEND_OPERATIONS and commit.mode in ("append", "errorifexists")):
        return Kind.APPEND
    if commit.mode == "overwrite" and commit.get_metric("numOutputRows", "numAddedRows") == 0:
        return Kind.REMOVAL
    return Kind.UNKNOWN


def _classify_merge(commit: Commit) -> Kind:
    if _are_zero(commit, "numTargetRowsInserted", "numTargetRowsUpdated"):
        return Kind.MAINTENANCE if _are_zero(commit, "numTargetRowsDeleted") else Kind.REMOVAL
    # A stream that drops duplicates writes with an insert-only MERGE.
    if _are_zero(commit, "numTargetRowsUpdated", "numTargetRowsDeleted", "numTargetFilesRemoved"):
        return Kind.APPEND
    return Kind.UNKNOWN


def _are_zero(commit: Commit, *names: str) -> bool:
    return all(commit.get_metric(name) == 0 for name in names)


def _classify_by_actions(commit: Commit, actions: Actions) -> Kind:
    if actions.removes:
        if actions.adds_no_rows:
            return Kind.REMOVAL
        # A delete without deletion vectors copies the other rows of its files, and so looks like an update.
        return Kind.REWRITE if commit.is_overwrite else Kind.UNKNOWN
    if actions.adds:
        return Kind.APPEND
    was_empty = commit.version == 0 or (commit.is_overwrite and "COLUMN" not in commit.operation)
    return Kind.METADATA if actions.has_metadata and not was_empty else Kind.MAINTENANCE


def needs_load(source: TableSettings, commit: Commit) -> bool:
    """Return whether a commit may have records for the topic. Trimming a table of events has none."""
    return commit.kind is not Kind.MAINTENANCE and not (source.removed_rows == IGNORE and commit.kind is Kind.REMOVAL)


def are_due_to_pass(source: TableSettings, commits: Collection[Commit]) -> bool:
    """Return whether the unread commits are only maintenance, such as VACUUM, and one is old by the system's clock."""
    cutoff = time.time_ns() / 1e9 - PASS_OVER_SECONDS
    is_maintenance = not any(needs_load(source, commit) for commit in commits)
    return is_maintenance and any(commit.ms / 1000 < cutoff for commit in commits)
