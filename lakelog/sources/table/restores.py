"""Find what a RESTORE of the source table took back, and which of it the topic has loaded.

The rows that a RESTORE removes and adds cannot undo a bad batch of events: a key's earlier event never left the table,
or loses to the bad one under the ordering rule. Reverting the loads can.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import NotFound
from lakelog.log.loads import Appends
from lakelog.log.source_positions import TableVersion
from lakelog.metadata.adoption import Takeover
from lakelog.metadata.commit_metadata import is_restore
from lakelog.model.hints import spell_command, spell_option
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.names import parse_table_version
from lakelog.model.spark_functions import F
from lakelog.sources.table.commits import Kind, classify_commits
from lakelog.sources.table.position import NO_VERSION, TablePosition, find_consumed_version
from lakelog.sources.table.removals import spell_revert
from lakelog.sources.table.settings import IGNORE, TableSettings
from lakelog.sources.table.versions import compare_files, resolve_kind
from lakelog.storage import change_feed, history, tables

if TYPE_CHECKING:
    from pyspark.sql import Row, SparkSession

    from lakelog.api.topic import Topic


class LoadedVersion(NamedTuple):
    """A version that has records in the log, and the name under which it is reverted."""

    version: int
    name: str
    is_reverted: bool


@dataclass(frozen=True)
class Restore:
    """A RESTORE of the source table.

    Attributes:
        target: The version that it restored, or None if that cannot be found.
        is_nested: It took back another RESTORE, so it may bring back rows that the topic has reverted or skipped.
        only_takes_back: It brought back no event that the topic lacks. Neither the RESTORE nor the versions that it
            took back need to be loaded.
    """

    version: int
    target: int | None
    is_nested: bool = False
    only_takes_back: bool = False

    def undoes(self, version: int) -> bool:
        """Return whether the RESTORE took back a version."""
        return self.target is not None and self.target < version < self.version


def find_restores(topic: Topic, source: TableSettings, position: TablePosition) -> Mapping[int, Restore]:
    """Describe each unread RESTORE, by version. Cost: a read of the history and of the loads for each."""
    if position.taken is None:
        return {}
    return {
        version: _describe(topic, source, commit.row)
        for version, commit in position.commits.items()
        if commit.is_restore
    }


def _describe(topic: Topic, source: TableSettings, commit: Row) -> Restore:
    version = int(commit["version"])
    target = _find_target(topic.spark, source, commit)
    if target is None:
        return Restore(version, None)
    with tables.translate_errors(source.ref):
        commits = topic.spark.sql(f"DESCRIBE HISTORY {source.ref.sql()}")
        undone = commits.filter(F.col("version").between(target + 1, version - 1)).collect()
    rewrites = [
        item
        for item in classify_commits(topic.spark, source.ref, undone).values()
        if item.kind not in (Kind.MAINTENANCE, Kind.APPEND)
    ]
    is_complete = len(undone) == version - target - 1
    only_takes_back = (
        source.removed_rows == IGNORE
        and is_complete
        and all(resolve_kind(topic.spark, source.ref, item) is Kind.REMOVAL for item in rewrites)
    )
    if only_takes_back and rewrites:
        # Events that were trimmed before the first read return as new ones.
        first = find_first_read(Appends(topic.log), source)
        only_takes_back = all(item.version > first for item in rewrites)
    return Restore(version, target, is_nested=any(map(is_restore, undone)), only_takes_back=only_takes_back)


def _find_target(spark: SparkSession, source: TableSettings, commit: Row) -> int | None:
    """Return the restored version. A timestamp has an unknown time zone, so the files must confirm it."""
    parameters = commit["operationParameters"] or {}
    if str(parameters.get("version")).isdecimal():
        return int(parameters["version"])
    with contextlib.suppress(NotFound), change_feed.translate_missing_files(source.ref):
        commits = spark.sql(f"DESCRIBE HISTORY {source.ref.sql()}").filter(F.col("version") < commit["version"])
        earlier = commits.filter(F.col("timestamp") <= F.lit(parameters.get("timestamp")).try_cast("timestamp_ltz"))
        (candidate,) = earlier.agg(F.max("version")).collect()[0]
        if candidate is not None:
            restored = history.read_pinned(spark, source.ref, commit["version"])
            if not any(compare_files(history.read_pinned(spark, source.ref, candidate), restored)):
                return int(candidate)
    return None


def list_loaded_versions(appends: Appends, source: TableSettings) -> list[LoadedVersion]:
    """List the source's versions that the log has, oldest first. A load of an earlier release is named by its id."""
    loaded = []
    for load in appends.list_loads():
        if load.source not in source.identities:
            continue
        for name in load.files:
            if (version := parse_table_version(name)) is not None:
                loaded.append(LoadedVersion(version, name, name in load.reverted_files))
        if not load.files:
            for entry in appends.get_entries(load.id):
                loaded.append(LoadedVersion(TableVersion.of(entry).version, load.id[:SHORT_ID_LENGTH], load.reverted))
    return sorted(loaded)


def find_first_read(appends: Appends, source: TableSettings) -> int:
    """Return the version at which the whole table was read, or `NO_VERSION` if the ledger has no such read."""
    if source.starting_version is not None:
        return NO_VERSION
    entries = (entry for entry in appends.entries if entry.source in source.identities)
    return next((TableVersion.of(entry).version for entry in entries if entry.name == str(NO_VERSION)), NO_VERSION)


def explain_restore(topic: Topic, source: TableSettings, restore: Restore) -> list[str]:
    """Return the warning about the loads that a RESTORE, which has just been read, left in effect."""
    if restore.target is None:
        return [
            f"{source} was restored to an earlier time in version {restore.version}, but the changes that were loaded"
            f" after that time may still be in effect. Find them with `{spell_command('loads', topic.name)}`, and"
            " revert them."
        ]
    appends = Appends(topic.log)
    loaded = list_loaded_versions(appends, source)
    undone = [item for item in loaded if restore.undoes(item.version) and not item.is_reverted]
    problem = (
        f"{source} was restored to version {restore.target}, but the topic still has the changes of later versions."
    )
    first = find_first_read(appends, source)
    warnings = []
    if Takeover.parse(topic._context.properties) is not None:
        if restore.undoes(find_consumed_version(source, None) or first):
            warnings.append(
                f"{problem} The old job applied some before its table was adopted, so those cannot be reverted. Append"
                " events that correct their rows."
            )
    elif restore.undoes(first):
        return [
            f"{problem} They came with the first read of the whole table, so they cannot be reverted alone. To load the"
            f" table again, repeat init with {spell_option('replace')}."
        ]
    if not undone:
        return warnings
    if not restore.is_nested:
        # Its tombstones carry the ordering values of the bad rows, which would outrank the corrected ones.
        undone += [item for item in loaded if item.version == restore.version]
    revert = spell_revert(topic.name, *(item.name for item in undone))
    return [*warnings, f"{problem} To take them back, run `{revert}`."]
