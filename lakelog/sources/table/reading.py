"""Read the records of a version: an append from the files it added, and any other change from the change data feed."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError, NotFound, Refused
from lakelog.metadata.commit_effects import read_effect
from lakelog.model.spark_functions import F
from lakelog.sources.table.commits import is_overwrite
from lakelog.sources.table.position import (
    RELOAD_ADVICE,
    TablePosition,
)
from lakelog.sources.table.settings import TableSettings
from lakelog.storage import change_feed, history, tables
from lakelog.storage.errors import find_missing_file

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.topic import Topic


def read_next(
    topic: Topic, source: TableSettings, position: TablePosition, version: int
) -> tuple[DataFrame | None, int]:
    """Return the records of a version and the last version they cover, which is a later one after a reload.

    The records are None if the version changed no row. Unlike an empty batch, that cannot fail a quality suite.
    """
    from lakelog.sources.table.changes import build_records, drop_erased

    def read(at: int) -> DataFrame:
        return history.read_pinned(topic.spark, source.ref, at)

    if position.taken is None or version == 0:
        return drop_erased(topic._context, read(version), source.mapping), version
    try:
        if version not in position.rewrites:
            current = read(version)
            try:
                return _select_added_files(current, read(version - 1)), version
            except NotFound:
                return _select_newer_files(current, source, version), version
        with change_feed.translate_missing_files(source.ref):
            if version in position.unlabeled:
                if (added := _find_appended(read(version), read(version - 1))) is not None:
                    return added, version
            changes = change_feed.read_changes(topic.spark, source.ref, version)
            is_silent = changes is None or changes.is_empty
            if is_silent and read_effect(topic.spark, source.ref, position.commits[version]).is_harmless:
                return None, version
            if changes is None and source.reload_without_feed:
                current = read(position.versions[-1])
                added = drop_erased(topic._context, current, source.mapping)
                changes = change_feed.Changes(removed=read(version - 1), added=added)
                return build_records(changes, current, topic.types, source.mapping), position.versions[-1]
            if changes is not None:
                if is_overwrite(position.commits[version]):
                    changes = replace(changes, added=drop_erased(topic._context, changes.added, source.mapping))
                return build_records(changes, read(version), topic.types, source.mapping), version
    except NotFound as error:
        raise _build_expired_error(topic, source, version) from error
    raise Refused(
        f"{topic.name}: {source} has a change that is not an append and has no readable change data feed:"
        f" {position.rewrites[version]}. This version was not written. Set reload_without_feed = true on the source to"
        " reload the table and delete the keys it no longer has. To read later changes incrementally, run ALTER TABLE"
        f" {source.ref.sql()} SET TBLPROPERTIES (delta.enableChangeDataFeed = true).",
        name="SOURCE_REWRITTEN",
        source=str(source),
        version=version,
    )


def _build_expired_error(topic: Topic, source: TableSettings, version: int) -> Refused:
    return Refused(
        f"{topic.name}: the changes in version {version} of {source} can no longer be read, because its files have"
        f" expired. This version was not written. {RELOAD_ADVICE}",
        name="SOURCE_EXPIRED",
        source=str(source),
    )


@contextlib.contextmanager
def translate_expired_files(topic: Topic, source: TableSettings, version: int) -> Iterator[None]:
    """Raise SOURCE_EXPIRED if the block misses a file that the version had and the table no longer has.

    VACUUM has removed such a file. One that the table still lists may come back, and keeps its error.
    """
    try:
        yield
    except LakelogError as error:
        if missing := find_missing_file(error.__cause__):
            earlier = _list_file_names(history.read_pinned(topic.spark, source.ref, version))
            if missing.rpartition("/")[2] in earlier - _list_file_names(tables.read(topic.spark, source.ref)):
                raise _build_expired_error(topic, source, version) from error
        raise


def _select_added_files(current: DataFrame, previous: DataFrame) -> DataFrame:
    """Return the rows in the files that the previous version did not have."""
    added = _list_file_names(current) - _list_file_names(previous)
    return current.filter(
        F.element_at(F.split("_metadata.file_path", "/"), -1).isin(sorted(added)) if added else F.lit(False)
    )


def _find_appended(current: DataFrame, previous: DataFrame) -> DataFrame | None:
    """Return the rows that a version added, or None if it removed any, with their file or by a deletion vector."""
    if not _list_file_names(previous) <= _list_file_names(current):
        return None
    added = _select_added_files(current, previous)
    return added if previous.count() + added.count() == current.count() else None


def _select_newer_files(current: DataFrame, source: TableSettings, version: int) -> DataFrame:
    """Return the rows of an append whose previous version is too old to read, by the age of their files.

    On serverless compute, that is every append to a table that was idle for longer than its file retention.

    Raises:
        NotFound: The files that are newer than the previous commit do not have the append's number of rows.
    """
    with tables.translate_errors(source.ref):
        commits = current.sparkSession.sql(f"DESCRIBE HISTORY {source.ref.sql()}")
        previous_ms, expected = commits.selectExpr(
            f"max(if(version = {version - 1}, unix_millis(timestamp), NULL))",
            f"max(if(version = {version}, CAST(operationMetrics['numOutputRows'] AS BIGINT), NULL))",
        ).collect()[0]
        rows = current.filter(F.unix_millis("_metadata.file_modification_time") > previous_ms)
        if rows.count() != expected:
            raise NotFound(f"{source.ref}: the files of version {version} cannot be identified.")
    return rows


def _list_file_names(rows: DataFrame) -> set[str]:
    """Return the names of a table's data files, which are unique."""
    return {path.rsplit("/", 1)[-1] for path in rows.inputFiles()}
