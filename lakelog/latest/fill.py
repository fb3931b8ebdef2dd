"""Fast path for merging a large range into an empty latest table, in a first merge or a rebuild.

There are no stored rows to compare with, and most keys have only one record. Instead of sorting entire rows, this reads
the log twice: once for the key hashes, to find repeated keys, and once to write. Only the records of repeated keys are
ranked, without their values.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from lakelog.delta import frames, tables
from lakelog.latest.compare import Compared, alone, figures
from lakelog.latest.fold import BROADCAST, SMALL, Fold, ranked, sliced
from lakelog.latest.progress import COUNTS
from lakelog.model.topic_log import TopicLog

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

ONE, SEVERAL = "hash IS NOT NULL AND records = 1", "hash IS NOT NULL AND records > 1"
# Counts that need ranking for repeated keys. For all other keys, the tombstone flag determines them.
RANKED = ("inserted", "deleted", "late", "duplicates", "ignored_deletes")


def large(start: Mapping[int, int], ends: Mapping[int, int]) -> bool:
    """Return whether a range has too many records for a single task."""
    return sum(end - start[index] for index, end in ends.items()) > SMALL


def fill(log: TopicLog, start: Mapping[int, int], ends: Mapping[int, int], at: int) -> Compared:
    """Compute the changes to an empty latest table from ``start`` to ``ends`` (exclusive) at log version ``at``.

    Cost: two reads of the range, the first of keys only, and an aggregation by key hash. If keys repeat, their records
    are read once more without values, shuffled and sorted, and the final read is joined on (partition, offset).
    """
    size = sum(end - start[index] for index, end in ends.items())
    rows = sliced(log, start, ends, at)
    with tables.door(log.silver):
        by_hash = _seen(rows)
        totals = {row["partition"]: row.asDict() for row in _totals(log, by_hash)}
        repeated = sum(total["repeated"] for total in totals.values())
        if repeated:
            ranking = _best(log, rows, by_hash, repeated, size)
            for row in figures(log, ranking, alone(ranking), ranking.is_winner()):
                totals[row["partition"]] |= {name: totals[row["partition"]][name] + (row[name] or 0) for name in RANKED}
            rows = _winners(rows, by_hash, ranking, totals)
        else:
            rows = rows.filter("key IS NOT NULL")
    counts = {index: {name: int(total.get(name) or 0) for name in COUNTS} for index, total in totals.items()}
    return Compared(
        rows, counts, list(range(log.config.number("silver.buckets"))), least=None, replaced=None, touched=0
    )


def _hash() -> Column:
    """Hash the key, preserving NULL."""
    from pyspark.sql import functions as F

    return F.when(F.col("key").isNotNull(), F.xxhash64("key"))


def _seen(rows: DataFrame) -> DataFrame:
    """Aggregate by partition and key hash: record count, any tombstone, last offset and invalid versions."""
    from pyspark.sql import functions as F

    invalid = F.col("invalid") if "invalid" in rows.columns else F.lit(False)
    narrow = rows.select(
        "partition", _hash().alias("hash"), "tombstone", "offset", invalid.cast("int").alias("invalid")
    )
    return narrow.groupBy("partition", "hash").agg(
        F.count(F.lit(1)).alias("records"),
        F.max("tombstone").alias("tombstone"),
        F.max("offset").alias("offset"),
        F.sum("invalid").alias("invalid"),
    )


def _totals(log: TopicLog, by_hash: DataFrame) -> list[Any]:
    """Collect each partition's totals, the outcomes of single-record keys, and the number of repeated keys."""
    from pyspark.sql import functions as F

    zero = F.lit(0).cast("bigint")
    return (
        by_hash.groupBy("partition")
        .agg(
            F.sum("records").alias("records"),
            F.coalesce(F.sum(F.expr("if(hash IS NULL, records, 0)")), zero).alias("unkeyed"),
            F.sum("invalid").alias("invalid_versions")
            if log.rule.strategy == "header"
            else zero.alias("invalid_versions"),
            F.expr(f"count_if({ONE} AND NOT tombstone)").alias("inserted"),
            F.expr(f"count_if({ONE} AND tombstone)").alias("deleted"),
            *[zero.alias(name) for name in RANKED[2:]],
            F.expr(f"count_if({SEVERAL})").alias("repeated"),
        )
        .collect()
    )


def _best(log: TopicLog, rows: DataFrame, by_hash: DataFrame, repeated: int, size: int) -> Fold:
    """Rank the records of repeated keys, without their values."""
    from pyspark.sql import functions as F

    keys = by_hash.filter(SEVERAL).select("partition", "hash")
    keys = F.broadcast(keys) if repeated <= BROADCAST else keys
    invalid = ["invalid"] * ("invalid" in rows.columns)
    narrow = rows.select(
        "partition", "offset", "key", "tombstone", "version", "bucket", *invalid, _hash().alias("hash")
    )
    narrow = narrow.join(keys, ["partition", "hash"], "left_semi").drop("hash")
    return Fold(log.types, frames.kept(ranked(log, narrow)), size)


def _winners(rows: DataFrame, by_hash: DataFrame, ranking: Fold, totals: Mapping[int, Mapping[str, int]]) -> DataFrame:
    """Drop the losing records: anti-join the losers, or semi-join the winners if only they can be broadcast."""
    from pyspark.sql import functions as F

    join_keys = ["partition", "offset"]
    winner_count = sum(total["inserted"] + total["deleted"] for total in totals.values())
    loser_count = sum(total["records"] - total["unkeyed"] for total in totals.values()) - winner_count
    if loser_count > BROADCAST >= winner_count:
        winning = (
            by_hash.filter(ONE).select(*join_keys).unionAll(ranking.rows.filter(ranking.is_winner()).select(*join_keys))
        )
        return rows.join(F.broadcast(winning), join_keys, "left_semi")
    losing = ranking.rows.filter(~ranking.is_winner()).select(*join_keys)
    return rows.filter("key IS NOT NULL").join(
        F.broadcast(losing) if loser_count <= BROADCAST else losing, join_keys, "left_anti"
    )
