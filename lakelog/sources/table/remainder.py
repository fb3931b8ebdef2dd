"""Find what a Delta table can still deliver, before a backfill or a restore relies on reading it again."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import LakelogError, NotFound
from lakelog.ingest.inputs.mapping import parse_known_columns
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.tabular import SRC
from lakelog.ingest.transforms.applying import open_records
from lakelog.log.ledger import to_entry
from lakelog.log.loads import Appends
from lakelog.log.source_positions import TableVersion
from lakelog.log.stored_rows import LedgerRow
from lakelog.metadata.skipped_input import read_all, read_skipped
from lakelog.model.hints import locate_source_option
from lakelog.model.spark_functions import F
from lakelog.recovery.restore.removed_inputs import Directories
from lakelog.sources.remainder import Remainder
from lakelog.sources.table.actions import list_added_files
from lakelog.sources.table.commits import Commit, Kind, classify_commits, needs_load, read_commits
from lakelog.sources.table.deliveries import describe_table, describe_versions, read_by_version
from lakelog.sources.table.guesses import is_guess
from lakelog.sources.table.lineage import EXTRA_HISTORY, get_table_id, is_same_table
from lakelog.sources.table.position import find_consumed_version, find_position, find_start, read_last_entry
from lakelog.sources.table.removals import has_updates
from lakelog.sources.table.restores import list_loaded_versions
from lakelog.sources.table.reverted import drop_reverted_events, list_reverted_versions
from lakelog.sources.table.settings import DELETE, TableSettings
from lakelog.sources.table.staging import Handover, plan_handover, plan_replay
from lakelog.sources.table.versions import compare_files, read_feed
from lakelog.storage import change_feed, history, tables
from lakelog.storage.session_conf import run_foreign_query

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from lakelog.api.binding.context import TopicContext

# The number of commits among which to look for a table's last delivery.
RECENT_COMMITS = 20
# The number of commits that a backfill of a topic without ordering columns reads again in their order.
MAX_REPLAYED_COMMITS = 10_000


def find_table_remainder(topic: TopicContext, source: TableSettings) -> Remainder:
    """Offer the table's rows. Only a table of events can lose a row without deleting its key."""
    properties = topic.properties
    skipped, warnings = list_reverted_versions(topic, source, read_skipped(properties, source.identity))
    handover = Handover()
    if source.starting_version is not None:
        if _can_repeat_from(topic, source, source.starting_version):
            return Remainder(has_all_rows=True, warnings=warnings, skipped=skipped)
        warnings.append(
            f"{source} may no longer have all versions from {source.starting_version} on, which would stop the"
            f" backfill. To load its current rows instead, remove {locate_source_option('starting_version')}."
        )
    elif source.has_events:
        handover = _plan_handover(topic, source, skipped)
    is_unordered = not topic.rule.versioned and source.removed_rows != DELETE
    if is_unordered and source.starting_version is None and handover.start is None:
        handover = handover._replace(start=_plan_replay(topic, source))
    deletes_keys = source.removed_rows == DELETE and not is_guess(source, properties)
    commits, consumed = ({}, -1) if deletes_keys else _read_own_history(topic, source)
    has_only_appends = 0 in commits and not any(commit.may_remove_rows for commit in commits.values())
    return Remainder(
        has_all_rows=deletes_keys,
        has_all_input=has_only_appends and source.starting_version is None,
        unjudged_removal=find_unjudged_removal(source, commits, consumed),
        read_records=lambda: read_records(topic, source, {place["version"] for place in skipped.values()}),
        warnings=[*warnings, *handover.warnings],
        skipped=skipped,
        start=handover.start,
    )


def _read_own_history(topic: TopicContext, source: TableSettings) -> tuple[dict[int, Commit], int]:
    """Return the table's commits and the last version that the topic has read. No commits if it has read another."""
    last = read_last_entry(topic, source)
    try:
        with run_foreign_query(topic.spark):
            if last is None or tables.read_detail(topic.spark, source.ref)["id"] != get_table_id(last):
                return {}, -1
        return read_commits(topic.spark, source.ref, MAX_REPLAYED_COMMITS), TableVersion.of(last).version
    except LakelogError:
        # A source that cannot be read is reported by the backfill's load.
        return {}, -1


def find_unjudged_removal(source: TableSettings, commits: Mapping[int, Commit], consumed: int) -> str | None:
    """Name a waiting version that removes rows, if only a run would decide whether that deletes their keys."""
    waiting = [commit for version, commit in commits.items() if version > consumed and commit.may_remove_rows]
    if source.assumes_events:
        waiting = [commit for commit in waiting if commit.deletes_rows and has_updates(commits.values())]
    elif source.has_events:
        return None
    return source.name_version(waiting[0].version) if waiting else None


def _plan_handover(topic: TopicContext, source: TableSettings, skipped: Collection[str]) -> Handover:
    """Find out whether a table of events is a staging table, and where its first read should then be."""
    try:
        commits = list(read_commits(topic.spark, source.ref, RECENT_COMMITS).values())
    except LakelogError:
        # A source that cannot be read is reported by the backfill's load.
        return Handover()
    properties = topic.properties
    reverted = {item.name for item in list_loaded_versions(Appends(topic.log), source) if item.is_reverted}
    reverted.update(read_all(properties).get(source.identity, ()))
    consumed = find_consumed_version(source, read_last_entry(topic, source))
    if consumed is None and (start := find_start(properties, source)):
        # The topic is itself a replacement that has not run yet.
        consumed = start.version - 1
    repeats_reverted = not reverted.issubset(skipped)
    return plan_handover(topic.name, str(source), commits, consumed=consumed, repeats_reverted=repeats_reverted)


def _plan_replay(topic: TopicContext, source: TableSettings) -> Mapping[str, Any] | None:
    """Return the start from which the table's appends can be read again in their order, if there is one."""
    try:
        commits = read_commits(topic.spark, source.ref, MAX_REPLAYED_COMMITS)
        start = plan_replay(list(commits.values()))
        if start is None:
            return None
        if any(commit.kind is Kind.MAINTENANCE for version, commit in commits.items() if version > start.version):
            # After a compaction, VACUUM may have removed the files. The filter makes Spark open each of them.
            with change_feed.translate_missing_files(source.ref):
                history.read_pinned(topic.spark, source.ref, start.version).filter("rand() < 0.5").count()
            if not _can_repeat_from(topic, source, start.version + 1):
                return None
    except LakelogError:
        # A read of the whole table stops if it has to choose between the rows of a key.
        return None
    return start._asdict()


def _can_repeat_from(topic: TopicContext, source: TableSettings, first: int) -> bool:
    """Return whether the versions from ``first`` to the topic's position are known to be readable."""
    entries = [entry for entry in Appends(topic.log).entries if entry.source in source.identities]
    if not entries:
        return True
    # Maintenance trims old entries, so the newest one is stretched over all versions.
    whole = max(entries, key=lambda entry: TableVersion.of(entry).version).with_fields(name=str(first - 1))
    return select_expired_versions(topic.spark, source, [whole]) == []


def read_records(topic: TopicContext, source: TableSettings, skipped: Collection[int] = ()) -> DataFrame:
    """Return the table's rows as records, without the events of ``skipped`` versions."""
    table = tables.read(topic.spark, source.ref)
    if skipped:
        table = drop_reverted_events(topic, source, replace(find_position(topic, source), skipped=skipped), table)
    table = table.withColumn(SRC, F.lit(str(source)))
    records = source.deliver(topic.name, table, describe_table(topic.spark, topic.name, source), name=str(source))
    return _parse_records(topic, source, records)


def read_continued_records(topic: TopicContext, source: TableSettings, commits: Mapping[int, Commit]) -> DataFrame:
    """Do the same for a topic that has taken over from another job, whose function has never seen the whole table."""
    if source.transform is None or not source.has_events:
        return read_records(topic, source)
    rows = read_by_version(topic.spark, source, commits, max(commits))
    describe = describe_versions(topic.name, source, commits, max(commits))
    return _parse_records(topic, source, source.deliver(topic.name, rows, describe))


def _parse_records(topic: TopicContext, source: TableSettings, records: object) -> DataFrame:
    rows = open_records(topic.spark, records, FileOptions(), topic.types)
    return parse_known_columns(rows, source.mapping, topic.types)


def select_expired_versions(
    spark: SparkSession, source: TableSettings, entries: Sequence[LedgerRow]
) -> list[LedgerRow] | None:
    """Select the entries with a version whose commit has expired, or whose files VACUUM has removed.

    An entry is named after the version before its first. Return None if the table's files cannot be listed.
    """
    with run_foreign_query(spark):
        detail = tables.read_detail(spark, source.ref)
    last = max(entries, key=lambda entry: TableVersion.of(entry).version)
    if not is_same_table(spark, source.ref, detail.asDict(), to_entry(last)):
        return list(entries)
    oldest = min(int(entry.name) for entry in entries)
    count = tables.read_latest_version(spark, source.ref) - oldest + EXTRA_HISTORY
    rows = [row for row in tables.read_history(spark, source.ref, count) if row["version"] > oldest]
    commits = classify_commits(spark, source.ref, rows, detail["location"])
    if oldest < 0 and source.starting_version is None:
        return _select_trimmed(source, entries, commits)

    spans = [range(int(entry.name) + 1, TableVersion.of(entry).version + 1) for entry in entries]
    versions = sorted({version for span in spans for version in span})
    expired = {version for version in versions if version not in commits}
    # Only a commit other than an append lets VACUUM remove a file.
    if any(commit.version and commit.kind is not Kind.APPEND for commit in commits.values()):
        needed = [version for version in versions if version in commits and needs_load(source, commits[version])]
        appends = [version for version in needed if not version or commits[version].kind is Kind.APPEND]
        files = list_added_files(spark, source.ref, detail["location"], appends)
        listing = Directories()
        if files is None or not all(listing.can_list(file.path) for file in files):
            return None
        expired |= {file.version for file in files if listing.lacks(file.path)}
        rewrites = [version for version in {*needed} - {*appends} if commits[version].kind is not Kind.METADATA]
        expired |= _find_expired_changes(spark, source, sorted(rewrites))
    return [entry for entry, span in zip(entries, spans, strict=True) if not expired.isdisjoint(span)]


def _select_trimmed(
    source: TableSettings, entries: Sequence[LedgerRow], commits: Mapping[int, Commit]
) -> list[LedgerRow]:
    """Without a position, a load reads the table as it is now. Select the loads whose events may be trimmed."""
    if not source.has_events:
        return []
    removals = [version for version, commit in commits.items() if commit.may_remove_rows]
    last_removal = max(removals, default=min(commits) - 1)
    return [entry for entry in entries if TableVersion.of(entry).version < last_removal]


def _find_expired_changes(spark: SparkSession, source: TableSettings, versions: Sequence[int]) -> set[int]:
    """Find the versions whose changes are gone. VACUUM goes by age, so a readable version ends the search."""
    expired = set()
    for version in versions:
        try:
            with change_feed.translate_missing_files(source.ref):
                if read_feed(spark, source.ref, version) is None:
                    # Without a feed, a load compares the version with the one before it.
                    compare_files(*(history.read_pinned(spark, source.ref, item) for item in (version - 1, version)))
        except NotFound:
            expired.add(version)
        else:
            break
    return expired
