"""Answer the planner's questions about a version with Spark, and keep the rows that were found on the way."""

# `Facts` documents its methods.
# ruff: noqa: D102

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

from lakelog.erasure.change_files import is_erasure
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.log.loads import Appends
from lakelog.metadata.commit_effects import read_effect
from lakelog.model.hazards import Affected
from lakelog.sources.table import changes, input_keys, versions
from lakelog.sources.table.appends import extend_columns, find_schema_version
from lakelog.sources.table.changes import RemovedKeys, select_new_rows
from lakelog.sources.table.commits import Commit, Kind, read_commits
from lakelog.sources.table.planning.plan import Facts, Feed, LoadedVersion, Method, Span
from lakelog.sources.table.position import TablePosition
from lakelog.sources.table.restores import find_first_read, list_loaded_versions
from lakelog.sources.table.reverted import read_new_events
from lakelog.sources.table.settings import IGNORE, TableSettings
from lakelog.storage import history
from lakelog.storage.change_feed import Changes, translate_missing_files

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


class VersionFacts(Facts):
    """The `Facts` of a pending version, and the rows that its plan can name. Nothing is read twice."""

    def __init__(self, topic: TopicContext, source: TableSettings, position: TablePosition, version: int) -> None:
        self._topic = topic
        self._spark = topic.spark
        self._source = source
        self._position = position
        self._version = version
        self._batches: dict[int, DataFrame] = {}
        self._find_changes = functools.cache(self._find_changes_once)
        self.read_changes = functools.cache(self._read_changes_once)
        self._find_removed_keys = functools.cache(self._find_removed_keys_once)
        self.find_tombstones = functools.cache(self._find_tombstones_once)

    def is_empty(self) -> bool:
        return self.read_table(self._version).isEmpty()

    def read_feed(self) -> Feed:
        if self._feed is None:
            return Feed.MISSING
        return Feed.EMPTY if self._feed.is_empty else Feed.FILLED

    def is_harmless(self) -> bool:
        return read_effect(self._spark, self._source.ref, self._position.commits[self._version].row).is_harmless

    def compare_rows(self) -> Kind:
        return self._compared.kind

    def list_loaded(self) -> Sequence[LoadedVersion]:
        return list_loaded_versions(self._appends, self._source)

    def read_history(self) -> Mapping[int, Commit]:
        return self._history

    def has_repeated_keys(self, version: int) -> bool:
        unique = self._position.unique_versions
        commit = self._position.commits.get(version)
        # Removing rows repeats no key, so a series of deletes groups the table's keys only once.
        if version - 1 in unique and commit is not None and commit.kind is Kind.REMOVAL:
            unique.add(version)
        if version in unique:
            return False
        has_any = False
        with versions.tolerate_expiry(self._source.ref, f"look for repeated keys in version {version}"):
            rows = self.read_table(version)
            if self._source.transform:
                has_any = input_keys.has_repeated_keys(rows, self._topic.types, self._source)
            elif not changes.has_row_for_each_live_key(self._topic.log, self._read_pinned(version)):
                has_any = changes.has_repeated_keys(rows, self._topic.types, self._source.mapping)
            if not has_any:
                unique.add(version)
        return has_any

    def removes_rows(self, span: Span) -> bool:
        return not self._exclude_corrected(span).removed.isEmpty()

    def has_new_rows(self, span: Span) -> bool:
        return not select_new_rows(self._exclude_corrected(span)).isEmpty()

    def has_dropped_rows(self, span: Span) -> bool:
        return not self._select_dropped(span).isEmpty()

    def has_repeated_rows(self, span: Span) -> bool:
        found = self._exclude_corrected(span)
        return select_new_rows(found).count() < found.added.count()

    def drops_rows_of(self, span: Span, version: int) -> bool:
        dropped = self._select_dropped(span)
        with translate_missing_files(self._source.ref):
            batch = self._batches[version] = self._read_batch(version, dropped)
            return select_new_rows(Changes(removed=dropped, added=batch)).count() != batch.count()

    def has_dropped_keys(self, span: Span) -> bool:
        return self.find_tombstones(span) is not None

    def find_deleted_keys(self, span: Span) -> Affected:
        with translate_missing_files(self._source.ref), translate_mapping_errors(self._source.mapping):
            return self._find_removed_keys(span).find_deleted()

    def count_deleted_keys(self, span: Span) -> int:
        with translate_missing_files(self._source.ref):
            tombstones = self.find_tombstones(span)
            return 0 if tombstones is None else tombstones.count()

    def find_outdated_keys(self, span: Span) -> Affected:
        if self._source.transform:
            # Only the function could tell which removed row the topic's row was made of.
            return Affected()
        return self._find_removed_keys(span).find_outdated(self._topic)

    def find_lowered_keys(self, span: Span) -> Affected:
        # Only a transform could tell the ordering values of the removed rows.
        if self._source.transform or not self._topic.rule.columns:
            return Affected()
        return self._find_removed_keys(span).find_lowered(self._topic)

    def read_table(self, version: int) -> DataFrame:
        """Return all rows of a version, with the columns that were added since."""
        return self._add_later_columns(self._read_pinned(version), version)

    def read_written(self) -> DataFrame:
        """Return all rows of the files that the version wrote."""
        written = versions.read_written(self._spark, self._source.ref, self._version)
        return self._add_later_columns(written, self._version)

    def drop_erased(self, rows: DataFrame) -> DataFrame:
        """Drop the erased keys, unless only a transform tells the keys. They are then dropped from its result."""
        if self._source.transform:
            return rows
        return changes.drop_erased(self._topic, rows, self._source.mapping)

    @cached_property
    def _feed(self) -> Changes | None:
        commit = self._position.commits.get(self._version)
        if commit is not None and is_erasure(commit.row):
            # Its feed has only the keys, but a filter or another key needs the rows, which the old files still have.
            with versions.tolerate_expiry(self._source.ref, f"compare version {self._version}"):
                return self._compared.changes
        return versions.read_feed(self._spark, self._source.ref, self._version)

    @cached_property
    def _compared(self) -> versions.Compared:
        return versions.compare_rows(self._spark, self._source.ref, self._version)

    @cached_property
    def _appends(self) -> Appends:
        return Appends(self._topic.log)

    @cached_property
    def _history(self) -> Mapping[int, Commit]:
        return read_commits(self._spark, self._source.ref)

    def _read_pinned(self, version: int) -> DataFrame:
        return history.read_pinned(self._spark, self._source.ref, version)

    def _add_later_columns(self, rows: DataFrame, version: int) -> DataFrame:
        newest = find_schema_version(self._position, version)
        return rows if newest == version else extend_columns(rows, self._read_pinned(newest))

    def _find_changes_once(self, method: Method, before: int, after: int) -> Changes:
        if method is Method.RELOAD:
            return Changes(self._read_pinned(before), self.read_table(after))
        found = self._feed if method is Method.FEED else self._compared.changes
        assert found is not None, "the planner chooses the feed only if the version has one"
        return found

    def _exclude_corrected(self, span: Span) -> Changes:
        """Return the changes of a span, without the corrected batches among the removed rows."""
        found = self._find_changes(span.method, span.before, span.after)
        removed = found.removed
        for version in span.corrected:
            removed = select_new_rows(Changes(removed=self._batches[version], added=removed))
        return Changes(removed, found.added)

    def _select_dropped(self, span: Span) -> DataFrame:
        found = self._exclude_corrected(span)
        return select_new_rows(Changes(removed=found.added, added=found.removed))

    def _read_changes_once(self, span: Span) -> Changes:
        """Return the changes of a span, with the added rows as they are loaded."""
        found = self._exclude_corrected(span)
        added = found.added if span.method is Method.RELOAD else self._add_later_columns(found.added, span.after)
        return Changes(found.removed, self.drop_erased(added) if span.drops_erased else added)

    def _find_removed_keys_once(self, span: Span) -> RemovedKeys:
        rule = self._topic.rule
        # The removed rows of a table of events are never loaded, so their ordering values need not be valid.
        version = rule.version() if rule.columns and self._source.removed_rows != IGNORE else None
        table = self._read_pinned(span.after)
        return RemovedKeys(self.read_changes(span), table, self._topic.types, self._source.mapping, version)

    def _find_tombstones_once(self, span: Span) -> DataFrame | None:
        if not self._source.transform:
            return self._find_removed_keys(span).tombstones
        table = self._read_pinned(span.after)
        return input_keys.find_removed_keys(self.read_changes(span), table, self._topic.types, self._source)

    def _read_batch(self, version: int, table: DataFrame) -> DataFrame:
        """Return the rows that were loaded for a version, with the columns of ``table``."""
        if version in (0, find_first_read(self._appends, self._source)):
            return versions.align_columns(self._read_pinned(version), table)
        position = replace(self._position, commits=self._history)
        return read_new_events(self._topic, self._source, position, [version], table)
