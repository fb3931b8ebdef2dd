"""Read the records of a version: an append from the files it added, and any other change from the change data feed."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import Invalid, LakelogError, NotFound, Refused
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.metadata.commit_effects import read_effect
from lakelog.model.hints import locate_source_option
from lakelog.sources.table.appends import VERSION, extend_columns, find_schema_version, list_file_names, read_appends
from lakelog.sources.table.changes import (
    build_records,
    count_outdated_keys,
    drop_erased,
    find_tombstones,
    has_repeated_keys,
    select_new_rows,
)
from lakelog.sources.table.commits import Commit, Kind
from lakelog.sources.table.corrections import Correction
from lakelog.sources.table.guesses import KEPT_KEYS, REWRITTEN_ROWS
from lakelog.sources.table.position import TablePosition, advise_reload
from lakelog.sources.table.removals import (
    check_deletes,
    describe_current_rows,
    describe_kept_keys,
    describe_missed_removals,
    describe_outdated_keys,
    list_signs,
)
from lakelog.sources.table.reverted import drop_reverted_events
from lakelog.sources.table.settings import DELETE, IGNORE, TableSettings
from lakelog.sources.table.versions import compare_rows, read_feed, read_written
from lakelog.storage import change_feed, history, tables
from lakelog.storage.change_feed import Changes
from lakelog.storage.errors import find_missing_file

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.topic import Topic


class Records(NamedTuple):
    """What to append for some versions.

    Attributes:
        rows: The records, or None if no row changed. Unlike an empty batch, None cannot fail a quality suite.
        versions: The versions that name the records. A reload covers all pending versions, and names the last.
        warns_of: The due warning, if it is among the ``warnings``.
    """

    rows: DataFrame | None
    versions: Sequence[int]
    warnings: Sequence[str] = ()
    warns_of: str | None = None


@dataclass(frozen=True)
class VersionReader:
    """Reads the versions after a position. ``due_warning`` is the result of `guesses.find_due_warning`."""

    topic: Topic
    source: TableSettings
    position: TablePosition
    due_warning: str | None = None

    @contextlib.contextmanager
    def open(self, versions: Sequence[int]) -> Iterator[Records]:
        """Yield the records of consecutive appends, or of one other version, to a block that appends them.

        Raises:
            Refused: The version cannot be read (SOURCE_REWRITTEN), or its files were vacuumed (SOURCE_EXPIRED).
        """
        first = versions[0]
        with contextlib.ExitStack() as settings:
            try:
                if self.position.taken is not None and first in self.position.skipped:
                    records = Records(None, versions)
                elif self.position.is_whole_read(first):
                    records = self._read_whole(first)
                elif self.position.is_plain_append(first):
                    rows = read_appends(self.topic.spark, self.source.ref, self.position, versions, settings)
                    if rows is not None and self.position.commits[first].is_overwrite:
                        rows = self._drop_erased(rows.drop(VERSION))
                    records = Records(rows, versions)
                else:
                    with change_feed.translate_missing_files(self.source.ref):
                        records = self._read_rewrite(first)
            except NotFound as error:
                raise _build_expired_error(self.topic, self.source, first) from error
            with _translate_expired_files(self.topic, self.source, records.versions[-1]):
                yield records

    def deliver(self, rows: DataFrame, versions: Sequence[int]) -> Any:
        """Return the named rows of some versions as an append takes them."""
        source = self.source
        if source.transform is None or len(versions) > 1:
            return source.deliver(rows, may_split=True)
        (version,) = versions
        keep_rows = None
        is_reload = version in self.position.rewrites and source.reload_without_feed
        if not self.position.is_whole_read(version) and (is_reload or self.position.commits[version].is_overwrite):
            keep_rows = functools.partial(drop_erased, self.topic._context, mapping=source.mapping)
        return source.deliver(rows, name=source.name_version(version), keep_rows=keep_rows)

    def has_repeated_keys(self, version: int) -> bool:
        """Return whether a version has several rows for a key. An expired version counts as having none."""
        with contextlib.suppress(NotFound), change_feed.translate_missing_files(self.source.ref):
            return has_repeated_keys(self._read_table(version), self.topic.types, self.source.mapping)
        return False

    def _read_pinned(self, version: int) -> DataFrame:
        return history.read_pinned(self.topic.spark, self.source.ref, version)

    def _read_table(self, version: int) -> DataFrame:
        return self._add_later_columns(self._read_pinned(version), version)

    def _add_later_columns(self, rows: DataFrame, version: int) -> DataFrame:
        newest = find_schema_version(self.position, version)
        return rows if newest == version else extend_columns(rows, self._read_pinned(newest))

    def _drop_erased(self, rows: DataFrame) -> DataFrame:
        """Drop the erased keys, unless only a transform tells the keys. Then `deliver` drops them from its result."""
        return rows if self.source.transform else drop_erased(self.topic._context, rows, self.source.mapping)

    def _read_whole(self, version: int) -> Records:
        """Read all rows. A renamed source also deletes the keys that have left the table since its last read."""
        source = self.source
        rows = self._read_table(version)
        if self.position.taken is None:
            rows = drop_reverted_events(self.topic, source, self.position, rows)
        former = self.position.former_version
        if version in self.position.rewrites:
            # It is unknown whether the table was created with rows.
            with change_feed.translate_missing_files(source.ref):
                return Records(None if rows.isEmpty() else rows, [version])
        if former is None or former == version or source.removed_rows == IGNORE:
            return Records(rows, [version])
        if source.removed_rows == DELETE or not list_signs(source, has_repeated_keys=self.has_repeated_keys(former)):
            with contextlib.suppress(NotFound, Invalid), change_feed.translate_missing_files(source.ref):
                changes = Changes(self._read_pinned(former), rows)
                tombstones = self._find_tombstones(changes, version)
                # Counting reads all files of the former version, so that the append cannot miss one.
                deletes = 0 if tombstones is None else tombstones.count()
                warnings = [check_deletes(self.topic, source, version, [])] if deletes and self.due_warning else []
                return self._add_warnings(build_records(changes, tombstones), version, warnings)
        return Records(rows, [version], [describe_missed_removals(source, former)])

    def _skip_removal(self, version: int) -> Records:
        """Load nothing for a version that only trimmed a table of events."""
        warnings = [describe_kept_keys(self.topic, self.source, version)] if self.due_warning == KEPT_KEYS else []
        return self._add_warnings(None, version, warnings)

    def _read_rewrite(self, version: int) -> Records:
        """Read a version that is not known to be an append: from the feed, by a comparison, or by a reload."""
        source = self.source
        spark = self.topic.spark
        commit = self.position.commits[version]
        keeps_keys = source.removed_rows == IGNORE
        if keeps_keys and commit.kind is Kind.REMOVAL:
            return self._skip_removal(version)
        correction = Correction(self.topic, source, self.position, commit)
        if correction.repeats_last_batch():
            rows = self._add_later_columns(read_written(spark, source.ref, version), version)
            return Records(self._drop_erased(rows), [version])
        changes = read_feed(spark, source.ref, version)
        if (changes is None or changes.is_empty) and read_effect(spark, source.ref, commit.row).is_harmless:
            return Records(None, [version])
        if changes is None and commit.kind is Kind.UNKNOWN and not correction.list_uncorrected():
            compared = compare_rows(spark, source.ref, version)
            if compared.kind is Kind.MAINTENANCE:
                return Records(None, [version])
            if keeps_keys and compared.kind is Kind.REMOVAL:
                return self._skip_removal(version)
            if compared.kind is Kind.APPEND:
                changes = compared.changes
        if changes is None:
            return self._reload(commit, correction)
        return self._read_changes(commit, correction.exclude_corrected(changes))

    def _read_changes(self, commit: Commit, changes: Changes) -> Records:
        version = commit.version
        added = self._add_later_columns(changes.added, version)
        added = self._drop_erased(added) if commit.is_overwrite else added
        if commit.kind is Kind.UNKNOWN:
            if changes.removed.isEmpty():
                return Records(None if changes.is_empty else added, [version])
            if self.source.removed_rows == IGNORE and select_new_rows(changes).isEmpty():
                return self._skip_removal(version)
        return self._convert(Changes(changes.removed, added), before=version - 1, after=version)

    def _reload(self, commit: Commit, correction: Correction) -> Records:
        """Compare the whole table with the version before a commit."""
        source = self.source
        version = commit.version
        # Each batch may overwrite a staging table. Loading it deletes no key, so that needs no permission.
        is_batch = source.removed_rows == IGNORE and commit.is_overwrite and not commit.is_restore
        if not (source.reload_without_feed or is_batch):
            raise self._build_rewritten_error(version)
        # The newest version of a table of events may lack events that were appended and trimmed in between.
        last = version if source.removed_rows == IGNORE else self.position.versions[-1]
        added = self._read_table(last)
        changes = correction.exclude_corrected(Changes(self._read_pinned(version - 1), added))
        return self._convert(Changes(changes.removed, self._drop_erased(added)), before=version - 1, after=last)

    def _convert(self, changes: Changes, *, before: int, after: int) -> Records:
        """Turn the changes between two versions into records, as ``removed_rows`` says."""
        source = self.source
        warnings: list[str] = []
        if source.removed_rows == IGNORE:
            if self.due_warning == REWRITTEN_ROWS and not self.has_repeated_keys(before):
                warnings = [describe_current_rows(source, after)]
            elif self.due_warning == KEPT_KEYS and self._has_any(self._find_tombstones(changes, after)):
                warnings = [describe_kept_keys(self.topic, source, after)]
            return self._add_warnings(self._select_events(changes, after), after, warnings)
        tombstones = self._find_tombstones(changes, after)
        if tombstones is not None:
            signs = self._list_signs(before)
            if (signs or self.due_warning) and self._has_any(tombstones):
                warnings = [check_deletes(self.topic, source, after, signs)]
        records = self._add_warnings(build_records(changes, tombstones), after, warnings)
        if tombstones is not None:
            if count := count_outdated_keys(self.topic._context, changes, self._read_pinned(after), source.mapping):
                return records._replace(warnings=[*warnings, describe_outdated_keys(source, after, count)])
        return records

    def _select_events(self, changes: Changes, version: int) -> DataFrame | None:
        """Return the rows that a rewrite delivers. These are its new rows, except for a transform's staging table.

        A transform gets all of a batch that has replaced another, because a repeated row may count towards a total, or
        find another row in a lookup table. It is not called for nothing, which many functions do not expect.
        """
        new = select_new_rows(changes)
        if self.source.transform is None:
            return new
        if new.isEmpty():
            return None
        commit = self.position.commits[version]
        if not commit.is_overwrite or commit.is_restore or commit.get_parameter("predicate"):
            return new
        if select_new_rows(Changes(changes.added, changes.removed)).isEmpty():
            # The table has only grown.
            return new
        return self._add_later_columns(read_written(self.topic.spark, self.source.ref, version), version)

    def _has_any(self, tombstones: DataFrame | None) -> bool:
        with translate_mapping_errors(self.source.mapping):
            return tombstones is not None and not tombstones.isEmpty()

    def _find_tombstones(self, changes: Changes, version: int) -> DataFrame | None:
        return find_tombstones(changes, self._read_pinned(version), self.topic.types, self.source.mapping)

    def _add_warnings(self, rows: DataFrame | None, version: int, warnings: Sequence[str]) -> Records:
        return Records(rows, [version], warnings, warns_of=self.due_warning if warnings else None)

    def _list_signs(self, before: int) -> list[str]:
        """List the signs of events that speak against deleting keys in the version after ``before``."""
        source = self.source
        if source.removed_rows is None:
            return list_signs(source, has_repeated_keys=self.has_repeated_keys(before))
        # ``init`` chooses ``delete`` for a young table of events, whose keys do not repeat yet.
        if self.position.commits[before + 1].kind in (Kind.REMOVAL, Kind.UNKNOWN) and self.has_repeated_keys(before):
            return list_signs(source, has_repeated_keys=True)
        return []

    def _build_rewritten_error(self, version: int) -> Refused:
        source = self.source
        commit = self.position.commits[version]
        fix = "Set reload_without_feed = true on the source to reload the table"
        if source.removed_rows != IGNORE:
            fix += " and delete the keys it no longer has"
            if commit.kind in (Kind.REMOVAL, Kind.UNKNOWN) or commit.is_restore:
                fix += f". If it is a table of events, set {locate_source_option('removed_rows', IGNORE)} instead"
        return Refused(
            f"{self.topic.name}: {source} has a change that is not an append and has no readable change data feed:"
            f" {self.position.rewrites[version]}.",
            effect="This version was not written.",
            fix=f"{fix}. To read later changes incrementally, run ALTER TABLE {source.ref.sql()} SET TBLPROPERTIES"
            " (delta.enableChangeDataFeed = true).",
            name="SOURCE_REWRITTEN",
            source=str(source),
            version=version,
        )


def _build_expired_error(topic: Topic, source: TableSettings, version: int) -> Refused:
    return Refused(
        f"{topic.name}: the changes in version {version} of {source} can no longer be read, because its files have"
        f" expired. This version was not written. {advise_reload()}",
        name="SOURCE_EXPIRED",
        source=str(source),
    )


@contextlib.contextmanager
def _translate_expired_files(topic: Topic, source: TableSettings, version: int) -> Iterator[None]:
    """Raise SOURCE_EXPIRED if the block misses a file that the version had and the table no longer has.

    VACUUM has removed such a file. One that the table still lists may come back, and keeps its error.
    """
    try:
        yield
    except LakelogError as error:
        if missing := find_missing_file(error.__cause__):
            earlier = list_file_names(history.read_pinned(topic.spark, source.ref, version))
            if missing.rpartition("/")[2] in earlier - list_file_names(tables.read(topic.spark, source.ref)):
                raise _build_expired_error(topic, source, version) from error
        raise
