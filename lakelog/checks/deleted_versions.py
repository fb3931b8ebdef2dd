"""The versions of deleted rows that have left the log (``_lakelog/versions``, or ``lakelog_versions`` in a catalog).

`revivals` compares a record with the versions before its key's barrier, which has no version of its own. Before those
records are removed, this table gets the highest of their versions, so that compaction does not change the verdict.

A row stands for one removed record, and counts only while that record is part of the log's history. It has a salted
digest of the key and no other value, so it holds no more than the list of erased keys does.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.latest.erasure.erased import build_key_digest_sql
from lakelog.latest.erasure.erased_versions import format_version, parse_version
from lakelog.latest.ordering_sql import IS_KEYED_RECORD
from lakelog.log.loads import Appends
from lakelog.metadata.tail import LogEnd
from lakelog.model.names import TableRef
from lakelog.model.records import build_lookup
from lakelog.model.retry import retry_on_conflict
from lakelog.model.snapshot_id import find_common_end
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, history, tables
from lakelog.storage.joins import hint_shuffle
from lakelog.storage.small_table import SmallTable

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

COLUMNS = (
    "uuid STRING, rule STRING, digest STRING, version STRING, partition INT, offset BIGINT, epoch INT, batch STRING"
)
KEY = ["partition", "key"]


def _get_table(log: TopicLog) -> SmallTable:
    return SmallTable(TableRef.of(log.root, "_lakelog", "versions"), COLUMNS)


def _select_digest(log: TopicLog) -> Column:
    return F.expr(build_key_digest_sql(log.uuid, log.types.key)).alias("digest")


def save_versions(log: TopicLog, end: LogEnd, below: Mapping[int, int]) -> None:
    """Store each key's highest version among the records that are ``below`` these offsets and precede a barrier.

    Repeating it after an interruption stores the same rows again, which is harmless.

    Cost: a scan of those partitions' keys and versions, and one commit if there are such records.
    """
    with tables.translate_errors(log.name):
        records = history.read_pinned(log.spark, log.table, end.version).filter(IS_KEYED_RECORD)
        records = records.filter(F.col("partition").isin(list(below))).withColumn("version", log.rule.version())
        barriers = records.filter(log.rule.is_barrier()).groupBy(*KEY).agg(F.max("offset").alias("barrier"))
        limit = build_lookup([below.get(index, 0) for index in range(log.partitions)], F.col("partition"))
        leaving = records.filter(F.col("version").isNotNull() & (F.col("offset") < limit))
        deleted = leaving.join(hint_shuffle(barriers), KEY).filter("`offset` < barrier")
        highest = deleted.groupBy(*KEY).agg(F.max(F.struct("version", "offset", "epoch", "batch")).alias("top"))
        rows = frames.checkpoint_lazily(
            highest.select(
                F.lit(log.uuid).alias("uuid"),
                F.lit(str(log.rule)).alias("rule"),
                _select_digest(log),
                F.to_json(format_version(log, F.col("top.version"))).alias("version"),
                *("partition", "top.offset", "top.epoch", "top.batch"),
            )
        )
        if rows.count():
            _get_table(log).append(rows)


def read_versions(log: TopicLog, end: LogEnd, keys: DataFrame) -> DataFrame | None:
    """Return the ``partition``, ``key`` and ``version`` of the removed records of some keys. None without the table."""
    stored = _get_table(log).read(log.spark)
    if stored is None:
        return None
    # Versions under another ordering rule do not compare.
    rows = stored.filter((F.col("uuid") == log.uuid) & (F.col("rule") == str(log.rule)))
    rows = rows.join(keys.select(*KEY, _select_digest(log)).distinct(), ["partition", "digest"])
    if end.epoch:
        rows = _exclude_undone(log, end, rows)
    return rows.select(*KEY, parse_version(log, F.from_json("version", "array<string>")).alias("version"))


def _exclude_undone(log: TopicLog, end: LogEnd, rows: DataFrame) -> DataFrame:
    """Leave out the records that a restore or revert has taken back. Their version may be what was wrong."""
    spans = [span for row in Appends(log, end.version).rows for span in row.select(None)]
    loads = frames.create_local_frame(
        log.spark,
        "batch STRING, partition INT, load_first BIGINT, load_end BIGINT",
        [(span.batch, span.partition, span.first, span.end) for span in spans],
    )
    # Truncated loads are no longer listed. Their records count unless a later epoch has replaced their offsets.
    epochs = frames.create_local_frame(
        log.spark,
        "partition INT, epoch INT, epoch_end BIGINT",
        [
            (index, epoch, find_common_end(tail.state.epochs, epoch, tail.state.start))
            for index, tail in end.tails.items()
            for epoch, _ in tail.state.epochs
        ],
    )
    rows = rows.join(F.broadcast(loads), ["batch", "partition"], "left")
    rows = rows.join(F.broadcast(epochs), ["partition", "epoch"], "left")
    return rows.filter("(`offset` >= load_first AND `offset` < load_end) OR `offset` < epoch_end")


def drop_forgotten(log: TopicLog) -> None:
    """Delete the rows of the keys that have left the latest table under ``tombstone.version.retention.ms``."""
    versions = _get_table(log)
    stored = versions.read(log.spark)
    if stored is None:
        return
    known = tables.read(log.spark, log.silver).filter("bucket >= 0").select(_select_digest(log))
    own = stored.filter(F.col("uuid") == log.uuid).select("uuid", "digest").distinct()
    forgotten = frames.checkpoint_lazily(own.join(hint_shuffle(known), "digest", "left_anti"))
    same = "t.uuid = s.uuid AND t.digest = s.digest"
    retry_on_conflict(
        versions.table, lambda: tables.merge(forgotten, versions.table, on=same, clauses="WHEN MATCHED THEN DELETE")
    )
