"""Fast path for merging a large range into an empty latest table, in a first merge or a rebuild.

There are no stored rows to compare with, and most keys have only one record. Instead of ranking and caching entire
rows, this first reads the key hashes to find repeated keys. Only the records of those keys are ranked, without their
values.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from typing import TYPE_CHECKING

from lakelog.latest import layout
from lakelog.latest.compare import ChangeSet, add_null_stored_columns, collect_metrics
from lakelog.latest.fold import RankedRange, add_ranks, read_with_versions
from lakelog.latest.key_ranges import INTEGER_SUFFIXES, list_key_fields
from lakelog.metadata.progress import COUNTS
from lakelog.model.limits import BROADCAST_MAX_ROWS, SINGLE_TASK_MAX_RECORDS
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, joins, tables
from lakelog.storage.reader import open_table
from lakelog.storage.statement import override_conf, plan_once

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

UNIQUE_KEY = "hash IS NOT NULL AND records = 1"
REPEATED_KEY = "hash IS NOT NULL AND records > 1"
# Counts that need ranking for repeated keys. For all other keys, the tombstone flag determines them.
RANKED_COUNTS = ("inserted", "deleted", "late", "duplicates", "ignored_deletes")
# Spark's first-level hash map holds 65,536 groups. Once it is full, probing it is wasted work.
MANY_GROUPS_CONF = {"spark.sql.codegen.aggregate.map.twolevel.enabled": "false"}


def is_large_range(start: Mapping[int, int], ends: Mapping[int, int]) -> bool:
    """Return whether a range has too many records for a single task."""
    return sum(end - start[index] for index, end in ends.items()) > SINGLE_TASK_MAX_RECORDS


def compute_initial_changes(log: TopicLog, start: Mapping[int, int], ends: Mapping[int, int], at: int) -> ChangeSet:
    """Compute the changes to an empty latest table from ``start`` to ``ends`` (exclusive) at log version ``at``.

    Cost: two reads of the range, the first of keys only, and an aggregation by key hash. If keys repeat, their records
    are read once more without values, shuffled and sorted, and the final read is joined on (partition, offset).
    """
    size = sum(end - start[index] for index, end in ends.items())
    rows = read_with_versions(log, start, ends, at)
    with tables.translate_errors(log.silver):
        totals = _collect_totals(log, rows)
        # A repeated key has a first record and at least one more, so this is an upper bound.
        repeated = sum(min(total["hashes"], total["keyed"] - total["hashes"]) for total in totals.values())
        if repeated:
            by_hash = _aggregate_by_hash(log, rows)
            ranking = _rank_repeated_keys(log, rows, by_hash, repeated, size)
            _recount_ranked(log, ranking, totals)
            rows = _select_winners(rows, by_hash, ranking, totals)
        else:
            rows = rows.filter("key IS NOT NULL")
    counts = {index: {name: total[name] for name in COUNTS} for index, total in totals.items()}
    return ChangeSet(
        rows, counts, list(range(log.config.number("silver.buckets"))), least=None, replaced=None, touched=[]
    )


def count_initial_files(log: TopicLog, compared: ChangeSet) -> int:
    """Return the number of files for a table of only these changes, estimating their bytes from the log's size."""
    records = sum(counts["records"] for counts in compared.counts.values())
    size = open_table(log.spark, log.table).size() * compared.size // max(records, 1)
    return layout.count_files(compared.size, size, has_vectors=log.config.flag("deletion.vectors"))


def build_scan_conf(log: TopicLog) -> dict[str, str]:
    """Build the settings under which no task reads more than one file of the log.

    Spark otherwise combines files by their sizes, so a task may get the first and the last keys of a sorted input.
    """
    task_bytes = str(min(open_table(log.spark, log.table).size() // 2 + 1, layout.MAX_FILE_BYTES))
    return {"spark.sql.files.maxPartitionBytes": task_bytes, "spark.sql.files.openCostInBytes": task_bytes}


def is_divided_by_key(log: TopicLog, compared: ChangeSet) -> bool:
    """Return whether the Spark partitions of the changes have separate key ranges, as those of a sorted export do.

    Each partition can then be sorted on its own, without sampling and shuffling the rows. Only the table's layout
    depends on the answer. Cost: at most one read of the keys.
    """
    fields = list_key_fields(log.types.key)
    has_ranges = bool(fields) and fields[0].path == layout.list_key_order(log.types.key)[0]
    has_losers = compared.size < sum(counts["records"] for counts in compared.counts.values())
    if not has_ranges or has_losers or log.partitions > 1 or len(compared.buckets) > 1:
        return False
    keys = compared.changes.selectExpr("spark_partition_id() AS task", f"{fields[0].encoded} AS key")
    bounds = keys.groupBy("task").agg(F.min("key").alias("low"), F.max("key").alias("high"))
    with tables.translate_errors(log.table), plan_once(log.spark), override_conf(log.spark, build_scan_conf(log)):
        ranges = sorted((row["low"], row["high"]) for row in bounds.collect() if row["low"] is not None)
    # The rows of a single task gain more from the shuffle's parallelism, and many small tasks would write small files.
    most_tasks = max(count_initial_files(log, compared), compared.size // layout.ROW_GROUP_ROWS)
    return 1 < len(ranges) <= most_tasks and all(high < next_low for (_, high), (next_low, _) in pairwise(ranges))


def _hash_key(log: TopicLog) -> Column:
    """Hash the key, preserving NULL. An integer is its own hash, so that consecutive ids have consecutive hashes."""
    integers = [
        field.path for field in list_key_fields(log.types.key) if field.data_type.typeName() in INTEGER_SUFFIXES
    ]
    is_integer = len(integers) == 1 and integers == layout.list_key_order(log.types.key)
    hashed = F.expr(f"coalesce(bigint({integers[0]}), 0)") if is_integer else F.xxhash64("key")
    return F.when(F.col("key").isNotNull(), hashed).alias("hash")


def _collect_totals(log: TopicLog, rows: DataFrame) -> dict[int, dict[str, int]]:
    """Collect each partition's counts as if no key repeated, its ``keyed`` records, and their distinct ``hashes``.

    The hashes are counted in bitmaps of 64 consecutive values. For dense ids, Spark then shuffles one row per 64 keys.
    """
    bitmaps = (
        rows.select("*", _hash_key(log))
        .groupBy("partition", F.expr("shiftright(hash, 6) AS word"))
        .agg(
            F.expr("count(*) AS records"),
            F.expr("count_if(tombstone) AS tombstones"),
            (F.count_if("invalid") if "invalid" in rows.columns else F.lit(0)).alias("invalid"),
            F.expr("bit_or(shiftleft(1L, int(hash & 63))) AS bits"),
        )
    )
    sums = {
        "records": "records",
        "invalid_versions": "invalid",
        "unkeyed": "if(word IS NULL, records, 0)",
        "keyed": "if(word IS NULL, 0, records)",
        "inserted": "if(word IS NULL, 0, records - tombstones)",
        "deleted": "if(word IS NULL, 0, tombstones)",
        "hashes": "if(word IS NULL, 0, bit_count(bits))",
    }
    totals = bitmaps.groupBy("partition").agg(*[F.expr(f"sum({term}) AS {name}") for name, term in sums.items()])
    with override_conf(log.spark, MANY_GROUPS_CONF):
        return {row["partition"]: dict.fromkeys(COUNTS, 0) | row.asDict() for row in totals.collect()}


def _recount_ranked(log: TopicLog, ranking: RankedRange, totals: Mapping[int, dict[str, int]]) -> None:
    """Correct ``totals``, in which each of the ranked records counts as a winner, with their real outcomes."""
    tombstones = F.expr("count_if(tombstone) AS tombstones")
    for row in collect_metrics(log, ranking, add_null_stored_columns(ranking), ranking.is_winner(), tombstones):
        total = totals[row["partition"]]
        total["inserted"] -= row["records"] - row["tombstones"]
        total["deleted"] -= row["tombstones"]
        for name in RANKED_COUNTS:
            total[name] += row[name] or 0


def _aggregate_by_hash(log: TopicLog, rows: DataFrame) -> DataFrame:
    """Return the number of ``records`` and the last ``offset`` of each partition and key hash."""
    return rows.groupBy("partition", _hash_key(log)).agg(F.expr("count(*) AS records"), F.max("offset").alias("offset"))


def _rank_repeated_keys(log: TopicLog, rows: DataFrame, by_hash: DataFrame, repeated: int, size: int) -> RankedRange:
    """Rank the records of repeated keys, without their values."""
    keys = by_hash.filter(REPEATED_KEY).select("partition", "hash")
    keys = joins.hint_batch(keys, can_broadcast=repeated <= BROADCAST_MAX_ROWS)
    invalid = ["invalid"] if "invalid" in rows.columns else []
    narrow = rows.select("partition", "offset", "key", "tombstone", "version", "bucket", *invalid, _hash_key(log))
    narrow = narrow.join(keys, ["partition", "hash"], "left_semi").drop("hash")
    return RankedRange(log.types, frames.checkpoint_lazily(add_ranks(log, narrow), ordered=False), size)


def _select_winners(
    rows: DataFrame, by_hash: DataFrame, ranking: RankedRange, totals: Mapping[int, Mapping[str, int]]
) -> DataFrame:
    """Drop the losing records: anti-join the losers, or semi-join the winners if only they can be broadcast."""
    join_keys = ["partition", "offset"]
    winner_count = sum(total["inserted"] + total["deleted"] for total in totals.values())
    loser_count = sum(total["keyed"] for total in totals.values()) - winner_count
    if loser_count > BROADCAST_MAX_ROWS >= winner_count:
        winning = (
            by_hash.filter(UNIQUE_KEY)
            .select(*join_keys)
            .unionAll(ranking.rows.filter(ranking.is_winner()).select(*join_keys))
        )
        return rows.join(F.broadcast(winning), join_keys, "left_semi")
    losing = ranking.rows.filter(~ranking.is_winner()).select(*join_keys)
    losing = joins.hint_batch(losing, can_broadcast=loser_count <= BROADCAST_MAX_ROWS)
    return rows.filter("key IS NOT NULL").join(losing, join_keys, "left_anti")
