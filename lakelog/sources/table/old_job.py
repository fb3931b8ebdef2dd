"""Find out from an adopted table what its old job does with the keys that leave a Delta source."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from lakelog.comparison.pairing import join_by_key
from lakelog.errors import Invalid, NotFound
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.metadata.commit_metadata import preserves_data
from lakelog.model.hints import spell_option, spell_source_option
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.results.databases import ERASED
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.publishing.conversion import to_topic_name
from lakelog.sources.table.commits import EXAMINED_COMMITS, Commit, read_commits
from lakelog.sources.table.guesses import CONFIRMED, find_origin
from lakelog.sources.table.remainder import read_continued_records
from lakelog.sources.table.removals import Choice, spell_choice
from lakelog.sources.table.settings import DELETE, IGNORE, TableSettings
from lakelog.storage import change_feed, history, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from lakelog.api.binding.context import TopicContext


def choose_for_adoption(
    spark: SparkSession,
    source: TableSettings,
    table: TableRef,
    *,
    keys: Sequence[str],
    read_keys: Callable[[int], DataFrame],
) -> Choice:
    """Choose ``delete`` if the table has lost keys that left the source, and has kept none. Otherwise ``ignore``.

    A key that the table never had proves nothing: the job may have filtered it out, or started later.

    Args:
        read_keys: Returns the ``keys`` columns of a version of the source, in that order.

    Cost: for up to three removals, a join of the keys of both tables.
    """
    writes = [Commit(row) for row in tables.read_history(spark, table, EXAMINED_COMMITS) if not preserves_data(row)]
    commits = reversed(read_commits(spark, source.ref).values())
    # The job cannot have seen what the source did after the table's last change.
    seen = [commit for commit in commits if writes and commit.ms <= writes[0].ms]
    removals = [commit for commit in seen if commit.may_remove_rows and commit.ms > writes[-1].ms]
    current = _select_keys(tables.read(spark, table), keys)
    left = 0
    kept = 0
    for removal in _select_spread(removals):
        before = next(write.version for write in writes if write.ms < removal.ms)
        # A version may have expired, or lack a column that the mapping needs.
        with contextlib.suppress(NotFound, Invalid), change_feed.translate_missing_files(source.ref):
            gone = _cast_like(read_keys(removal.version - 1), current)
            gone = gone.subtract(_cast_like(read_keys(seen[0].version), current))
            gone = gone.intersect(_cast_like(_select_keys(history.read_pinned(spark, table, before), keys), current))
            pairs = gone.join(current.withColumn("is_kept", F.lit(True)), current.columns, "left")
            (counts,) = pairs.selectExpr("count(*) AS gone", "count(is_kept) AS kept").collect()
            left += counts["gone"]
            kept += counts["kept"]
    if left and not kept:
        return Choice(
            DELETE,
            f"{table} has lost the keys that left {source}, so the source counts as a table of current rows: removing"
            f" a row from it deletes its key ({spell_source_option('removed_rows', DELETE)}).",
        )
    evidence = f"{table} has kept keys that left" if kept else f"Nothing shows that {table} loses the keys that leave"
    return Choice(
        IGNORE,
        f"{evidence} {source}, so the source counts as a table of events: removing rows from it deletes no key"
        f" ({spell_source_option('removed_rows', IGNORE)}).",
    )


def _select_spread(commits: Sequence[Commit]) -> Sequence[Commit]:
    """Select the newest, the middle and the oldest commit. An older one shows more, but may no longer be readable."""
    return commits if len(commits) <= 3 else [commits[0], commits[len(commits) // 2], commits[-1]]


def _select_keys(rows: DataFrame, keys: Sequence[str]) -> DataFrame:
    """Select the key columns of the adopted table. One that had another name in this version is NULL."""
    columns = {fold_name(to_topic_name(name)): quote_identifier(name) for name in rows.columns}
    return rows.selectExpr(*(f"{columns.get(fold_name(name), 'NULL')} AS key{n}" for n, name in enumerate(keys)))


def _cast_like(keys: DataFrame, target: DataFrame) -> DataFrame:
    columns = [F.col(field.name).try_cast(field.dataType).alias(field.name) for field in target.schema]
    return keys.toDF(*target.columns).select(columns).dropna()


def explain_removed_keys(
    topic: TopicContext, source: TableSettings, table: TableRef, differences: DataFrame
) -> list[str]:
    """Return a warning if the table treats keys that left the source differently than ``removed_rows`` does."""
    keeps_keys = source.has_events
    if keeps_keys:
        suspects = differences.filter("difference = 'extra'")
    else:
        suspects = differences.filter(f"difference = 'missing' AND ours.tombstone AND cause != '{ERASED}'")
    if keeps_keys or find_origin(source, topic.properties) == CONFIRMED:
        suspects = suspects.filter("NOT is_pending")
    if suspects.isEmpty():
        return []
    commits = read_commits(topic.spark, source.ref)
    if not any(commit.may_remove_rows for commit in commits.values()):
        return []
    with tables.translate_errors(source.ref), translate_mapping_errors(source.mapping):
        records = read_continued_records(topic, source, commits)
        count = join_by_key(suspects, records.select("key"), "left_anti").count()
    if not count:
        return []
    removed = f"{format_count(count, 'key')} that {source} no longer has"
    restart = f"start the trial again with {spell_option('replace')} and"
    if keeps_keys and source.transform is not None:
        return [
            f"{table} lacks {removed}, or that its transform now drops. With a transform, the topic keeps such keys. If"
            f" the old job deletes the keys that leave the source, {restart} {spell_choice(DELETE)}. Otherwise have the"
            " source mark its deletes for delete_when."
        ]
    if keeps_keys:
        return [
            f"{table} lacks {removed}. The topic keeps such keys, because removed_rows is {IGNORE}."
            f" If the old job deletes them, {restart} {spell_choice(DELETE)}."
        ]
    return [
        f"{table} still has {removed}. The topic deletes such keys, because removed_rows is {DELETE}."
        f" If the old job is right to keep them, {restart} {spell_choice(IGNORE)}."
    ]
