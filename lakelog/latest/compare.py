"""Compare a ranked range of the log with the latest table, to find the rows to change and count the outcomes."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from lakelog.errors import Damaged
from lakelog.latest.completeness import ScannedFile
from lakelog.latest.fold import RankedRange
from lakelog.latest.key_ranges import KeyField, find_ranges, list_key_fields
from lakelog.metadata.progress import COUNTS, format_rebuild_advice
from lakelog.model.json_values import to_json_value
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, history, tables
from lakelog.storage.local_tables import scan_files
from lakelog.storage.statement import plan_once, scan_short_rows, small_statement

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

# For ranges of up to this many records, the offsets of the replaced rows are collected on the driver.
MAX_LISTED_OFFSETS = 300_000
# Maximum number of late-after-delete records to report as examples.
MAX_EXAMPLES = 20
CHANGE_COUNTS = ("inserted", "updated", "deleted")
FILE_INFO_TYPE = "struct<id:bigint,size:bigint>"


@dataclass(frozen=True)
class ChangeSet:
    """The changes that a range of the log makes to the latest table.

    Attributes:
        changes: The winners that add a key or outrank its stored row. ``old_offset`` identifies the replaced row.
        counts: Record outcomes by partition.
        buckets: The buckets that change.
        least: The lowest offset of a replaced row, or None if no row is replaced.
        replaced: The offsets of the replaced rows by partition, or None if the range is too large to list them.
        touched: The size in bytes of each file to rewrite. Empty with deletion vectors.
        late_after_delete: Examples of records that lost to a deleted key's remembered version, each with ``partition``,
            ``key``, ``offset`` and ``lost_to``.
        key_ranges: For each key field, the range from the lowest to the highest value that changes.
        scanned: The files of the latest table, if the comparison read all of it.
        is_of_whole_table: Whether it did, even if the table has no rows.
        is_divided_by_key: Whether the Spark partitions of ``changes`` are known to have separate key ranges.
        all_versioned: Whether every record is known to have a value in an ordering column.
    """

    changes: DataFrame
    counts: dict[int, dict[str, int]]
    buckets: list[int]
    least: int | None
    replaced: dict[int, list[int]] | None
    touched: list[int]
    late_after_delete: list[dict[str, Any]] = field(default_factory=list)
    key_ranges: dict[KeyField, list[tuple[Any, Any]]] = field(default_factory=dict)
    scanned: list[ScannedFile] = field(default_factory=list)
    is_of_whole_table: bool = False
    is_divided_by_key: bool = False
    all_versioned: bool = False

    @property
    def size(self) -> int:
        """The number of changes."""
        return sum(counts[name] for counts in self.counts.values() for name in CHANGE_COUNTS)

    def build_key_filter(self, qualifier: str = "") -> str:
        """Build a predicate that matches the `key_ranges` and the control rows. ``qualifier`` is an alias and a dot.

        It reveals no more than the statistics of the new files do, so a commit may record it.
        """
        conditions = [
            KeyField(qualifier + key_field.path, key_field.data_type).build_filter(ranges)
            for key_field, ranges in self.key_ranges.items()
        ]
        return " AND ".join(conditions) or "TRUE"


def compare(log: TopicLog, ranked: RankedRange, at: int | None) -> ChangeSet:
    """Compare each ranked record with the stored row for its key.

    Args:
        at: The version of the latest table, or None if it is empty or being rebuilt.

    Raises:
        Damaged: The latest table has duplicates of a merged key.

    Cost: one narrow scan of the records' key ranges with a broadcast join, and one small aggregation.
    Late-after-delete records add one small Spark job.
    """
    with (
        tables.translate_errors(log.silver),
        plan_once(log.spark, ranked.shuffles_little or ranked.can_broadcast("key", "value")),
    ):
        if at is None:
            return summarize_changes(log, ranked, add_null_stored_columns(ranked))
        with scan_short_rows(log.spark, ranked.has_short_keys):
            rows = frames.checkpoint_lazily(_join_stored_rows(log, ranked, at), ordered=False)
        with small_statement(log.spark, ranked.size if ranked.shuffles_little else None):
            return summarize_changes(log, ranked, rows)


def summarize_changes(log: TopicLog, ranked: RankedRange, rows: DataFrame, *, has_files: bool = False) -> ChangeSet:
    """Find the changes among ranked records that have the ``old_*`` columns of their stored rows. See `compare`.

    With ``has_files``, the column ``scanned`` has each `ScannedFile`, partly in rows that are not records.
    """
    change = ranked.is_winner() & F.expr("old_rank IS NULL OR rank > old_rank")
    files = [F.expr("collect_set(scanned) AS scanned")] if has_files else []
    groups = collect_metrics(log, ranked, rows, change, *files)
    metrics = [row for row in groups if row["partition"] is not None]
    for row in metrics:
        if row["again"]:
            extra = format_count(row["again"], "extra row")
            raise build_duplicate_keys_error(log, f"partition {row['partition']}: {extra} among the keys being merged")
    counts = {row["partition"]: {name: int(row[name] or 0) for name in COUNTS} for row in metrics}
    has_late = any(partition_counts["late_after_delete"] for partition_counts in counts.values())
    late = collect_late_after_delete(log, rows) if has_late else []
    list_offsets = ranked.size <= MAX_LISTED_OFFSETS
    # The join repeats a winner for each further stored row of its key.
    if not list_offsets and (repeats := sum(row["winners"] or 0 for row in metrics) - ranked.winners) > 0:
        raise build_duplicate_keys_error(log, f"{format_count(repeats, 'extra row')} among the keys being merged")
    min_offsets = [row["least"] for row in metrics if row["least"] is not None]
    key_ranges = {
        key_field: find_ranges([bound for row in metrics for bound in row[f"bounds_{index}"] or []], 1)
        for index, key_field in enumerate(_list_fields_with_statistics(log))
    }
    return ChangeSet(
        rows.filter(change),
        counts,
        sorted({bucket for row in metrics for bucket in row["buckets"] or []}),
        min(min_offsets) if min_offsets else None,
        {row["partition"]: row["replaced"] or [] for row in metrics} if list_offsets else None,
        list({file["id"]: file["size"] for row in metrics for file in row["files"] or []}.values()),
        late,
        key_ranges,
        [ScannedFile(*file) for row in groups if has_files for file in row["scanned"]],
        all_versioned=log.rule.strategy == "column" and not any(row["unversioned"] for row in metrics),
    )


def _list_fields_with_statistics(log: TopicLog) -> list[KeyField]:
    return [key_field for key_field in list_key_fields(log.types.key) if key_field.data_type.typeName() != "binary"]


def build_duplicate_keys_error(log: TopicLog, detail: str) -> Damaged:
    """Build the error for a latest table with duplicate keys."""
    return Damaged(
        f"{log.name}: the latest table has duplicate keys ({detail}), so another writer changed it.",
        effect="Nothing was changed.",
        fix=f"{format_rebuild_advice()}",
    )


def add_null_stored_columns(ranked: RankedRange) -> DataFrame:
    """Add the columns of `list_old_columns` as NULLs, for an empty latest table."""
    nulls = [F.lit(None).cast("bigint").alias("old_offset")]
    nulls += [F.lit(None).cast("boolean").alias(name) for name in ("old_tombstone", "old_remembered")]
    rank = F.when(F.lit(False), F.col("rank")).alias("old_rank")
    return ranked.rows.select("*", *nulls, rank, F.lit(None).cast(FILE_INFO_TYPE).alias("old_file"))


def read_stored(log: TopicLog, at: int, condition: str) -> DataFrame:
    """Read rows of a version of the latest table for `list_old_columns`, as plain Parquet if it has few files."""
    stored = scan_files(log.spark, log.silver, at)
    stored = history.read_pinned(log.spark, log.silver, at) if stored is None else stored
    return stored.filter(condition).selectExpr("*", "_metadata.file_path", "_metadata.file_size")


def list_old_columns(log: TopicLog) -> list[Column]:
    """List the ``old_*`` columns, which describe the stored row for a record's key."""
    file = "NULL" if log.config.flag("deletion.vectors") else "struct(xxhash64(file_path), file_size)"
    return [
        F.expr("offset AS old_offset"),
        log.rule.rank().alias("old_rank"),
        F.expr("tombstone AS old_tombstone"),
        F.expr("control IS NOT NULL AS old_remembered"),
        F.expr(f"CAST({file} AS {FILE_INFO_TYPE}) AS old_file"),
    ]


def _join_stored_rows(log: TopicLog, ranked: RankedRange, at: int) -> DataFrame:
    """Left-join each record with the stored row for its key, adding the ``old_*`` columns."""
    old = read_stored(log, at, ranked.build_scan_filter())
    keys = ranked.rows.filter(ranked.is_winner()).select("partition", "key", F.col("offset").alias("new_offset"))
    # Compute the rank and file ID after the join, so that only matching rows pay for them.
    matches = old.join(ranked.hint_join(keys, "key"), ["partition", "key"]).select(
        F.col("partition").alias("m_partition"), "new_offset", *list_old_columns(log)
    )
    winner = F.col("best.offset") if log.rule.versioned else F.col("best")
    same_key = (F.col("partition") == F.col("m_partition")) & (winner == F.col("new_offset"))
    # A version column can be a string of any length. Estimate the stored versions' size from the incoming values.
    wide_columns = ["value"] if log.rule.strategy == "column" else []
    return ranked.rows.join(ranked.hint_join(matches, *wide_columns), same_key, "left").drop(
        "m_partition", "new_offset"
    )


def collect_metrics(log: TopicLog, ranked: RankedRange, rows: DataFrame, change: Column, *more: Column) -> list[Row]:
    """Collect each partition's counts, changed buckets, replaced rows and duplicates (``again``) in one action.

    ``more`` are further aggregates.
    """
    zero = F.lit(0).cast("bigint")
    late = zero
    after_delete = zero
    ties = zero
    ignored = zero
    keyed = F.col("key").isNotNull()
    if log.rule.versioned:
        best, lost, no_version, lost_to_deleted = _classify_losers(log)
        tie = keyed & F.col("version").isNotNull() & best.isNotNull() & (best["version"] == F.col("version")) & ~lost
        late = F.count_if(lost & ~no_version & ~lost_to_deleted)
        after_delete = F.count_if(lost & ~no_version & lost_to_deleted)
        ties = F.count_if(tie)
        ignored = F.count_if(lost & no_version)
    live = ~F.col("tombstone")
    was_live = F.col("old_offset").isNotNull() & ~F.col("old_tombstone")
    totals = [F.count(F.lit(1)).alias("records"), F.count_if(~keyed).alias("unkeyed")]
    list_offsets = ranked.size <= MAX_LISTED_OFFSETS
    matched = ranked.is_winner() & F.col("old_offset").isNotNull()
    replaced = (
        F.collect_list(F.when(change, F.col("old_offset"))) if list_offsets else F.lit(None).cast("array<bigint>")
    )
    extra_rows = F.count_if(matched) - F.size(F.collect_set(F.when(matched, F.col("offset")))) if list_offsets else zero
    changed_keys = [F.when(change, F.expr(key_field.encoded)) for key_field in _list_fields_with_statistics(log)]
    # A single aggregate that collects values would keep Spark from generating code for all the others.
    buckets = F.collect_set(F.when(change, F.col("bucket")))
    if log.config.number("silver.buckets") == 1:
        buckets = F.when(F.bool_or(change), F.array(F.lit(0)))
    files = F.collect_set(F.when(change, F.col("old_file")))
    if log.config.flag("deletion.vectors"):
        files = F.lit(None).cast(f"array<{FILE_INFO_TYPE}>")
    compared = rows.groupBy("partition").agg(
        F.count_if(change & live & ~was_live).alias("inserted"),
        F.count_if(change & live & was_live).alias("updated"),
        F.count_if(change & F.col("tombstone")).alias("deleted"),
        late.alias("late"),
        after_delete.alias("late_after_delete"),
        ties.alias("duplicates"),
        (F.count_if(F.col("invalid")) if log.rule.strategy == "header" else zero).alias("invalid_versions"),
        ignored.alias("ignored_deletes"),
        F.expr("count_if(version IS NULL) AS unversioned"),
        buckets.alias("buckets"),
        F.min(F.when(change, F.col("old_offset"))).alias("least"),
        replaced.alias("replaced"),
        extra_rows.alias("again"),
        (zero if list_offsets else F.count_if(ranked.is_winner())).alias("winners"),
        files.alias("files"),
        *[F.array(F.min(key), F.max(key)).alias(f"bounds_{index}") for index, key in enumerate(changed_keys)],
        *(totals if ranked.records is None else []),
        *more,
    )
    if ranked.records is not None:
        compared = ranked.records.groupBy("partition").agg(*totals).join(compared, "partition", "left")
    return compared.collect()


def _classify_losers(log: TopicLog) -> tuple[Column, Column, Column, Column]:
    """Build the columns that classify a record under a versioned ordering rule.

    Returns:
        The best earlier rank, whether the record lost to it, whether the record is an unversioned delete, and whether
            that rank belongs to a deleted key's remembered version.
    """
    best = F.greatest("before", "old_rank")
    lost = F.col("key").isNotNull() & best.isNotNull() & (F.col("rank") < best)
    no_version = F.col("tombstone") & F.col("version").isNull() & F.lit(log.rule.strategy != "timestamp")
    return best, lost, no_version, F.coalesce(F.col("old_remembered") & (F.col("old_rank") == best), F.lit(False))


def collect_late_after_delete(log: TopicLog, rows: DataFrame) -> list[dict[str, Any]]:
    """Collect the first late-after-delete records in log order."""
    _, lost, no_version, lost_to_deleted = _classify_losers(log)
    late = (
        rows.filter(lost & ~no_version & lost_to_deleted)
        .select("partition", "key", "offset", "old_offset")
        .orderBy("partition", "offset")
    )
    first = late.limit(MAX_EXAMPLES)
    try:
        examples = [
            (row, to_json_value(row["key"], log.types.key)) for row in frames.prepare_for_collect(first).collect()
        ]
    except (OverflowError, ValueError):
        # A key with a date outside Python's range must not fail the merge, so report it as a string.
        examples = [(row, row["key"]) for row in first.withColumn("key", F.col("key").cast("string")).collect()]
    return [
        {"partition": row["partition"], "key": key, "offset": row["offset"], "lost_to": row["old_offset"]}
        for row, key in examples
    ]
