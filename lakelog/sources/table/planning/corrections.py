"""Recognize an overwrite that corrects a reverted batch of events.

An overwrite normally loads only the rows that the table did not have. After a revert, the topic also lacks the good
rows of the bad batch, so its correction must load those too. An overwrite that only reorganizes the table must not.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from lakelog.errors import NotFound
from lakelog.sources.table.commits import Commit, Kind
from lakelog.sources.table.planning.plan import Facts, LoadedVersion, Span
from lakelog.sources.table.position import TablePosition
from lakelog.sources.table.settings import IGNORE, TableSettings


class Corrected(NamedTuple):
    """A span that names the versions which it corrects, and the warnings about those for which that is unknown."""

    span: Span
    warnings: Sequence[str]


@dataclass(frozen=True)
class RevertedBatches:
    """The reverted versions that a pending commit may correct. Without any, only the list of loads is read."""

    source: TableSettings
    position: TablePosition
    commit: Commit
    facts: Facts

    @cached_property
    def _loaded(self) -> Sequence[LoadedVersion]:
        if self.source.removed_rows != IGNORE or not self.commit.is_overwrite or self.commit.is_restore:
            return ()
        # The topic that this one has replaced may have reverted some.
        skipped = [version for version in self.position.skipped if version < self.commit.version]
        inherited = [LoadedVersion(version, self.source.name_version(version), is_reverted=True) for version in skipped]
        loaded = [*inherited, *self.facts.list_loaded()]
        if skipped:
            loaded += self._list_unlisted(min(skipped), {item.version for item in loaded})
        return sorted(loaded)

    def _list_unlisted(self, first: int, listed: Collection[int]) -> list[LoadedVersion]:
        """List the deliveries after ``first`` that the topic has read. A copy has their rows, but not their loads."""
        read = range(first + 1, (self.position.taken or 0) + 1)
        return [
            LoadedVersion(version, self.source.name_version(version), is_reverted=False)
            for version, commit in self._commits.items()
            if version in read and version not in listed and commit.kind in (Kind.APPEND, Kind.REWRITE)
        ]

    @cached_property
    def _commits(self) -> Mapping[int, Commit]:
        return self.facts.read_history()

    def is_last_repeated(self) -> bool:
        """Return whether the last load was the same overwrite, and is reverted. Then all written rows are wanted."""
        if not self._loaded or not self._loaded[-1].is_reverted:
            return False
        return self._overwrites(self._loaded[-1].version, self.commit.get_parameter("predicate"))

    def find_corrected(self, span: Span) -> Corrected:
        """Find the batches that the commit corrects: it has their ``replaceWhere`` condition, or drops a row of them.

        Cost: a read of each reverted version that is not overwritten yet, and a join with the changes.
        """
        predicate = self.commit.get_parameter("predicate")
        corrected = []
        unreadable = {}
        for version in self.list_uncorrected():
            try:
                # The read comes first, because a corrected batch must be readable.
                if self.facts.drops_rows_of(span, version) or (predicate and self._overwrites(version, predicate)):
                    corrected.append(version)
            except NotFound as error:
                unreadable[version] = error
        span = span._replace(corrected=tuple(corrected))
        if unreadable and self.facts.has_repeated_rows(span):
            return Corrected(span, [self._describe_unreadable(*item) for item in unreadable.items()])
        return Corrected(span, [])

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

    def _overwrites(self, version: int, predicate: str) -> bool:
        commit = self._commits.get(version)
        if commit is None or not commit.is_overwrite or commit.is_restore:
            return False
        return commit.get_parameter("predicate") == predicate

    def _describe_unreadable(self, version: int, cause: NotFound) -> str:
        return (
            f"Version {self.commit.version} of {self.source} repeats earlier rows, which were not loaded again. If it"
            f" corrects the reverted version {version}, the topic lacks the rows that both have, so append those to"
            f" the table again. Version {version} could not be read to check that: {cause.problem}"
        )
