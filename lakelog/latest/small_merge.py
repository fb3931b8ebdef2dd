"""The plan for merging few records into a small latest table: one join in one task, and one overwrite.

The plan for a large table narrows its scan to key ranges, broadcasts both sides of its joins, and rewrites as little as
it can. Each of those steps is a Spark job, and costs more than reading and writing a small table whole. If the changes
touch only a part of a table of several megabytes, `Upsert` commits them, which keeps its old versions small.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.latest import layout, silver
from lakelog.latest.compare import ChangeSet, add_null_stored_columns, list_old_columns, read_stored, summarize_changes
from lakelog.latest.fold import RankedRange, add_ranks, read_with_versions
from lakelog.latest.offset_filters import build_offset_filter
from lakelog.metadata.control_rows import CONTROL_BUCKET, PROGRESS_MOVED, build_fingerprint_sql
from lakelog.metadata.progress import Progress
from lakelog.model import limits
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables
from lakelog.storage.reader import TableReader
from lakelog.storage.statement import plan_once

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def is_small(table: TableReader, records: int) -> bool:
    """Return whether this plan suits a merge of so many records into a latest table."""
    # Only MERGE reports an update as such to the change data feed.
    has_feed = table.properties.get("delta.enableChangeDataFeed", "").lower() == "true"
    return not has_feed and records <= limits.SMALL_MERGE_RECORDS and table.size() <= limits.SMALL_TABLE_BYTES


def compare(
    log: TopicLog, state: Progress, ends: Mapping[int, int], bronze_version: int
) -> tuple[RankedRange, ChangeSet]:
    """Compare the unmerged records up to ``ends`` with the latest table. Cost: one Spark job."""
    records = read_with_versions(log, state.next, ends, bronze_version).coalesce(1)
    ranked = RankedRange(log.types, add_ranks(log, records), sum(ends.values()) - sum(state.next.values()))
    with tables.translate_errors(log.silver), plan_once(log.spark):
        rows = add_null_stored_columns(ranked) if state.empty else _join_stored_rows(log, ranked.rows, state)
        ranked = replace(ranked, rows=frames.checkpoint_lazily(rows))
        return ranked, summarize_changes(log, ranked, ranked.rows)


def _join_stored_rows(log: TopicLog, records: DataFrame, state: Progress) -> DataFrame:
    """Left-join each record with the stored row for its key. Two single partitions need no shuffle or broadcast."""
    assert state.version is not None
    stored = read_stored(log, state.version, f"bucket > {CONTROL_BUCKET}")
    stored = stored.select(F.expr("partition AS old_partition"), F.expr("key AS old_key"), *list_old_columns(log))
    same_key = F.expr("partition = old_partition AND key = old_key")
    return records.join(stored.coalesce(1).hint("merge"), same_key, "left").drop("old_partition", "old_key")


def commit(log: TopicLog, compared: ChangeSet, before: Progress, after: Progress, now: int) -> int:
    """Overwrite the affected buckets in key order, provided that the control rows still match ``before``.

    One scan inside the transaction supplies both the surviving rows and the control rows for that check.
    """
    assert compared.replaced is not None
    added = silver.to_stored_rows(log, compared.changes, now).unionAll(silver.build_progress_frame(log, after, now))
    names = added.columns
    is_whole = len(compared.buckets) == log.config.number("silver.buckets")
    where = F.lit(True) if is_whole else F.col("bucket").isin(CONTROL_BUCKET, *compared.buckets)
    stored = silver.read_for_rewrite(log).filter(where).select(*names)
    rows = stored.selectExpr("*", "true AS is_stored").unionAll(added.selectExpr("*", "false")).coalesce(1)

    is_control = f"bucket <=> {CONTROL_BUCKET}"
    # The control rows share a window. Other rows get tiny ones, because Spark holds a window in memory.
    fingerprint = build_fingerprint_sql(f"is_stored AND {is_control}", f"PARTITION BY if({is_control}, NULL, offset)")
    is_kept = (
        f"CASE WHEN is_stored THEN NOT ({is_control})"
        f" AND {build_offset_filter(compared.replaced, log.partitions)} IS NOT TRUE"
        f" WHEN NOT ({is_control}) OR fingerprint = '{before.fingerprint}' THEN true"
        f" ELSE CAST(raise_error('{PROGRESS_MOVED}') AS BOOLEAN) END"
    )
    kept = rows.selectExpr("*", f"if({is_control}, {fingerprint}, NULL) AS fingerprint").filter(is_kept)
    with plan_once(log.spark):
        return tables.replace(
            kept.select(*names).sortWithinPartitions("bucket", *layout.list_key_order(log.types.key)),
            log.silver,
            where,
            user_metadata=after.to_commit_metadata(),
            conf=layout.KEEP_ORDER_CONF,
        )
