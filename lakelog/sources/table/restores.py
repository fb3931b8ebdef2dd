"""Read what a RESTORE of the source table took back, and which of it the topic has loaded. See `planning.restores`."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest, NotFound
from lakelog.ingest.staging.examples import find_affected
from lakelog.log import bronze
from lakelog.log.loads import Appends
from lakelog.log.source_positions import TableVersion
from lakelog.metadata.adoption import Takeover
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import RESTORED_SOURCE
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.names import parse_table_version
from lakelog.model.spark_functions import F
from lakelog.recovery.revert.target import Target, choose
from lakelog.sources.table.commits import classify_commits
from lakelog.sources.table.planning.plan import LoadedVersion
from lakelog.sources.table.planning.restores import (
    Restore,
    describe_remaining_loads,
    describe_unknown_target,
    plan_restore,
)
from lakelog.sources.table.position import NO_VERSION, TablePosition, find_consumed_version
from lakelog.sources.table.settings import TableSettings
from lakelog.sources.table.versions import compare_files, resolve_kind
from lakelog.storage import change_feed, history, tables

if TYPE_CHECKING:
    from pyspark.sql import Row, SparkSession

    from lakelog.api.binding.context import TopicContext


def find_restores(topic: TopicContext, source: TableSettings, position: TablePosition) -> Mapping[int, Restore]:
    """Describe each unread RESTORE, by version. Cost: a read of the history and of the loads for each."""
    if position.taken is None:
        return {}
    return {
        version: _describe(topic, source, commit.row)
        for version, commit in position.commits.items()
        if commit.is_restore
    }


def _describe(topic: TopicContext, source: TableSettings, commit: Row) -> Restore:
    version = int(commit["version"])
    try:
        target = _find_target(topic.spark, source, commit)
    except NotFound as error:
        return Restore(version, None, cause=error)
    if target is None:
        return Restore(version, None)
    with tables.translate_errors(source.ref):
        commits = topic.spark.sql(f"DESCRIBE HISTORY {source.ref.sql()}")
        undone = commits.filter(F.col("version").between(target + 1, version - 1)).collect()
    return plan_restore(
        source,
        version,
        target,
        classify_commits(topic.spark, source.ref, undone).values(),
        resolve_kind=functools.partial(resolve_kind, topic.spark, source.ref),
        find_first_read=lambda: find_first_read(Appends(topic.log), source),
    )


def _find_target(spark: SparkSession, source: TableSettings, commit: Row) -> int | None:
    """Return the restored version. A timestamp has an unknown time zone, so the files must confirm it."""
    parameters = commit["operationParameters"] or {}
    if str(parameters.get("version")).isdecimal():
        return int(parameters["version"])
    with change_feed.translate_missing_files(source.ref):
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


def prefer_revert(topic: TopicContext, source: TableSettings, restore: Restore) -> Restore:
    """Leave a RESTORE unread if reverting the versions that it took back gives its state, which its records may not."""
    appends = Appends(topic.log)
    start = find_consumed_version(source, None) or find_first_read(appends, source)
    can_revert = restore.target is not None and not restore.is_nested and start <= restore.target
    return replace(restore, only_takes_back=True) if can_revert and not source.has_events else restore


def explain_restore(topic: TopicContext, source: TableSettings, restore: Restore) -> list[Hazard]:
    """Return a hazard if a RESTORE would leave loads in effect that it took back."""
    texts = _describe_remaining(topic, source, restore)
    examples = _find_undone_keys(topic, source, restore) if texts and restore.target is not None else ()
    return [Hazard(text, kind=RESTORED_SOURCE, fix="Then run again.", examples=examples) for text in texts]


def _find_undone_keys(topic: TopicContext, source: TableSettings, restore: Restore) -> Sequence[str]:
    """Describe some keys in the versions that a RESTORE took back, as far as the log still has their records."""
    log = topic.log
    appends = Appends(log)
    loaded = list_loaded_versions(appends, source)
    names = [item.name for item in loaded if restore.undoes(item.version) and not item.is_reverted]
    with contextlib.suppress(InvalidRequest, NotFound), tables.translate_errors(log.name):
        target = Target.of(appends, choose(log.name, appends, names))
        if target.ranges:
            return find_affected(bronze.read_records(log).filter(target.contains()).select("key")).examples
    return ()


def _describe_remaining(topic: TopicContext, source: TableSettings, restore: Restore) -> list[str]:
    if restore.target is None:
        return [describe_unknown_target(topic.name, source, restore)]
    appends = Appends(topic.log)
    return describe_remaining_loads(
        topic.name,
        source,
        restore,
        loaded=list_loaded_versions(appends, source),
        first_read=find_first_read(appends, source),
        is_adopted=Takeover.parse(topic.properties) is not None,
    )
