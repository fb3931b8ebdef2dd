"""Recognize an overwrite that corrects a reverted batch of events.

An overwrite normally loads only the rows that the table did not have. After a revert, the topic also lacks the good
rows of the bad batch, so its correction must load those too. An overwrite that only reorganizes the table must not.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.errors import NotFound
from lakelog.log.loads import Appends
from lakelog.sources.table.changes import select_new_rows
from lakelog.sources.table.commits import Commit, read_commits
from lakelog.sources.table.position import TablePosition
from lakelog.sources.table.restores import LoadedVersion, find_first_read, list_loaded_versions
from lakelog.sources.table.reverted import read_new_events
from lakelog.sources.table.settings import IGNORE, TableSettings
from lakelog.sources.table.versions import align_columns
from lakelog.storage import change_feed, history
from lakelog.storage.change_feed import Changes

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.topic import Topic


@dataclass(frozen=True)
class Correction:
    """A pending commit that may correct reverted versions. Without any, its methods only read the list of loads."""

    topic: Topic
    source: TableSettings
    position: TablePosition
    commit: Commit

    @cached_property
    def _loaded(self) -> Sequence[LoadedVersion]:
        if self.source.removed_rows != IGNORE or not self.commit.is_overwrite or self.commit.is_restore:
            return ()
        # The topic that this one has replaced may have reverted some.
        skipped = [version for version in self.position.skipped if version < self.commit.version]
        inherited = [LoadedVersion(version, self.source.name_version(version), is_reverted=True) for version in skipped]
        return sorted([*inherited, *list_loaded_versions(self._appends, self.source)])

    @cached_property
    def _appends(self) -> Appends:
        return Appends(self.topic.log)

    @cached_property
    def _commits(self) -> Mapping[int, Commit]:
        return read_commits(self.topic.spark, self.source.ref)

    def repeats_last_batch(self) -> bool:
        """Return whether the last load was the same overwrite, and is reverted. Then all written rows are wanted."""
        if not self._loaded or not self._loaded[-1].is_reverted:
            return False
        return self._overwrites(self._loaded[-1].version, self.commit.get_parameter("predicate"))

    def exclude_corrected(self, changes: Changes) -> Changes:
        """Take the corrected batches out of the removed rows, so that the rows which the commit repeats count as new.

        A batch is corrected if the commit has the same ``replaceWhere`` condition, or drops any of its rows.

        Cost: a read of each reverted version that is not overwritten yet, and a join with the changes.
        """
        predicate = self.commit.get_parameter("predicate")
        removed = changes.removed
        for version in self.list_uncorrected():
            # The files of an old batch may have been vacuumed.
            with contextlib.suppress(NotFound), change_feed.translate_missing_files(self.source.ref):
                batch = self._read_batch(version, removed)
                dropped = select_new_rows(Changes(removed=changes.added, added=changes.removed))
                is_intact = select_new_rows(Changes(removed=dropped, added=batch)).count() == batch.count()
                if not is_intact or (predicate and self._overwrites(version, predicate)):
                    removed = select_new_rows(Changes(removed=batch, added=removed))
        return Changes(removed, changes.added, is_empty=changes.is_empty)

    def list_uncorrected(self) -> list[int]:
        """List the reverted versions, except those that a later load is known to have overwritten."""
        versions = []
        for index, item in enumerate(self._loaded):
            if not item.is_reverted or item.version not in self._commits:
                continue
            predicate = self._commits[item.version].get_parameter("predicate")
            # Without a condition, an overwrite of a partitioned table may cover only some partitions.
            has_known_scope = predicate or not self.position.detail["partitionColumns"]
            later = (other.version for other in self._loaded[index:] if not other.is_reverted)
            if not (has_known_scope and any(self._overwrites(version, predicate) for version in later)):
                versions.append(item.version)
        return versions

    def _read_batch(self, version: int, table: DataFrame) -> DataFrame:
        """Return the rows that were loaded for a version, with the columns of ``table``."""
        if version in (0, find_first_read(self._appends, self.source)):
            return align_columns(history.read_pinned(self.topic.spark, self.source.ref, version), table)
        return read_new_events(self.topic, self.source, replace(self.position, commits=self._commits), [version], table)

    def _overwrites(self, version: int, predicate: str) -> bool:
        commit = self._commits.get(version)
        if commit is None or not commit.is_overwrite or commit.is_restore:
            return False
        return commit.get_parameter("predicate") == predicate
