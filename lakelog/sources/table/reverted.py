"""Keep reverted versions out of a topic that ``init --replace`` has set up again.

A source that reads version by version skips them. A read of the whole table would include their rows. From a
table of events, those rows are subtracted. A table of current rows has lost the rows that they replaced, so it is read
as it was before the first reverted version, and version by version from there.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import LakelogError, NotFound
from lakelog.log.loads import Appends
from lakelog.metadata.skipped_input import Skipped
from lakelog.sources.table.appends import read_appends
from lakelog.sources.table.changes import select_new_rows
from lakelog.sources.table.commits import Kind
from lakelog.sources.table.position import TablePosition, find_position, read_later_commits
from lakelog.sources.table.restores import find_first_read, list_loaded_versions
from lakelog.sources.table.settings import TableSettings
from lakelog.sources.table.versions import align_columns, compare_files, compare_rows, read_feed, subtract_rows
from lakelog.storage import change_feed, history, tables
from lakelog.storage.change_feed import Changes

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext


class KeptOut(NamedTuple):
    """The reverted versions that a replacement can keep out, and a warning with each reason why others cannot be."""

    skipped: Skipped
    warnings: list[str]


def list_reverted_versions(topic: TopicContext, source: TableSettings, inherited: Skipped) -> KeptOut:
    """Find the table's first id and the number of each reverted version that a replacement can keep out, by name."""
    appends = Appends(topic.log)
    first_read = find_first_read(appends, source)
    versions = {name: place["version"] for name, place in inherited.items()}
    for item in list_loaded_versions(appends, source):
        if item.is_reverted and item.version != first_read:
            versions[item.name] = item.version

    def check(skipped: Collection[int]) -> str:
        with change_feed.translate_missing_files(source.ref):
            position = replace(find_position(topic, source), skipped=skipped)
            if source.starting_version is None:
                _require_separable(topic, source, position)
        return position.identity

    return select_separable(source, versions, check)


def select_separable(
    source: TableSettings, versions: Mapping[str, int], check: Callable[[Collection[int]], str]
) -> KeptOut:
    """Select all versions, or if the table cannot separate their changes from the others, try the newer half of them.

    Args:
        check: Returns the table's first id if some versions can be kept out, and otherwise raises a `LakelogError`.
    """
    warnings: list[str] = []
    while versions:
        try:
            table = check(set(versions.values()))
        except LakelogError as error:
            warning = f"Not every reverted version of {source} can be kept out. {error.problem}"
            if warning not in warnings:
                warnings.append(warning)
        else:
            return KeptOut({name: {"table": table, "version": number} for name, number in versions.items()}, warnings)
        newest_first = sorted(versions, key=versions.__getitem__, reverse=True)
        versions = {name: versions[name] for name in newest_first[: len(versions) // 2]}
    return KeptOut({}, warnings)


def _require_separable(topic: TopicContext, source: TableSettings, position: TablePosition) -> None:
    """Read what the replacement will need, and raise an error that says what is missing."""
    spark = topic.spark
    if source.has_events:
        rows = tables.read(spark, source.ref)
        _read_reverted_events(topic, source, position, rows).count()
        return
    before = min(position.skipped) - 1
    commits = read_later_commits(topic, source, before - 1, position.detail["location"])
    del commits[before]
    earlier = history.read_pinned(spark, source.ref, before)
    current = tables.read(spark, source.ref)
    if not set(earlier.dtypes) <= set(current.dtypes):
        raise NotFound(f"A column has been dropped, renamed or given another type since version {before}.")
    compare_files(earlier, current)
    rewrites = [version for version, commit in commits.items() if commit.kind not in (Kind.APPEND, Kind.MAINTENANCE)]
    needed = [version for version in rewrites if version not in position.skipped]
    # The topic has read the other rewrites before, and VACUUM goes by age.
    doubtful = {*needed[:1], *(version for version in needed if version in position.versions)}
    for version in sorted(doubtful):
        if read_feed(spark, source.ref, version) is None and not source.reload_without_feed:
            raise NotFound(f"Version {version} has no readable change data feed, and reload_without_feed is not set.")


def drop_reverted_events(
    topic: TopicContext, source: TableSettings, position: TablePosition, rows: DataFrame, version: int | None = None
) -> DataFrame:
    """Subtract the events of the skipped versions from all rows of a table of events, at ``version`` or as it is now.

    Raises:
        NotFound: Those events can no longer be told from the others.
    """
    if version is not None:
        position = replace(position, skipped={item for item in position.skipped if item <= version})
    if not source.has_events or not position.skipped:
        return rows
    with change_feed.translate_missing_files(source.ref):
        return subtract_rows(rows, _read_reverted_events(topic, source, position, rows, version))


def _read_reverted_events(
    topic: TopicContext, source: TableSettings, position: TablePosition, table: DataFrame, last: int | None = None
) -> DataFrame:
    """Return the rows that the skipped versions added, except those that may have been removed and delivered again."""
    first = min(position.skipped)
    commits = read_later_commits(topic, source, first - 1, position.detail["location"])
    last = max(commits) if last is None else last
    later = [commit for version, commit in commits.items() if first < version <= last]
    if any(commit.may_redefine_columns for commit in later):
        raise NotFound(f"{source} has been written again since version {first}.")

    position = replace(position, commits=commits)
    reverted = read_new_events(topic, source, position, position.skipped, table)

    # A corrected batch repeats most rows of the bad batch that it replaces.
    removal = min((commit.version for commit in later if commit.may_remove_rows), default=None)
    if removal is None:
        return reverted
    deliveries = {commit.version for commit in later if commit.kind is Kind.APPEND or commit.is_overwrite}
    later_deliveries = {version for version in deliveries if version >= removal} - set(position.skipped)
    repeated = _read_added_files(topic, source, position, later_deliveries, table)
    return select_new_rows(Changes(removed=repeated, added=reverted))


def read_new_events(
    topic: TopicContext, source: TableSettings, position: TablePosition, versions: Collection[int], table: DataFrame
) -> DataFrame:
    """Return the rows that were new in some of the position's commits, with the columns of ``table``."""
    appends = {version for version in versions if position.commits[version].kind is Kind.APPEND}
    parts = [_read_added_files(topic, source, position, appends, table)]
    for version in set(versions) - appends:
        parts.append(align_columns(compare_rows(topic.spark, source.ref, version).changes.added, table))
    return functools.reduce(lambda left, right: left.union(right), parts)


def _read_added_files(
    topic: TopicContext, source: TableSettings, position: TablePosition, versions: Collection[int], table: DataFrame
) -> DataFrame:
    with contextlib.ExitStack() as settings:
        rows = read_appends(topic.spark, source.ref, position, sorted(versions), settings)
    return align_columns(rows, table) if rows is not None else table.limit(0)
