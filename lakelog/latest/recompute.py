"""Recompute the latest table with a simple, slow algorithm and compare it with the stored table row by row.

To be an independent check, this shares only the version extraction with the merge. It sorts each key's records by the
ordering rule and takes the first. If the log is incomplete, a snapshot's rows stand in for the earlier records.
"""

from __future__ import annotations

import contextlib
import datetime
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig
from lakelog.latest import silver
from lakelog.latest.erasure import erased
from lakelog.log import bronze
from lakelog.metadata.log_rows import filter_spans
from lakelog.metadata.progress import Progress
from lakelog.metadata.tail import LogEnd
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import plan_type_changes, widen_column
from lakelog.storage import frames, history, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row
    from pyspark.sql.types import DataType

# Maximum number of differences to list. All of them are counted.
MAX_EXAMPLES = 20
# Each description follows a count of keys.
DIFFERENCE_DESCRIPTIONS = {
    "twice": "duplicated in the latest table",
    "missing": "missing from the latest table",
    "unknown": "in the latest table but not in the log",
    "other": "with the wrong record in the latest table",
    "changed": "whose content differs between the latest table and the log",
    "version": "whose version differs between the latest table and the log",
    "time": "whose timestamp or epoch differs between the latest table and the log",
}
SAMPLE_BUCKETS = 1_000_000


@dataclass(frozen=True)
class Comparison:
    """The number of keys compared, a description of each kind of problem, and the first differences."""

    keys: int
    problems: list[str]
    differences: list[dict[str, Any]]


@dataclass(frozen=True)
class SnapshotBase:
    """A snapshot's rows, which stand in for the log below ``ends``."""

    rows: DataFrame
    ends: Mapping[int, int]


def compare_with_log(
    log: TopicLog, merged: Progress, end: LogEnd, base: SnapshotBase | None = None, share: float = 1.0
) -> Comparison:
    """Compare the latest table with a recomputation from the merged part of the log.

    Args:
        merged: The merge progress. The latest table is read at its version.
        end: The log end. The log is read at its version, which must include everything merged.
        base: A snapshot to start from. Defaults to the start of the log.
        share: The fraction of keys to check, sampled deterministically by hash.

    Cost: one scan of the log after the base, a shuffle and sort by key, a shuffle of the stored keys and a full join.
    Differences that a rollback could explain add one scan of the log's keys.
    """
    # Versions stored under a different rule are not comparable.
    same_rule = merged.rule == log.rule
    base = None if base is None else _drop_expired_tombstones(log, merged, end, base)
    expected = compute_winners(
        log,
        merged.next,
        base,
        share,
        remembered=same_rule,
        deletes_from=end.deletes_from(),
        at=end.version,
        silver_at=merged.version,
    )
    actual = _summarize_stored_keys(log, merged, expected.schema["version"].dataType if same_rule else None, share)
    joined = expected.join(
        actual, (F.col("partition") == F.col("s_partition")) & (F.col("key") == F.col("s_key")), "full"
    )
    changed = ~F.col("content").eqNullSafe(F.col("s_content")) | ~F.col("tombstone").eqNullSafe(F.col("s_tombstone"))
    difference = (
        F.when(F.col("copies") > 1, "twice")
        .when(F.col("copies").isNull(), "missing")
        .when(F.col("offset").isNull(), "unknown")
        .when(~F.col("offset").eqNullSafe(F.col("s_offset")), "other")
        .when(changed, "changed")
        .when(F.xxhash64("version") != F.col("s_version"), "version")
        .when(F.col("time") != F.col("s_time"), "time")
    )
    classified = frames.checkpoint_lazily(
        joined.select(
            F.coalesce("partition", "s_partition").alias("partition"),
            F.coalesce("key", "s_key").alias("key"),
            F.col("offset").alias("expected"),
            F.col("s_offset").alias("found"),
            difference.alias("difference"),
        ),
        ordered=False,
    )
    with tables.translate_errors(log.silver):
        counts = _count_differences(classified)
        if (counts["unknown"] or counts["other"]) and _may_be_rolled_back(merged, end):
            join_keys = ["partition", "key"]
            classified = classified.join(_find_superseded_keys(log, classified, merged, end), join_keys, "left_anti")
            counts = _count_differences(classified)
        problems = [
            f"{format_count(counts[name], 'key')} {text}"
            for name, text in DIFFERENCE_DESCRIPTIONS.items()
            if counts[name]
        ]
        examples = _collect_examples(classified) if problems else []
    return Comparison(counts["keys"], problems, [_format_difference(row) for row in examples])


def check_duplicate_keys(log: TopicLog, merged: Progress) -> list[str]:
    """Check a latest table that cannot be recomputed: its files must be readable and its keys unique."""
    rows = silver.drop_control_rows(log, history.read_pinned(log.spark, log.silver, merged.version))
    with tables.translate_errors(log.silver):
        count = rows.groupBy("partition", "key").count().agg(F.count_if(F.col("count") > 1)).collect()[0][0]
    return [f"{format_count(count, 'key')} {DIFFERENCE_DESCRIPTIONS['twice']}"] if count else []


def _summarize_stored_keys(log: TopicLog, merged: Progress, version: DataType | None, share: float) -> DataFrame:
    """Summarize each stored key: its row count (``copies``) and the fields to compare.

    Remembered versions only contribute to the count. ``version`` is the type in which to compare versions, or None to
    skip them.
    """
    rows = _sample_keys(
        silver.drop_control_rows(log, history.read_pinned(log.spark, log.silver, merged.version)), share
    )
    is_row = F.col("control").isNull()
    parts = {
        "offset": F.col("offset"),
        "tombstone": F.col("tombstone"),
        "content": _hash_content(),
        "version": _hash_version(rows, version),
        "time": _hash_time(),
    }
    keys = rows.groupBy(F.col("partition").alias("s_partition"), F.col("key").alias("s_key")).agg(
        F.count(F.lit(1)).alias("copies"),
        F.count_if(is_row).alias("rows"),
        *[F.min(F.when(is_row, part)).alias(f"s_{name}") for name, part in parts.items()],
    )
    return keys.filter("rows > 0 OR copies > 1")


def _drop_expired_tombstones(log: TopicLog, merged: Progress, end: LogEnd, base: SnapshotBase) -> SnapshotBase:
    """Drop the snapshot's tombstones that may have expired and are no longer in the latest table.

    Only tombstones below ``deletes_from`` or the log start can have expired. The start counts separately because
    ``deletes_from`` does not cover records outside the log's segments.
    """
    states = [end.tails[index].state for index in range(log.partitions)]
    below = [min(base.ends[index], max(state.deletes_from, state.start)) for index, state in enumerate(states)]
    if not any(below):
        return base
    old = F.col("tombstone") & (F.col("offset") < build_lookup(below, F.col("partition")))
    position_columns = [F.col("partition").alias("h_partition"), F.col("offset").alias("h_offset")]
    stored_tombstones = silver.read_rows(log, merged.version).filter("tombstone").select(*position_columns).distinct()
    same = (F.col("partition") == F.col("h_partition")) & (F.col("offset") == F.col("h_offset"))
    rows = (
        base.rows.join(stored_tombstones, same, "left")
        .filter(~old | F.col("h_offset").isNotNull())
        .select(*base.rows.columns)
    )
    return SnapshotBase(rows, base.ends)


def _hash_version(rows: DataFrame, target_type: DataType | None) -> Column:
    """Hash the stored version as ``target_type``, because the table may not have been widened yet."""
    stored_type = rows.schema["version"].dataType
    if target_type is not None:
        # An incompatible type comes from an external writer and cannot be compared.
        with contextlib.suppress(InvalidConfig):
            plan_type_changes(stored_type, target_type, ("version",))
            return F.xxhash64(widen_column(F.col("version"), stored_type, target_type))
    return F.lit(None).cast("bigint")


def _count_differences(classified: DataFrame) -> Row:
    """Count the compared keys and each kind of difference."""
    kinds = [F.count_if(F.col("difference") == name).alias(name) for name in DIFFERENCE_DESCRIPTIONS]
    return classified.agg(F.count(F.lit(1)).alias("keys"), *kinds).collect()[0]


def _may_be_rolled_back(merged: Progress, end: LogEnd) -> bool:
    """Return whether the latest table may predate the last cleaning: the log is cleaned and has unmerged records."""
    return any(
        tail.state.cleaned > tail.state.origin and tail.end > merged.next.get(index, 0)
        for index, tail in end.tails.items()
    )


def _find_superseded_keys(log: TopicLog, classified: DataFrame, progress: Progress, end: LogEnd) -> DataFrame:
    """Find keys whose stored record was cleaned from the log in favor of a record that is now unmerged.

    The log can no longer confirm these rows. The next merge replaces them.
    """
    cleaned = build_lookup([end.tails[index].state.cleaned for index in range(log.partitions)], F.col("partition"))
    merged = build_lookup([progress.next.get(index, 0) for index in range(log.partitions)], F.col("partition"))
    suspects = classified.filter(F.col("difference").isin("unknown", "other") & (F.col("found") < cleaned))
    suspects = suspects.select(F.col("partition").alias("d_partition"), F.col("key").alias("d_key"), "found")
    same = (F.col("partition") == F.col("d_partition")) & (F.col("key") == F.col("d_key"))
    records = bronze.read_records(log, at=end.version).select("partition", "key", "offset").join(suspects, same)
    by_key = records.groupBy("d_partition", "d_key").agg(
        F.max(F.col("offset") >= merged).alias("behind"), F.max(F.col("offset") == F.col("found")).alias("there")
    )
    return by_key.filter("behind AND NOT there").select(
        F.col("d_partition").alias("partition"), F.col("d_key").alias("key")
    )


def _collect_examples(classified: DataFrame) -> list[Row]:
    """Collect the first differences in log order."""
    first = classified.filter("difference IS NOT NULL").orderBy("partition", "expected", "found").limit(MAX_EXAMPLES)
    try:
        return list(first.collect())
    except (OverflowError, ValueError):
        # Report keys as strings if one has a date outside Python's range.
        return list(first.withColumn("key", F.col("key").cast("string")).collect())


def _format_difference(row: Row) -> dict[str, Any]:
    key = row["key"]
    plain_key = key.asDict(recursive=True) if hasattr(key, "asDict") else key
    plain_key = bytes(plain_key) if isinstance(plain_key, bytearray) else plain_key
    if isinstance(plain_key, datetime.datetime):
        plain_key = plain_key.isoformat()
    return {
        "partition": row["partition"],
        "key": plain_key,
        "difference": row["difference"],
        "expected": row["expected"],
        "found": row["found"],
    }


def _hash_content() -> Column:
    return F.xxhash64(F.to_json(F.struct("value", "headers"), erased.HASH_JSON_OPTIONS))


def _hash_time() -> Column:
    return F.xxhash64("timestamp", "epoch")


def _sample_keys(rows: DataFrame, share: float) -> DataFrame:
    """Keep a deterministic fraction of the keys."""
    if share >= 1:
        return rows
    return rows.filter(F.pmod(F.xxhash64("partition", "key"), F.lit(SAMPLE_BUCKETS)) < round(share * SAMPLE_BUCKETS))


def compute_winners(
    log: TopicLog,
    ends: Mapping[int, int],
    base: SnapshotBase | None = None,
    share: float = 1.0,
    *,
    remembered: bool = True,
    deletes_from: Mapping[int, int] | None = None,
    at: int | None = None,
    silver_at: int | None = None,
) -> DataFrame:
    """Select each key's winning record from the base and the log up to ``ends``.

    Args:
        ends: The exclusive end offset of each partition.
        remembered: Let the remembered versions of deleted keys defeat older records.
        deletes_from: The offset in each partition below which tombstones may have been removed. The cleaner removes
            them from the log one commit before the latest table, so stored tombstones with a delete horizon stand in
            for them.
        at: The version of the log table. Defaults to the latest.
        silver_at: The version of the latest table. Defaults to the latest.
    """
    from pyspark.sql import Window

    starts = dict.fromkeys(ends, 0) if base is None else base.ends
    rows = filter_spans(log, bronze.read_records(log, at=at), starts, ends).filter(F.col("key").isNotNull())
    columns = ("partition", "key", "value", "headers", "offset", "tombstone", "version", "timestamp", "epoch")
    rows = _sample_keys(rows, share).withColumn("version", log.rule.version()).select(*columns)
    if base is not None:
        rows = rows.unionAll(_sample_keys(base.rows, share).select(*columns))
    # An expired delete appears on neither side of the comparison, but still defeats older records.
    rows = rows.withColumn("remembered", F.lit(False)).withColumn("stamped", F.lit(False))
    if remembered and log.rule.versioned:
        deletes = _sample_keys(silver.read_remembered_versions(log, silver_at), share)
        rows = rows.unionAll(deletes.select(*columns, F.lit(True), F.lit(False)))
    if remembered and deletes_from is not None and any(deletes_from.values()):
        stamped = _sample_keys(silver.read_expiring_tombstones(log, deletes_from, silver_at), share)
        rows = rows.unionAll(stamped.select(*columns, F.lit(False), F.lit(True)))
    rows = rows.withColumn("content", _hash_content()).withColumn("time", _hash_time())
    keys = Window.partitionBy("partition", "key")
    order: list[Column] = [
        F.col("version").isNotNull().desc(),
        F.col("version").desc_nulls_last(),
        F.col("offset").desc(),
    ]
    # Prefer the log's own record to its stand-in.
    order.append(F.col("stamped").asc())
    if log.rule.barriers:
        last_delete = F.max(F.when(F.col("tombstone") & F.col("version").isNull(), F.col("offset"))).over(keys)
        rows = rows.withColumn("barrier", last_delete)
        order.insert(0, (F.col("barrier").isNull() | (F.col("offset") > F.col("barrier"))).desc())
        rows = rows.filter(F.col("barrier").isNull() | (F.col("offset") >= F.col("barrier")))
    return rows.withColumn("place", F.row_number().over(keys.orderBy(*order))).filter("place = 1 AND NOT remembered")
