"""Decide when the retained version of a deleted key can be dropped from silver.

The version must stay while the log contains a late record of that key. Without it, a rebuild, repair or explain would
treat the late record as the latest. One clean removes the record, and the next one drops the version.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.latest import silver
from lakelog.log import bronze
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.metadata.tail import LogEnd
from lakelog.model.records import build_lookup
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

# If more versions than this must be kept, the clean drops none.
MAX_KEPT_VERSIONS = 10_000


def is_version_expired(now: int, forget_ms: int) -> Column:
    """Return a condition that is true once a deleted key's version has passed its retention."""
    return F.unix_millis("delete_horizon") <= F.lit(now - forget_ms) if forget_ms >= 0 else F.lit(False)


def read_expired_versions(log: TopicLog, *, now: int, forget_ms: int) -> DataFrame:
    """Read the versions of deleted keys that have passed their retention."""
    return silver.read_remembered_versions(log).filter(is_version_expired(now, forget_ms))


def read_expired_tombstones(log: TopicLog, *, now: int) -> DataFrame:
    """Read the tombstones that have reached their delete horizon."""
    rows = tables.read(log.spark, log.silver).filter(f"bucket > {CONTROL_BUCKET} AND tombstone AND control IS NULL")
    return rows.filter(f"unix_millis(delete_horizon) <= {now}")


def find_versions_to_keep(
    log: TopicLog, end: LogEnd, dirty: Mapping[int, int], rows: DataFrame
) -> dict[int, list[int]] | None:
    """Return the offsets, by partition, of the versions that must be kept.

    None keeps all, because there are too many to list or the log is unreadable.

    Args:
        dirty: the first dirty offset of each partition after the clean.
        rows: the silver rows to drop, from `read_expired_versions` or `read_expired_tombstones`.
    """
    first_dirty = build_lookup([dirty[index] for index in range(log.partitions)], F.col("partition"))
    try:
        dirty_keys = bronze.read_records(log, at=end.version).filter(F.col("offset") >= first_dirty)
        with tables.translate_errors(log.table):
            # Spark underestimates a log of narrow records, and would broadcast its keys.
            needed = rows.join(dirty_keys.hint("merge"), ["partition", "key"], "left_semi")
            matches = needed.select("partition", "offset").limit(MAX_KEPT_VERSIONS + 1).collect()
    except LakelogError:
        return None
    if len(matches) > MAX_KEPT_VERSIONS:
        return None
    by_partition: dict[int, list[int]] = {}
    for row in matches:
        by_partition.setdefault(row["partition"], []).append(row["offset"])
    return by_partition
